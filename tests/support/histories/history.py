"""The state machine: each step sends the same request to both products, and then all tokens are compared."""

import dataclasses
from collections.abc import Sequence
from typing import Any

from support.histories.dice import ADDRESSES, DURATIONS, Dice
from support.histories.directories import Directory
from support.histories.entities import Entities
from support.histories.judge import Judge, situations
from support.histories.ldap_method import LdapMethod
from support.histories.methods import ROLES, AppRoleMethod, Attempt, Method
from support.histories.observer import SECRETS, Observer, Token
from support.histories.oidc_method import JwtMethod, OidcMethod
from support.histories.products import Pair, Products, succeeded
from support.histories.provider import Provider

STEPS = 30

RULES = {
    "red": ("kv/red", '"read"'),
    "blue": ("kv/*", '"read"'),
    "no-red": ("kv/red", '"deny"'),
    "create": ("auth/token/create*", '"update"'),
    "sudo": ("auth/token/create*", '"update", "sudo"'),
}


def prepare(products: Products) -> None:
    """Write the secrets and policies that all histories share."""
    products.write("sys/mounts/kv", type="kv")
    for path in SECRETS:
        products.write(path, value=path)
    for name, (path, capabilities) in RULES.items():
        products.write(f"sys/policies/acl/{name}", policy=f'path "{path}" {{ capabilities = [{capabilities}] }}')


class History:
    """One seed's run. It removes what it has created, so that a seed does not depend on those before it."""

    def __init__(self, seed: int, products: Products, judge: Judge) -> None:
        self._dice = Dice(seed)
        self._products = products
        self._judge = judge
        self._entities = Entities(products, judge)
        self._observer = Observer(products, judge, self._entities)
        self._methods: Sequence[Method] = ()

    def run(self, directory: Directory, provider: Provider) -> None:
        """Raise AssertionError, with the steps so far, at the first difference that is not listed."""
        self._products.log.clear()
        try:
            self._set_up(directory, provider)
            for _ in range(STEPS):
                self._step()
                self._observer.compare_tokens(self._dice.choice(ADDRESSES))
            self._observer.compare_ended_tokens()
        except AssertionError as error:
            error.add_note("\n".join(("after these steps:", *self._products.log)))
            raise
        finally:
            self._clean_up()

    def _set_up(self, directory: Directory, provider: Provider) -> None:
        products = self._products
        self._methods = (
            LdapMethod(products, self._dice, directory),
            self._dice.choice((JwtMethod, OidcMethod))(products, self._dice, provider),
            AppRoleMethod(products, self._dice),
        )
        accessors = Pair(*zip(*(method.accessor for method in self._methods), strict=True))
        products.require("POST", "sys/policies/acl/own", {"policy": accessors.map(_templated_policy)})
        for method in self._methods:
            for name in self._dice.subset(method.group_names, 0.6):
                self._add_external_group(method, name)
        for role in ROLES:
            self._write_token_role(role)

    def _clean_up(self) -> None:
        products = self._products
        products.disconnect()
        for path in products.vault.send("GET", "sys/auth").body["data"].keys() - {"token/"}:
            products.delete(f"sys/auth/{path.rstrip('/')}")
        for product in (products.holdfast, products.vault):
            for folder in ("auth/token/roles", "identity/group/id", "identity/entity/id"):
                for name in product.send("LIST", folder).body.get("data", {}).get("keys", ()):
                    assert succeeded(product.send("DELETE", f"{folder}/{name}"))
        for token in self._observer.tokens:
            products.send("POST", "auth/token/revoke", {"token": token.id})
        products.write("sys/auth/token/tune", default_lease_ttl="system", max_lease_ttl="system")
        products.disconnect()

    def _step(self) -> None:
        (method,) = self._dice.choices(self._methods, (3, 3, 1))
        count = len(self._observer.tokens)
        weights = {
            lambda: self._log_in(method): 10,
            method.change_user: 4,
            method.change_settings: 3,
            lambda: self._tune(method): 1,
            self._change_token_role: 2,
            self._change_group: 1,
            self._change_entity: 1.5 if self._entities.existing else 0,
            self._create_token: 10 if count else 0,
            self._renew: 8 if count else 0,
            self._revoke: count**3 / 12,
        }
        (step,) = self._dice.choices(list(weights), list(weights.values()))
        step()

    def _log_in(self, method: Method) -> None:
        attempt = method.log_in()
        is_batch = _vaults_auth(attempt.responses).get("token_type") == "batch"
        step = attempt.situations + situations({"batch token": is_batch and method.has_service_limits})
        self._observer.compare_issue(f"{method.type} login", dataclasses.replace(attempt, situations=step))

    def _create_token(self) -> None:
        dice = self._dice
        tokens = self._observer.tokens
        (parent,) = dice.choices([None, *tokens], [2, *(10 if _may_create(token) else 1 for token in tokens)])
        path = "auth/token/" + dice.choice(["create", "create", "create-orphan"] + [f"create/{r}" for r in ROLES] * 2)
        held = parent.properties["policies"] if parent else None
        body = dice.token_parameters(held or ["root"], has_role=path.endswith(ROLES))
        self._products.note(path, body, "by", parent or "root")
        responses = self._products.send("POST", path, body, token=parent.id if parent else None)
        is_root = _vaults_auth(responses).get("token_policies") == ["root"]
        is_mixed = held == ["root"] and parent.properties.get("identity_policies")
        is_bound = path.endswith("create-orphan") and parent and parent.properties.get("bound_cidrs")
        step = situations(
            {
                "root policy": is_root,
                "root token with identity policies": is_mixed,
                "bound creator": is_bound,
                "batch token from a limited role": _vaults_auth(responses).get("token_type") == "batch"
                and self._is_limited(path),
            }
        )
        attempt = Attempt(f"POST {path}", responses, step, lambda: ("created token",))
        self._observer.compare_issue("creation", attempt, parent)

    def _is_limited(self, creation_path: str) -> bool:
        """Return whether a path creates tokens from a role that has a period, an explicit maximum or a use limit."""
        if not creation_path.endswith(ROLES):
            return False
        role = self._products.vault.send("GET", creation_path.replace("/create/", "/roles/")).body["data"]
        return any(role.get(name) for name in ("token_period", "token_explicit_max_ttl", "token_num_uses"))

    def _renew(self) -> None:
        token = self._dice.choice(self._observer.tokens)
        body = self._dice.some(0.5, increment=DURATIONS)
        self._observer.compare_renewal(token, lambda: self._operate("renew", token, body))

    def _revoke(self) -> None:
        token = self._dice.choice(self._observer.tokens)
        if self._dice.chance(0.2) and token.properties["path"] != "auth/token/create":  # Vault's root token has that
            self._revoke_prefix(token.properties["path"])
        else:
            self._judge.compare_outcome("revocation", *self._operate("revoke", token, {}))

    def _revoke_prefix(self, prefix: str) -> None:
        path = f"sys/leases/revoke-prefix/{prefix}"
        self._products.write(path)
        for token in self._observer.tokens:
            own = token.properties["path"]
            is_recased = own != prefix and own.lower() == prefix.lower()
            if step := situations({"letter case": is_recased, "no TTL": not token.properties["ttl"]}):
                self._observer.compare_validity(token, f"POST {path}", step)

    def _operate(self, verb: str, token: Token, body: dict[str, Any]) -> tuple[str, Pair]:
        """Renew or revoke a token through one of its routes. Return the request's name and the responses."""
        routes = [("-self", {}), ("", {"token": token.id}), ("-accessor", {"accessor": token.accessor})]
        suffix, target = self._dice.choice([*routes, ("-orphan", {"token": token.id})] if verb == "revoke" else routes)
        path = f"auth/token/{verb}{suffix}"
        self._products.note(path, token, body)
        return f"POST {path}", self._products.send("POST", path, body | target, token=None if target else token.id)

    def _change_token_role(self) -> None:
        role = self._dice.choice(ROLES)
        if self._dice.chance(0.1):
            self._products.delete(f"auth/token/roles/{role}")
        else:
            self._write_token_role(role)

    def _write_token_role(self, role: str) -> None:
        self._products.configure(f"auth/token/roles/{role}", self._dice.token_role())

    def _tune(self, method: Method) -> None:
        path = self._dice.choice((method.path, "auth/token"))
        default, maximum = sorted(self._dice.choices(DURATIONS, k=2), key=DURATIONS.index)
        types = ("service", "batch", "default-batch")
        type_ = self._dice.some(0.3 if path == method.path else 0, token_type=types)
        self._products.write(f"sys/{path}/tune", default_lease_ttl=default, max_lease_ttl=maximum, **type_)

    def _add_external_group(self, method: Method, alias: str) -> None:
        name = f"{method.type}-{method.group_names.index(alias)}"
        responses = self._products.write("identity/group", name=name, type="external", policies=self._dice.policies())
        group = self._entities.groups[name] = responses.field("data", "id")
        spelling = method.spell_alias(alias)
        self._products.write("identity/group-alias", name=spelling, mount_accessor=method.accessor, canonical_id=group)

    def _change_group(self) -> None:
        """Change or delete an external group, or make one the only member of an internal group."""
        if not self._entities.groups:
            return
        name = self._dice.choice(list(self._entities.groups))
        policies = self._dice.policies()
        match self._dice.randrange(4):
            case 0:
                # Vault rejects this after a renewal has made a deleted entity a member again.
                self._products.configure(f"identity/group/name/{name}", {"type": "external", "policies": policies})
            case 1:
                self._products.delete(f"identity/group/name/{name}")
                del self._entities.groups[name]
            case _:
                self._products.write(
                    "identity/group/name/all", member_group_ids=self._entities.groups[name], policies=policies
                )

    def _change_entity(self) -> None:
        dice = self._dice
        entity = dice.choice(self._entities.existing)
        match dice.randrange(6):
            case 0:
                self._observer.delete_entity(entity)
            case 1:
                self._products.write("identity/group/name/team", member_entity_ids=entity, policies=dice.policies())
            case _:
                body = dice.some(0.6, policies=[dice.policies()], metadata=({"team": "web"}, {"team": "db"}))
                self._entities.update(entity, disabled=dice.chance(0.3), **body)


def _vaults_auth(responses: Pair) -> dict[str, Any]:
    return responses.vault.body.get("auth") or {}


def _may_create(token: Token) -> bool:
    """Guess whether a token can create others, so that most steps choose one that can."""
    has_policy = bool({"create", "sudo", "root"} & {*token.properties["policies"]})
    return has_policy and token.properties["type"] == "service" and not token.properties["num_uses"]


def _templated_policy(accessors: Sequence[str]) -> str:
    """Return a policy that grants the secret of the team in an entity's or alias's metadata."""
    owners = ("identity.entity", *(f"identity.entity.aliases.{accessor}" for accessor in accessors))
    return "\n".join(f'path "kv/{{{{{owner}.metadata.team}}}}" {{ capabilities = ["read"] }}' for owner in owners)
