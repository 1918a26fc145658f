"""Entities, keys, roles and restrictions that a real 0.2.0 node stored keep their meaning after an upgrade."""

import base64
import json
import time
from pathlib import Path
from typing import Any

import ldap3
import pytest
import requests
from cryptography import x509
from support.fakes.issuer import Issuer
from support.inputs.client_certificates import Authority
from support.processes.running import Running, eventually, running_cluster
from support.released import install
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, Slapd, slapd

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("slapd")]

PEOPLE = f"ou=people,{BASE}"
PASSWORD = "a test password"
BLOCK = base64.b64encode(b"sixteen byte txt").decode()
CBC = {"algorithm": "A256CBC", "iv": BLOCK}
SUBJECT = {"ou": "Unit", "organization": "Example", "country": "DE", "locality": "Bonn", "province": "NRW"}
WEB_ROLE = {"allow_any_name": True, "key_type": "ec", "ttl": "1h", **SUBJECT}
NAMELESS_ROLE = {"AWS": "arn:aws:iam::000000000000:role/team/"}
DENIAL = {"Effect": "Deny", "Principal": NAMELESS_ROLE, "Action": "secretsmanager:GetSecretValue", "Resource": "*"}

WITH_WARNING: dict[str, dict[str, Any]] = {
    "sys/policies/acl/typo": {"policy": 'path "secret//data" { capabilities = ["deny"] }'},
    "auth/token/roles/glob": {"disallowed_policies": "admin-*"},
    "pki/roles/template": {"allowed_domains": "{{identity.entity.name}}", "allow_bare_domains": True},
    "ssh/roles/glob": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "dev-*"},
}
NOW_REJECTED: dict[str, dict[str, Any]] = {
    "sys/network-rules/rule/typo": {"path": "secret/config/x", "cidrs": "127.0.0.2/32", "mode": "enforced"},
    "secret/resource-policy/app": {"policy": json.dumps({"Version": "2012-10-17", "Statement": [DENIAL]})},
}


class Scenario:
    """A node, its identity providers, and the state that 0.2.0 wrote."""

    def __init__(self, running: Running, directory: Slapd, folder: Path) -> None:
        self.running, self.directory, self.folder = running, directory, folder
        self.issuer, self.authority = Issuer(), Authority()

    def send(self, method: str, path: str, body: Any = None, token: str | None = None, **more: Any) -> Any:
        return requests.request(
            method,
            f"https://{self.running.cluster.nodes[0].api_address}/v1/{path}",
            json=body,
            headers={"X-Vault-Token": self.running.token if token is None else token},
            verify=str(self.running.cluster.ca_file),
            timeout=60,
            **more,
        )

    def write(self, path: str, /, **body: Any) -> Any:
        response = self.send("POST", path, body)
        assert response.ok, (path, response.text)
        return (response.json()["data"] or response.json()["auth"]) if response.content else None

    def login(self, method: str, name: str) -> Any:
        if method == "cert":
            client, file = self.authority.issue(name), self.folder / "client.pem"
            file.write_text(client.key_pem + client.pem)
            return self.send("POST", "auth/cert/login", {}, "", cert=str(file))
        if method == "jwt":
            now = int(time.time())
            token = self.issuer.token(sub="s", email=name, aud="app", iat=now, exp=now + 600)
            return self.send("POST", "auth/jwt/login", {"role": "app", "jwt": token}, "")
        return self.send("POST", f"auth/{method}/login/{name}", {"password": PASSWORD}, "")

    def outcome(self, method: str, name: str) -> object:
        """Return "disabled", "mfa", or the policies that the login gets from its entity."""
        response = self.login(method, name)
        if not response.ok:
            return "disabled" if "disabled" in response.text else response.text
        auth = response.json()["auth"]
        return "mfa" if auth.get("mfa_requirement") else auth.get("identity_policies") or []

    def issue_subject(self) -> bytes:
        pem = self.write("pki/issue/web", common_name="web.example.com")["certificate"]
        return x509.load_pem_x509_certificate(pem.encode()).subject.public_bytes()

    def findings(self) -> set[str]:
        return {finding["path"] for finding in self.send("GET", "sys/diagnostics").json()["data"]["findings"]}

    def wait_for_listener(self) -> None:
        """Wait until the TLS listener has been reloaded with the CA of the certificate role."""

        def is_trusted() -> bool:
            try:
                return self.login("cert", "probe").ok
            except requests.ConnectionError:
                return False

        eventually(is_trusted, "the listener trusts the CA")

    def upgrade(self) -> None:
        node = self.running.cluster.nodes[0]
        node.stop()
        install(node, None)
        self.running.restart([node])
        self.running.cluster.wait_serving()


# The auth method, the entities in 0.2.0 by login name, and the outcome of each login name after the upgrade.
LOGINS: list[tuple[str, dict[str, object], dict[str, object]]] = [
    ("ldap", {"ann@example.com": ["mail"]}, {"ann": ["mail"], "ann@example.com": ["mail"]}),
    ("ldap", {"ben": ["uid"], "ben@example.com": ["mail"]}, {"ben": ["uid"], "ben@example.com": ["uid"]}),
    ("ldap", {"cai": [], "cai@example.com": "mfa"}, {"cai": "mfa", "cai@example.com": "mfa"}),
    ("ldap", {"dee": [], "dee@example.com": "disabled"}, {"dee": "disabled", "dee@example.com": "disabled"}),
    ("userpass", {"ann": "mfa", "ben": "disabled"}, {"ann": "mfa", "ANN": "mfa", "Ben": "disabled"}),
    ("jwt", {"ann@example.com": "mfa"}, {"ann@example.com": "mfa", "Ann@example.com": "mfa"}),
    ("jwt", {"Ben@example.com": "disabled"}, {"Ben@example.com": "disabled"}),
    ("cert", {"web": "disabled", "db": ["db"]}, {"web": "disabled", "WEB": "disabled", "db": ["db"]}),
]


def configure_logins(scenario: Scenario) -> None:
    write, directory = scenario.write, scenario.directory
    for method in ("ldap", "userpass", "jwt", "cert"):
        write(f"sys/auth/{method}", type=method)
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"], raise_exceptions=True) as manager:
        for name in ("ann", "ben", "cai", "dee"):
            attributes = {"cn": name, "sn": name, "mail": f"{name}@example.com", "userPassword": PASSWORD}
            manager.add(f"uid={name},{PEOPLE}", "inetOrgPerson", attributes)
            write(f"auth/userpass/users/{name}", password=PASSWORD)
    # 0.2.0 leaves the name check to ldap3, which matches no IP address from Python 3.12 on.
    url = directory.secure.replace("127.0.0.1", "localhost")
    server = {"url": url, "certificate": directory.certificate, "bindpass": PASSWORDS["searcher"]}
    userfilter = "(|(uid={{.Username}})(mail={{.Username}}))"
    write("auth/ldap/config", **server, binddn=SEARCHER, userdn=PEOPLE, userattr="uid", userfilter=userfilter)
    write("auth/jwt/config", jwt_validation_pubkeys=[scenario.issuer.pem()])
    write("auth/jwt/role/app", role_type="jwt", user_claim="email", bound_audiences=["app"])
    write("auth/cert/certs/app", certificate=scenario.authority.pem)
    scenario.wait_for_listener()


def create_entities(scenario: Scenario) -> None:
    write = scenario.write
    totp = write("identity/mfa/method/totp", issuer="example")["method_id"]
    for method, entities, _ in LOGINS:
        for name, state in entities.items():
            response = scenario.login(method, name)
            assert response.ok, (method, name, response.text)
            entity = response.json()["auth"]["entity_id"]
            if state == "mfa":
                write("identity/mfa/method/totp/admin-generate", method_id=totp, entity_id=entity)
                write(f"identity/mfa/login-enforcement/{entity}", mfa_method_ids=[totp], identity_entity_ids=[entity])
            else:
                write(
                    f"identity/entity/id/{entity}", **{"disabled": True} if state == "disabled" else {"policies": state}
                )
            assert scenario.outcome(method, name) == state


def test_access_rules_from_0_2_0_keep_their_meaning_at_both_feature_levels(tmp_path: Path) -> None:
    with (
        slapd(tmp_path, name="DNS:localhost") as directory,
        running_cluster(1, prepare=lambda cluster: install(cluster.nodes[0], "0.2.0")) as running,
    ):
        scenario = Scenario(running, directory, tmp_path)
        send, write = scenario.send, scenario.write
        configure_logins(scenario)
        create_entities(scenario)
        for engine in ("transit", "pki", "ssh"):
            write(f"sys/mounts/{engine}", type=engine)
        write("transit/keys/k")
        ciphertext = write("transit/jose/encrypt/k", **CBC, value=BLOCK)["value"]
        write("sys/policies/acl/encrypt", policy='path "transit/jose/encrypt/k" { capabilities = ["update"] }')
        encrypt_only = write("auth/token/create", policies=["encrypt"])["client_token"]
        write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="24h")
        write("pki/roles/web", **WEB_ROLE)
        subject = scenario.issue_subject()
        write("secret/data/app", data={"password": "value"})
        for path, body in (NOW_REJECTED | WITH_WARNING).items():
            write(path, **body)
        write("sys/policies/acl/read", policy='path "secret/data/app" { capabilities = ["read"] }')
        reader = write("auth/token/create", policies=["read"])["client_token"]
        assert send("GET", "secret/data/app", token=reader).ok

        def encrypt_status(version: str) -> int:
            request = CBC | {"value": BLOCK, "version": version}
            return send("POST", "transit/jose/encrypt/k", request, encrypt_only).status_code

        scenario.upgrade()
        scenario.wait_for_listener()
        for level in (1, 2):
            assert send("GET", "sys/feature-level").json()["data"]["level"] == level
            for method, _, outcomes in LOGINS:
                assert {name: scenario.outcome(method, name) for name in outcomes} == outcomes, (method, level)

            write("transit/keys/k/rotate")
            assert write("transit/jose/decrypt/k", **CBC, value=ciphertext, version="1")["value"] == BLOCK
            assert (encrypt_status("1"), encrypt_status("latest")) == (403, 200 if level == 2 else 403)

            assert scenario.issue_subject() == subject
            write("pki/roles/web", **WEB_ROLE)
            assert scenario.issue_subject() == subject, "rewriting a role keeps its DN"

            assert scenario.findings() >= (NOW_REJECTED | WITH_WARNING).keys()
            for path, body in WITH_WARNING.items():
                assert send("POST", path, body).json()["warnings"], path
            for path, body in NOW_REJECTED.items():
                assert send("POST", path, body).status_code == 400, path
                assert send("GET", path).ok, path
            assert send("POST", "auth/token/create/glob", {"policies": ["admin-all"]}).status_code == 403
            assert send("GET", "secret/data/app", token=reader).status_code == 403, "an unusable denial fails closed"
            write("sys/feature-level", level=2)

        (unindexed,) = (path for path in scenario.findings() if path.startswith("identity/"))
        write(unindexed)
        assert scenario.outcome("jwt", "ben@example.com") == "disabled"
        assert unindexed not in scenario.findings()
