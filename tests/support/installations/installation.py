"""Fills a Vault with random mounts and applications, and later takes access away from some of them."""

import re
import time
from random import Random
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.installations import engines
from support.installations.engines import TEAMS, some
from support.installations.traffic import Application, Request, Results, Sent
from support.vault.rehearsal_estate import rule
from support.vault.vault_snapshots import Api
from support.vault.vault_versions import is_oldest

_OPTIONAL = (engines.add_kv, engines.add_transit, engines.add_pki, engines.add_ssh, engines.add_totp)
_CAPABILITIES = {"GET": ["read"], "LIST": ["list"], "POST": ["create", "update"]}
_OWN_TOKEN = (Request("GET", "auth/token/lookup-self"), Request("POST", "auth/token/renew-self"))


def server_settings(rng: Random) -> str:
    """Return settings for vault.hcl."""
    ttls = some(rng, default_lease_ttl=["12h", "168h"], max_lease_ttl=["1000h", "8760h"])
    return "\n".join(f'{name} = "{value}"' for name, value in ttls.items())


class Installation:
    """The applications of a Vault that already has the mounts of `rollback_model.set_up`."""

    def __init__(self, vault: Api, rng: Random) -> None:
        self._vault = vault
        self._rng = rng
        self._wildcard_holders: set[str] = set()
        self._remaining_policy: dict[str, str] = {}
        """For each application that has lost one of its two policies, the other."""
        self._signer = ec.generate_private_key(ec.SECP256R1())
        public = self._signer.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        vault.write("sys/auth/jwt", type="jwt", config=some(rng, default_lease_ttl=["4h"], max_lease_ttl=["50h"]))
        vault.write("auth/jwt/config", jwt_validation_pubkeys=[public.decode()], jwt_supported_algs=["ES256"])
        vault.write("sys/policies/acl/admin", policy=rule("*", "create", "read", "update", "delete", "list", "sudo"))
        self._services = [engines.add_database_roles(vault, rng)]
        if not is_oldest(vault):
            self._services.append(engines.add_identity_tokens(vault, rng))
        unsupported = [engines.add_unsupported] if rng.random() < 0.4 else []
        for number, add in enumerate([engines.add_kv, *rng.sample(_OPTIONAL, rng.randint(3, 5)), *unsupported]):
            self._services.append(add(vault, rng, rng.choice(["m{}", "eu/m{}", "Team-{}"]).format(number)))
        self.applications = [self._add_application(f"client{number}") for number in range(rng.randint(7, 10))]

    def run(self, api: Api) -> Results:
        """Send the traffic of all applications. It leaves the stored data as it was."""
        return {sent: result for one in self.applications for sent, result in one.run(api).items()}

    def restrict(self, api: Api) -> tuple[set[str], set[str]]:
        """Take access away from four applications. Return their names, and those of the changed policies."""
        chosen = self._rng.sample(self.applications, 4)
        policies = set()
        for one in chosen:
            entity = one.auth["entity_id"]
            way = self._rng.choice(["credential", "deny", "policy", *(["entity", "group"] if entity else [])])
            if way == "credential" and one.login:
                api.call("DELETE", one.role)
            elif way == "credential":
                api.write("auth/token/revoke", token=one.auth["client_token"])
            elif way == "entity":
                api.write(f"identity/entity/id/{entity}", disabled=True)
            elif way == "group":
                api.write(f"identity/group/name/{one.name}", member_entity_ids=[])
                self._remaining_policy[one.name] = one.name
            elif way == "policy":
                api.call("DELETE", f"sys/policies/acl/{one.name}")
                self._remaining_policy[one.name] = f"{one.name}-group"
                policies.add(one.name)
            else:
                denials = "".join(rule(request.path, "deny") for request in self._rng.sample(one.requests, 3))
                path = f"sys/policies/acl/{one.name}"
                api.write(path, policy=api.read(path)["policy"] + denials)
                policies.add(one.name)
        return {one.name for one in chosen}, policies

    def is_granted_only_by_vault(self, sent: Sent, policies: dict[str, str]) -> bool:
        """Return whether an untouched template matches a request through the value "+", which Holdfast ignores.

        The same change in Vault would not have revoked that access. policies: their texts before the cutover.
        """
        if sent.application not in self._wildcard_holders or sent.application not in self._remaining_policy:
            return False
        templates = re.findall(r'path "(.*?)\{\{.*?\}\}(.*?)"', policies[self._remaining_policy[sent.application]])
        return any(re.fullmatch(f"{re.escape(start)}[^/]+{re.escape(end)}", sent.path) for start, end in templates)

    def _add_application(self, name: str) -> Application:
        vault, rng = self._vault, self._rng
        team = rng.choice(TEAMS)
        application = self._log_in(name)
        for service in rng.sample(self._services, 4):
            application.requests += rng.sample(service, min(len(service), rng.randint(3, 8)))
        rules = [self._grant(request, team) for request in application.requests if rng.random() < 0.85]
        if entity := application.auth["entity_id"]:
            value = rng.choice([team, team, team, f"{team}/api", "+"])
            if value == "+":
                self._wildcard_holders.add(name)
            vault.write(f"identity/entity/id/{entity}", metadata={"team": value})
            vault.write(f"sys/policies/acl/{name}-group", policy="".join(rules[::2]))
            inherited = [f"{name}-group", *(["admin"] if rng.random() < 0.2 else [])]
            vault.write(f"identity/group/name/{name}", policies=inherited, member_entity_ids=[entity])
            del rules[::2]
        vault.write(f"sys/policies/acl/{name}", policy="".join(rules))
        application.requests += _OWN_TOKEN
        return application

    def _grant(self, request: Request, team: str) -> str:
        """Return a rule that matches a request, and usually allows it."""
        rng = self._rng
        segments = request.path.split("/")
        position = rng.randrange(1, len(segments))
        patterns = [
            request.path,
            request.path[:-2] + "*",
            "/".join([*segments[:position], "*"]),
            "/".join([*segments[:position], "+", *segments[position + 1 :]]),
            request.path.replace(team, "{{identity.entity.metadata.team}}"),
        ]
        capabilities = {*_CAPABILITIES[request.method], *rng.sample(["read", "list", "update"], rng.randrange(3))}
        text = rule(rng.choice(patterns), *(["deny"] if rng.random() < 0.05 else sorted(capabilities)))
        if request.body and rng.random() < 0.15:
            constraint = rng.choice(
                ['denied_parameters = { "ttl" = [] }', 'allowed_parameters = { "ttl" = ["5h"], "*" = [] }']
            )
            return text.replace("] }", f"]\n{constraint} }}")
        return text

    def _rename(self, settings: dict[str, Any]) -> dict[str, Any]:
        """Add the older names of token parameters for the oldest Vault, which ignores those that it lacks."""
        older = {name.removeprefix("token_"): value for name, value in settings.items()}
        return settings | older if is_oldest(self._vault) else settings

    def _log_in(self, name: str) -> Application:
        """Create a role of a random auth method, and a first token."""
        vault, rng = self._vault, self._rng
        method = rng.choice(["approle", "approle", "userpass", "jwt", "token"])
        is_batch = method != "token" and rng.random() < 0.15
        settings: dict[str, Any] = some(rng, token_bound_cidrs=["127.0.0.1/32", "127.0.0.0/8"])
        settings |= (
            {"token_type": "batch"} if is_batch else some(rng, token_period=["6h"], token_explicit_max_ttl=["40h"])
        )
        if method == "token":
            role = f"auth/token/roles/{name}"
            vault.write(role, allowed_policies=name, orphan=rng.random() < 0.5, **self._rename(settings))
            return Application(name, role, None, vault.write(f"auth/token/create/{name}", display_name=name)["auth"])
        settings |= some(
            rng, token_ttl=["2h", "8h"], token_max_ttl=["8h", "30h"], token_no_default_policy=[True, False]
        )
        settings[rng.choice(["token_policies", "policies"])] = name
        settings = self._rename(settings)
        if method == "approle":
            role = f"auth/approle/role/{name}"
            vault.write(role, **settings, **some(rng, secret_id_ttl=["24h"], secret_id_num_uses=[50]))
            secret_id = vault.write(f"{role}/secret-id")["data"]["secret_id"]
            login = Request("POST", "auth/approle/login", {**vault.read(f"{role}/role-id"), "secret_id": secret_id})
        elif method == "userpass":
            role = f"auth/userpass/users/{name}"
            vault.write(role, password=f"plaintext-{name}", **settings)
            login = Request("POST", f"auth/userpass/login/{name}", {"password": f"plaintext-{name}"})
        else:
            role = f"auth/jwt/role/{name}"
            settings |= some(rng, bound_subject=[name], claim_mappings=[{"sub": "job"}])
            vault.write(role, role_type="jwt", user_claim="sub", bound_audiences="ci", **settings)
            now = int(time.time())
            claims = {"sub": name, "aud": "ci", "iat": now, "nbf": now, "exp": now + 7200}
            login = Request(
                "POST", "auth/jwt/login", {"role": name, "jwt": jwt.encode(claims, jwt.Key.load(self._signer, "ES256"))}
            )
        auth = vault.call(*login, token="")["auth"]
        return Application(name, role, login if is_batch or rng.random() < 0.6 else None, auth)
