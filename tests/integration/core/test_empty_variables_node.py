"""Requests that an empty variable has widened, on a real node, through HTTP, gRPC and both commands."""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
import requests
from support.processes.command import CommandResult, run_as_vault, run_cli
from support.processes.running import Running, own_cluster

from holdfast.client import errors

SUBSCRIPTION = "sys/notifications/subscriptions/deploy"
FILTER = "sys/replication/performance/primary/paths-filter/rome"
LOGINS = "auth/userpass/login"
EMPTY = ("", [], [""], ",")

running = own_cluster(1)


class Site:
    """The node, with a user, a subscription and a secondary's filter."""

    def __init__(self, running: Running) -> None:
        self.running = running
        self.node = running.cluster.nodes[0]
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.verify = str(running.cluster.ca_file)
        self.environment = {
            "VAULT_ADDR": f"https://{self.node.api_address}",
            "VAULT_CACERT": str(running.cluster.ca_file),
            "VAULT_TOKEN": running.token,
        }

    def send(self, method: str, path: str, body: Any = None, **headers: str) -> requests.Response:
        url = f"https://{self.node.api_address}/v1/{path}"
        return self.session.request(method, url, json=body, headers=headers or {"X-Vault-Token": self.running.token})

    def write(self, path: str, **body: Any) -> Any:
        response = self.send("POST", path, body)
        assert response.ok, response.text
        return response.json() if response.content else None

    def read(self, path: str) -> Any:
        return self.send("GET", path).json()["data"]

    def holdfast(self, line: str) -> CommandResult:
        return run_cli(self.environment, self.running.cluster.directory, line)

    def vault(self, line: str) -> CommandResult:
        return run_as_vault(self.environment, self.running.cluster.directory, *line.split())

    def log_in(self) -> str:
        return str(self.write(f"{LOGINS}/amy", password="p")["auth"]["client_token"])

    def is_valid(self, token: str) -> bool:
        return self.send("GET", "auth/token/lookup-self", **{"X-Vault-Token": token}).ok

    def restrict(self) -> None:
        self.write(SUBSCRIPTION, paths="secret/shop/*", types="attention/*")
        self.write(FILTER, mode="deny", paths="secret/")

    def observe(self) -> object:
        """Return what the widened requests change."""
        subscription = self.read(SUBSCRIPTION)
        tokens = set(self.send("LIST", "auth/token/accessors").json()["data"]["keys"])
        return subscription["paths"], subscription["types"], self.read(FILTER), tokens


class Case(NamedTuple):
    path: str
    body: dict[str, Any]


CASES = [
    Case("auth/token/create/", {}),
    Case("auth/token/create", {"policies": ""}),
    Case("auth/token/create%2F", {}),
    Case("auth/token/access-key/", {"policies": "default"}),
    *(Case("auth/token/access-key", body) for body in ({}, {"policies": ""})),
    *(Case("auth/token/access-key", {"policies": empty}) for empty in ([], None)),
    Case(FILTER, {"mode": "deny"}),
    *(Case(FILTER, {"mode": "deny", "paths": empty}) for empty in (*EMPTY, None)),
    *(Case(SUBSCRIPTION, {name: empty}) for name in ("paths", "types") for empty in EMPTY),
]


@pytest.fixture(scope="module")
def prepared(running: Running) -> Iterator[Site]:
    site = Site(running)
    site.write("sys/auth/userpass", type="userpass")
    site.write("auth/userpass/users/amy", password="p")
    site.write("sys/notifications/config", allowed_hosts="127.0.0.1:1", allowed_networks="127.0.0.0/8")
    site.write(SUBSCRIPTION, url="https://127.0.0.1:1/", paused=True)
    site.write("sys/replication/performance/primary/enable")
    site.write("sys/replication/performance/primary/secondary-token", id="rome")
    with site.session:
        yield site


@pytest.fixture
def site(prepared: Site) -> Site:
    prepared.restrict()
    return prepared


@pytest.mark.parametrize("vault_mode_on", [False, True])
def test_widened_requests_are_rejected_and_change_nothing(site: Site, vault_mode_on: bool) -> None:
    site.write("sys/config/vault-mode", enabled=vault_mode_on)
    before = site.observe()
    for case in CASES:
        assert site.send("POST", case.path, case.body).status_code == 400, case
        with site.running.client() as client, pytest.raises(errors.InvalidArgument):
            client.logical.write(case.path.replace("%2F", "/"), case.body)
    assert site.observe() == before


def test_unambiguous_spellings_pass(site: Site) -> None:
    site.write("auth/token/roles/app")
    for method, path, body in (
        ("POST", "auth/token/create", {}),
        ("POST", "auth/token/create/app/", {}),
        ("POST", "auth/token/access-key/app", {}),
        ("POST", "auth/token/access-key", {"policies": "root"}),
        ("POST", "sys/mounts/secret/tune/", {"description": "a"}),
        ("POST", SUBSCRIPTION, {"paths": "*", "types": "*"}),
        ("POST", SUBSCRIPTION, {"paused": True}),
        ("DELETE", FILTER, None),
    ):
        assert site.send(method, path, body).ok, path


def test_address_with_a_final_slash_is_harmless(site: Site) -> None:
    url = f"https://{site.node.api_address}//v1/secret/data/address"
    assert site.session.post(url, json={"data": {"a": "1"}}, headers={"X-Vault-Token": site.running.token}).ok
    assert site.read("secret/data/address")["data"] == {"a": "1"}


def test_slash_is_rejected_at_every_route_that_also_has_one_more_segment(site: Site) -> None:
    for engine in ("pki", "transit"):
        site.write(f"sys/mounts/{engine}", type=engine)
    document = site.send("GET", "sys/internal/specs/openapi").json()
    paths = {re.sub(r"\{[^}]*\}", "x", path.strip("/")): item for path, item in document["paths"].items()}
    broader = [path for path, item in paths.items() if "post" in item and "post" in paths.get(f"{path}/x", ())]
    assert {"pki/sign-verbatim", "pki/issuer/x/sign-verbatim", "sys/namespaces/api-lock/lock"} <= set(broader)
    required = {"level": "info", "input": "YQ==", "backup": "a", "signature": "a"}
    for path in (path for path in broader if not re.search("/(renew|revoke)$", path)):
        assert "remove the slash" in site.send("POST", f"{path}/", required).text, path


@pytest.mark.parametrize(
    "route", [f"sys/{base}revoke-{kind}" for base in ("", "leases/") for kind in ("prefix", "force")]
)
def test_prefix_with_a_slash_revokes(site: Site, route: str) -> None:
    token = site.log_in()
    assert site.send("PUT", f"{route}/{LOGINS}/").ok
    assert not site.is_valid(token)


@pytest.mark.parametrize(
    "line", ["lease revoke -prefix ", "token revoke -mode=path ", "write -f sys//leases/revoke-prefix/"]
)
def test_commands_revoke_despite_stray_slashes(site: Site, line: str) -> None:
    for run in (site.holdfast, site.vault):
        token = site.log_in()
        ended = run(f"{line}{LOGINS}/")
        assert ended.code == 0, ended
        assert not site.is_valid(token)


@pytest.mark.parametrize("path", ["auth/token/renew/", "auth//token/renew", "auth/userpass//login/amy/"])
def test_renewal_and_login_succeed_despite_stray_slashes(site: Site, path: str) -> None:
    body = {"password": "p"} if "login" in path else {"token": site.log_in()}
    assert site.write(path, **body)["auth"]
    for run in (site.holdfast, site.vault):
        assert run(f"write {path} {'='.join(*body.items())}").code == 0


def test_grpc_tolerates_stray_slashes_only_where_http_does(site: Site) -> None:
    with site.running.client() as client:
        token = client.logical.write("auth/userpass//login/amy", {"password": "p"}).auth["client_token"]
        assert client.logical.write("auth//token/renew", {"token": token}).auth
        client.logical.write(f"sys/leases/revoke-prefix//{LOGINS}/", {})
        assert not site.is_valid(token)
        for path in ("auth/token//create", "secret/data//login", "sys/leases//revoke-prefix//"):
            with pytest.raises(errors.InvalidArgument, match="//"):
                client.logical.write(path, {})


@pytest.mark.parametrize(
    "line",
    [
        "token create -role=",
        "write -f auth/token/create/",
        "write auth/token/create policies=",
        "write -wrap-ttl=1m -f auth/token/access-key",
        f"write {FILTER} mode=deny paths=",
        "notification write deploy -path=",
        "kv put secret/app/ a=2",
        "kv put secret//app a=2",
        "kv metadata delete secret/app/",
        "delete secret/metadata/app/",
        "delete secret/metadata//app",
        "policy delete team/",
        "delete sys/policies/acl/team/",
    ],
)
def test_both_commands_fail_and_change_nothing(site: Site, line: str) -> None:
    site.write("secret/data/app", data={"a": "1"})
    site.write("sys/policies/acl/team", policy='path "a" { capabilities = ["deny"] }')
    before = site.observe()
    for run in (site.holdfast, site.vault):
        assert run(line).code != 0
    assert (site.observe(), site.read("secret/data/app")["data"]) == (before, {"a": "1"})
    assert site.read("sys/policies/acl/team")


@pytest.mark.parametrize("path", ["secret/data/app/", "secret/metadata/app/", "cubbyhole/app/"])
def test_deletion_of_a_folder_is_an_error(site: Site, path: str) -> None:
    site.write("secret/data/app", data={"a": "1"})
    assert site.send("DELETE", path).status_code == 400
    with site.running.client() as client, pytest.raises(errors.HoldfastError, match="ends in a slash"):
        client.kv.delete_metadata("app/")
    assert site.read("secret/data/app")["data"] == {"a": "1"}


def test_vault_command_keeps_the_usual_spellings(site: Site) -> None:
    site.write("sys/namespaces/admin")
    for namespace in ("", "admin/"):
        environment = site.environment | {"VAULT_NAMESPACE": namespace}
        for line in (
            "secrets enable -path=kv/ -version=2 kv",
            "kv put kv/app/db a=1",
            "kv list kv/app/",
            "secrets disable kv/",
        ):
            ended = run_as_vault(environment, site.running.cluster.directory, *line.split())
            assert (ended.code, ended.err) == (0, ""), (namespace, line)
        site.write(f"{namespace}sys/mounts/own", type="kv", options={"version": "2"})
        site.write(f"{namespace}own/data/a", data={"a": "1"})
        directory = site.running.cluster.directory
        document = directory / f"exported-{len(namespace)}.json"
        for line, code in (  # the commands that Vault lacks
            ("kv copy own/a own/app/b", 0),
            ("kv copy -mount=own a c", 0),
            ("kv copy -recursive -mount=own app copied", 0),
            ("kv move -recursive -mount=own copied moved", 0),
            ("kv search own/ b", 0),
            ("kv search -mount=own app/ b", 0),
            (f"kv export own/app/ {document}", 0),
            (f"kv import -yes -mount=own imported {document}", 0),
            (f"kv import -yes own/ {document}", 1),
            (f"kv import -yes -mount=/ own/other {document}", 1),
            (f"kv import -yes -mount=own// other {document}", 1),
            ("kv move -recursive own/app/ own/other", 1),
            ("kv move -recursive -mount=own/ app other", 1),
        ):
            ended = run_as_vault(environment, directory, *line.split())
            assert ended.code == code, (namespace, line, ended)
        listed = site.send("LIST", f"{namespace}own/metadata").json()["data"]["keys"]
        assert set(listed) - {"copied/"} == {"a", "app/", "c", "imported/", "moved/"}
