"""`holdfast azure-vault` on a real node: the commands of docs/reference/azure-key-vault.md, with Azure's SDKs.

Loopback addresses stand in for the page's networks: 10.1.0.0/24 becomes 127.1.0.0/24.
"""

import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests
from azure.core.exceptions import HttpResponseError
from azure.core.pipeline.transport import RequestsTransport
from azure.identity import ClientSecretCredential, DefaultAzureCredential
from azure.keyvault.certificates import CertificateClient, CertificatePolicy
from azure.keyvault.keys import KeyClient
from azure.keyvault.keys.crypto import CryptographyClient, SignatureAlgorithm
from azure.keyvault.secrets import SecretClient
from support.fakes import managed_identity
from support.fakes.issuer import issuer
from support.manual.administrator import administrator
from support.processes.command import Holdfast
from support.processes.running import Running, configured, running_cluster
from support.servers.softhsm import PIN, make_softhsm

pytestmark = pytest.mark.slow
PAGE = (Path(__file__).parents[4] / "docs/reference/azure-key-vault.md").read_text()
VAULT = "https://production-kv.vault.example.com:8200"
APP_SUBNET = "127.1.0.7"
PRIVATE_ENDPOINT = "127.0.1.10"
INTERNET = "127.9.9.9"
WEB_POLICY = CertificatePolicy(
    "Self",
    subject="CN=www.example.com",
    key_type="RSA",
    key_size=2048,
    reuse_key=False,
    validity_in_months=12,
    key_usage=["digitalSignature", "keyEncipherment"],
)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    softhsm = make_softhsm(tmp_path_factory.mktemp("hsm"))
    hsm = {"module": softhsm.module, "token": softhsm.token, "pin_env": "HSM_PIN"}
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {**softhsm.environment, "HSM_PIN": PIN}.items():
            patch.setenv(name, value)
        with running_cluster(1, configured(azure={"domain": "vault.example.com"}, hsm=hsm)) as cluster:
            yield cluster


class Route(requests.adapters.HTTPAdapter):
    """Replaces DNS and routing: every HTTPS request reaches the node, from a chosen address."""

    def __init__(self, running: Running) -> None:
        super().__init__()
        self._node = running.cluster.nodes[0].api_address
        session = requests.Session()
        session.trust_env = False
        session.mount("https://", self)
        ca_file = str(running.cluster.ca_file)
        self.transport = RequestsTransport(session=session, session_owner=False, connection_verify=ca_file)
        self.move_to(APP_SUBNET)

    def move_to(self, address: str) -> None:
        self.close()
        self.init_poolmanager(1, 1, source_address=(address, 0))

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        url = urlsplit(request.url)
        request.headers["Host"] = url.netloc
        request.url = url._replace(netloc=self._node).geturl()
        return super().send(request, **options)


@pytest.fixture
def route(running: Running) -> Iterator[Route]:
    route = Route(running)
    yield route
    route.close()


class Operator:
    """Runs the page's commands in this process. placeholders: what a reader would replace."""

    def __init__(self, running: Running, placeholders: dict[str, str]) -> None:
        self.holdfast = Holdfast(running)
        self.exported: dict[str, str] = {}
        self._placeholders = placeholders

    def follow(self, heading: str) -> Iterator[str]:
        """Run the commands of a section one at a time, and yield their output."""
        section = PAGE.split(f"## {heading}\n")[1].split("\n## ")[0]
        script = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
        for placeholder, value in self._placeholders.items():
            script = script.replace(placeholder, value)
        for line, stdin in re.findall(r"(.+?)(?: <<'END'\n((?s:.*?))\nEND)?\n", script):
            yield self.run(line, stdin)

    def run(self, line: str, stdin: str = "") -> str:
        program, *words = shlex.split(re.sub(r"\$\((.*)\)", lambda inner: self.run(inner[1]), line), comments=True)
        if program == "export":
            self.exported |= dict(word.split("=", 1) for word in words)
            return ""
        assert program == "holdfast"
        return self.holdfast("", *words, stdin=stdin, **self.exported)


@pytest.fixture
def operator(running: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[Operator]:
    """An operator whose tenant is a mock. This process has a managed identity in it."""
    with issuer() as tenant, administrator(running) as login:

        class Identity(managed_identity.Issuer):
            def token(self, audience: str) -> str:
                times = {"iat": datetime.now(UTC), "exp": datetime.now(UTC) + timedelta(days=1)}
                return tenant.token(iss=tenant.url, aud=audience, tid="TENANT", sub="OBJECT_ID", **times)

        with managed_identity.identity_endpoint(Identity()) as environment:
            for name, value in environment.items():
                monkeypatch.setenv(name, value)
            placeholders = {"https://sts.windows.net/TENANT/": tenant.url, "-cidr=10.": "-cidr=127."}
            yield Operator(Running(running.cluster, running.shares, login), placeholders)


class Application:
    """The clients of one identity. source: the only one that DefaultAzureCredential may try."""

    def __init__(self, route: Route, source: str, environment: dict[str, str]) -> None:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in {**environment, "AZURE_TOKEN_CREDENTIALS": source}.items():
                patch.setenv(name, value)
            self.credential = DefaultAzureCredential(transport=route.transport)
        self.secrets = SecretClient(VAULT, self.credential, transport=route.transport)
        self.keys = KeyClient(VAULT, self.credential, transport=route.transport)
        self.certificates = CertificateClient(VAULT, self.credential, transport=route.transport)


def test_deployment_and_network_incident(operator: Operator, route: Route) -> None:
    _, shown = operator.follow("Create or adopt a vault")
    assert len(re.findall(r" managed +90 days +on +127.1.0.0/24", shown)) == 3
    assert next(operator.follow("Create or adopt a vault")) == "There is nothing to change."
    list(operator.follow("Add an application"))
    deployer = Application(route, "EnvironmentCredential", operator.exported)
    web = Application(route, "ManagedIdentityCredential", {})

    expiry = datetime.now(UTC).replace(microsecond=0) + timedelta(days=365)
    deployer.secrets.set_secret("database-connection", "Server=db;", content_type="application/json", expires_on=expiry)
    key = deployer.keys.create_ec_key("signing", hardware_protected=True)
    signer = CryptographyClient(key, deployer.credential, transport=route.transport)
    deleted = deployer.secrets.begin_delete_secret("database-connection").result()
    assert deleted.scheduled_purge_date - deleted.deleted_date == timedelta(days=90)
    with pytest.raises(HttpResponseError, match="purge protection"):
        deployer.secrets.purge_deleted_secret("database-connection")
    deployer.secrets.begin_recover_deleted_secret("database-connection", _polling_interval=0).wait()
    secret = web.secrets.get_secret("database-connection")
    assert (secret.value, secret.properties.expires_on) == ("Server=db;", expiry)
    with pytest.raises(HttpResponseError, match="Forbidden"):
        web.secrets.set_secret("database-connection", "other")
    uses = (
        lambda: web.secrets.get_secret("database-connection"),
        lambda: web.certificates.begin_create_certificate("web-cert", WEB_POLICY, _polling_interval=0).result(),
        lambda: web.certificates.get_certificate("web-cert"),
        lambda: web.secrets.get_secret("web-cert"),
        lambda: signer.sign(SignatureAlgorithm.es256, bytes(32)),
    )

    def check_served(address: str) -> None:
        route.move_to(address)
        assert all(use() for use in uses)

    def check_denied(address: str) -> None:
        route.move_to(address)
        for use in uses:
            with pytest.raises(HttpResponseError, match="network rules"):
                use()

    check_served(APP_SUBNET)
    check_denied(PRIVATE_ENDPOINT)
    runbook = operator.follow("Clients are cut off")
    assert next(runbook).count("127.0.1.") == 3
    next(runbook)  # every address is allowed
    check_served(PRIVATE_ENDPOINT)
    next(runbook)  # the corrected list is staged
    check_served(INTERNET)
    staged = [line for line in next(runbook).splitlines() if " staged " in line]
    assert [("127.9.9." in line, "127.0.1." in line) for line in staged] == [(True, False)] * 3
    list(runbook)
    check_served(PRIVATE_ENDPOINT)
    check_served(APP_SUBNET)
    check_denied(INTERNET)
    assert "azure-vault" not in operator.run("holdfast operator diagnose")


def test_adoption_is_previewed_and_needs_consent(running: Running) -> None:
    Holdfast(running)("namespace create legacy")
    holdfast = Holdfast(running, HOLDFAST_NAMESPACE="legacy")
    holdfast("secrets enable -path=secret -version=2 kv")
    holdfast("secrets enable transit")
    holdfast("kv put secret/db value=kept")
    holdfast("write transit/keys/portable exportable=true")
    holdfast("network-rule write shop -path=secret -cidr=127.0.0.1 -enforce")
    assert "network rules do not cover transit/" in holdfast("operator diagnose")
    before = holdfast.json("azure-vault show")
    changes = holdfast.json("azure-vault apply -enforce -dry-run -yes")["changes"]
    assert any(re.fullmatch(r"adopt transit/.*portable.*\(irreversible\)", change) for change in changes)
    assert changes[-1] in holdfast("azure-vault apply -enforce", code=1)
    assert holdfast.json("azure-vault show") == before
    assert holdfast.json("azure-vault apply -enforce -yes") == {"changes": changes, "applied": True}
    assert holdfast("kv get -field=value secret/db") == "kept"
    assert "No problems" in holdfast("operator diagnose")


def test_login_at_the_parent_reaches_the_vaults_in_its_policy(running: Running, route: Route) -> None:
    holdfast = Holdfast(running)
    for name in ("shop", "billing", "payroll"):
        holdfast(f"azure-vault apply {name}")
        holdfast(f"kv put -namespace={name} secret/db value={name}")
    holdfast("azure-vault apply")
    (command,) = re.findall(r"`holdfast (azure-vault policy .*?)`", PAGE)
    holdfast("policy write app -", stdin=holdfast(command))
    holdfast("write auth/approle/role/app token_policies=app")
    credential = ClientSecretCredential(
        "adfs",
        holdfast("read -field=role_id auth/approle/role/app/role-id"),
        holdfast("write -f -field=secret_id auth/approle/role/app/secret-id"),
        authority="https://vault.example.com:8200",
        transport=route.transport,
    )

    def read(name: str) -> str:
        url = f"https://{name}.vault.example.com:8200"
        return SecretClient(url, credential, transport=route.transport).get_secret("DB").value

    assert [read("shop"), read("billing")] == ["shop", "billing"]
    with pytest.raises(HttpResponseError, match="Forbidden"):
        read("payroll")
