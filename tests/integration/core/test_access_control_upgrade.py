"""Entities, keys, roles and restrictions that release 0.2.0 stored keep their meaning after an upgrade."""

import base64
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ldap3
import pytest
import requests
from cryptography import x509
from support.fakes.issuer import Issuer
from support.inputs.client_certificates import Authority
from support.processes.running import Running, eventually
from support.released.clusters import extract_case, upgraded_cluster
from support.servers.slapd import BASE, MANAGER, PASSWORDS, Slapd, slapd

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("slapd")]

PEOPLE = f"ou=people,{BASE}"
PASSWORD = "a test password"
BLOCK = base64.b64encode(b"sixteen byte txt").decode()
CBC = {"algorithm": "A256CBC", "iv": BLOCK}
SUBJECT = {"ou": "Unit", "organization": "Example", "country": "DE", "locality": "Bonn", "province": "NRW"}
WEB_ROLE = {"allow_any_name": True, "key_type": "ec", "ttl": "1h", **SUBJECT}
NAMELESS_ROLE = {"AWS": "arn:aws:iam::000000000000:role/team/"}
DENIAL = {"Effect": "Deny", "Principal": NAMELESS_ROLE, "Action": "secretsmanager:GetSecretValue", "Resource": "*"}

# 0.2.0 accepted and stored these writes.
WITH_WARNING: dict[str, dict[str, Any]] = {
    "sys/policies/acl/typo": {"policy": 'path "secret//data" { capabilities = ["deny"] }'},
    "auth/token/roles/glob": {"disallowed_policies": "admin-*"},
    "pki/roles/template": {"allowed_domains": "{{identity.entity.name}}", "allow_bare_domains": True},
    "ssh/roles/glob": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "dev-*"},
}
REJECTED: dict[str, dict[str, Any]] = {
    "sys/network-rules/rule/typo": {"path": "secret/config/x", "cidrs": "127.0.0.2/32", "mode": "enforced"},
    "secret/resource-policy/app": {"policy": json.dumps({"Version": "2012-10-17", "Statement": [DENIAL]})},
}


class Scenario:
    """A node, its identity providers, and the state that 0.2.0 stored."""

    def __init__(self, running: Running, directory: Slapd, folder: Path, facts: dict[str, Any]) -> None:
        self.running, self.directory, self.folder, self.facts = running, directory, folder, facts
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


def connect_providers(scenario: Scenario) -> None:
    """Point the stored auth methods at this run's providers. A write over gRPC keeps the settings that it omits."""
    directory = scenario.directory
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"], raise_exceptions=True) as manager:
        for name in ("ann", "ben", "cai", "dee"):
            attributes = {"cn": name, "sn": name, "mail": f"{name}@example.com", "userPassword": PASSWORD}
            manager.add(f"uid={name},{PEOPLE}", "inetOrgPerson", attributes)
    with scenario.running.client() as client:
        server = {"url": directory.secure, "certificate": directory.certificate, "bindpass": PASSWORDS["searcher"]}
        client.logical.write("auth/ldap/config", server)
        client.logical.write("auth/jwt/config", {"jwt_validation_pubkeys": [scenario.issuer.pem()]})
        client.logical.write("auth/cert/certs/app", {"certificate": scenario.authority.pem})
    scenario.wait_for_listener()


@pytest.fixture(scope="module")
def scenario(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    folder = tmp_path_factory.mktemp("access")
    facts = extract_case("0.2.0", "access-control", folder)
    with slapd(folder) as directory, upgraded_cluster(folder / "cluster") as running:
        yield Scenario(running, directory, folder, facts)


def test_logins_get_the_entities_that_they_had(scenario: Scenario) -> None:
    connect_providers(scenario)
    for method, _, outcomes in LOGINS:
        assert {name: scenario.outcome(method, name) for name in outcomes} == outcomes, method

    (unindexed,) = (path for path in scenario.findings() if path.startswith("identity/"))
    scenario.write(unindexed)
    assert scenario.outcome("jwt", "ben@example.com") == "disabled"
    assert unindexed not in scenario.findings()


def test_token_that_may_only_encrypt_cannot_use_the_key_version_of_0_2_0(scenario: Scenario) -> None:
    def encrypt_status(version: str) -> int:
        request = CBC | {"value": BLOCK, "version": version}
        return scenario.send("POST", "transit/jose/encrypt/k", request, scenario.facts["encrypt_token"]).status_code

    scenario.write("transit/keys/k/rotate")
    decrypted = scenario.write("transit/jose/decrypt/k", **CBC, value=scenario.facts["ciphertext"], version="1")
    assert decrypted["value"] == BLOCK
    assert (encrypt_status("1"), encrypt_status("latest")) == (403, 200)


def test_pki_role_keeps_its_subject_even_if_it_is_rewritten(scenario: Scenario) -> None:
    assert scenario.issue_subject().hex() == scenario.facts["subject"]
    scenario.write("pki/roles/web", **WEB_ROLE)
    assert scenario.issue_subject().hex() == scenario.facts["subject"]


def test_doubtful_rules_are_reported_and_fail_closed(scenario: Scenario) -> None:
    send = scenario.send
    assert scenario.findings() >= (REJECTED | WITH_WARNING).keys()
    with scenario.running.client() as client:
        for path, body in WITH_WARNING.items():
            assert client.logical.write(path, body).warnings, path
    for path, body in REJECTED.items():
        assert send("POST", path, body).status_code == 400, path
        assert send("GET", path).ok, path
    denied = send("POST", "auth/token/create/glob", {"policies": ["admin-all"]})
    assert (denied.status_code, "admin-all" in denied.text) == (400, True), denied.text

    reader = scenario.facts["read_token"]
    assert send("GET", "auth/token/lookup-self", token=reader).ok
    assert send("GET", "secret/data/app", token=reader).status_code == 403, "an unusable denial fails closed"
