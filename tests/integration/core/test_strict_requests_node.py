"""Doubtful spellings on a real node, through HTTP, gRPC and both commands, with `strict_requests` off and on."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import pytest
import requests
from support.processes.command import CommandResult, run_as_vault, run_cli
from support.processes.running import Running, configured, own_cluster

from holdfast.client import errors
from holdfast.client.cli import app as app_module
from holdfast.client.cli.app import App
from holdfast.client.cli.doubtful import OnStrict, report_doubtful
from holdfast.client.cli.output.errors import Declined
from holdfast.client.local_errors import LocalError

SETTING = "sys/config/strict-requests"
HEADER = "X-Holdfast-Doubtful-Request"
SUBSCRIPTION = "sys/notifications/subscriptions/deploy"
FILTER = "sys/replication/performance/primary/paths-filter/rome"
LOGINS = "auth/userpass/login"
EMPTY = ("", [], [""], ",")

running = own_cluster(1, configured(vault_mode=True, strict_rules=True, strict_requests=True))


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
        """Return what the doubtful requests change."""
        subscription = self.read(SUBSCRIPTION)
        tokens = set(self.send("LIST", "auth/token/accessors").json()["data"]["keys"])
        return subscription["paths"], subscription["types"], self.read(FILTER), tokens

    def count(self, spelling: str) -> float | None:
        return self.running.metric(self.node, f'holdfast_doubtful_requests_total{{spelling="{spelling}"}}')


class Case(NamedTuple):
    spelling: str
    path: str
    body: dict[str, Any]


CASES = [
    Case("final_slash", "auth/token/create/", {}),
    Case("final_slash", "auth/token/create%2F", {}),
    Case("final_slash", "auth/token/access-key/", {"policies": "default"}),
    *(Case("inheriting_access_key", "auth/token/access-key", body) for body in ({}, {"policies": ""})),
    *(Case("inheriting_access_key", "auth/token/access-key", {"policies": empty}) for empty in ([], None)),
    Case("empty_paths_filter", FILTER, {"mode": "deny"}),
    *(Case("empty_paths_filter", FILTER, {"mode": "deny", "paths": empty}) for empty in (*EMPTY, None)),
    *(Case("empty_notification_filter", SUBSCRIPTION, {name: empty}) for name in ("paths", "types") for empty in EMPTY),
]


@pytest.fixture(scope="module")
def prepared(running: Running) -> Iterator[Site]:
    site = Site(running)
    assert site.read(SETTING) == {"enabled": True}, "node.yaml turns it on"
    site.write("sys/auth/userpass", type="userpass")
    site.write("auth/userpass/users/amy", password="p")
    site.write("sys/notifications/config", allowed_hosts="127.0.0.1:1", allowed_networks="127.0.0.0/8")
    site.write(SUBSCRIPTION, url="https://127.0.0.1:1/", paused=True)
    site.write("sys/replication/performance/primary/enable")
    site.write("sys/replication/performance/primary/secondary-token", id="rome")
    with site.session:
        yield site


@pytest.fixture
def strict(prepared: Site) -> Site:
    prepared.write(SETTING, enabled=True)
    prepared.restrict()
    return prepared


@pytest.fixture
def lenient(prepared: Site) -> Site:
    prepared.write(SETTING, enabled=False)
    prepared.restrict()
    return prepared


@pytest.mark.parametrize("vault_mode_on", [False, True])
def test_doubtful_requests_are_rejected_and_change_nothing(strict: Site, vault_mode_on: bool) -> None:
    strict.write("sys/config/vault-mode", enabled=vault_mode_on)
    before = strict.observe()
    for case in CASES:
        response = strict.send("POST", case.path, case.body)
        assert (response.status_code, "strict_requests" in response.text) == (400, True), case
        with strict.running.client() as client, pytest.raises(errors.InvalidArgument) as rejection:
            client.logical.write(case.path.replace("%2F", "/"), case.body)
        assert rejection.value.details["spelling"] == case.spelling
    assert strict.observe() == before


def test_doubtful_requests_work_and_are_counted_without_the_setting(lenient: Site) -> None:
    for case in CASES:
        lenient.restrict()
        before, count = lenient.observe(), lenient.count(case.spelling)
        response = lenient.send("POST", case.path, case.body)
        assert response.ok, case
        assert HEADER in response.headers
        assert response.headers[HEADER] not in response.text
        assert lenient.observe() != before
        assert lenient.count(case.spelling) == count + 1


def test_unambiguous_spellings_pass(strict: Site) -> None:
    strict.write("auth/token/roles/app")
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
        response = strict.send(method, path, body)
        assert (response.ok, HEADER in response.headers) == (True, False), path


def test_entry_of_spaces_does_not_clear_a_filter(lenient: Site) -> None:
    lenient.write(SUBSCRIPTION, paths=[" "])
    assert lenient.read(SUBSCRIPTION)["paths"] == [" "]
    assert lenient.send("POST", FILTER, {"mode": "deny", "paths": [" "]}).status_code == 400


def test_slash_is_rejected_at_every_route_that_also_has_one_more_segment(strict: Site) -> None:
    for engine in ("pki", "transit"):
        strict.write(f"sys/mounts/{engine}", type=engine)
    document = strict.send("GET", "sys/internal/specs/openapi").json()
    paths = {re.sub(r"\{[^}]*\}", "x", path.strip("/")): item for path, item in document["paths"].items()}
    broader = [path for path, item in paths.items() if "post" in item and "post" in paths.get(f"{path}/x", ())]
    assert {"pki/sign-verbatim", "pki/issuer/x/sign-verbatim", "sys/namespaces/api-lock/lock"} <= set(broader)
    required = {"level": "info", "input": "YQ==", "backup": "a", "lease_id": "a", "signature": "a"}
    for path in broader:
        assert "remove the slash" in strict.send("POST", f"{path}/", required).text, path


@pytest.mark.parametrize(
    "route", [f"sys/{base}revoke-{kind}" for base in ("", "leases/") for kind in ("prefix", "force")]
)
def test_prefix_with_a_slash_revokes_only_without_the_setting(strict: Site, route: str) -> None:
    token = strict.log_in()
    assert strict.send("PUT", f"{route}/{LOGINS}/").status_code == 400
    assert strict.is_valid(token)
    strict.write(SETTING, enabled=False)
    response = strict.send("PUT", f"{route}/{LOGINS}/")
    assert (response.status_code, HEADER in response.headers) == (204, True)
    assert not strict.is_valid(token)


@pytest.mark.parametrize(
    "line", ["lease revoke -prefix ", "token revoke -mode=path ", "write -f sys/leases/revoke-prefix/"]
)
def test_commands_still_revoke_with_a_slash(strict: Site, line: str) -> None:
    for run in (strict.holdfast, strict.vault):
        token = strict.log_in()
        ended = run(f"{line}{LOGINS}/")
        assert ended.code == 0, ended
        assert not strict.is_valid(token)
        assert run == strict.vault or ended.err.count("slash, ") == 1


@pytest.mark.parametrize(
    "line",
    [
        "write -f auth/token/create/",
        "write -format=json auth/token/access-key policies=",
        "write -wrap-ttl=1m -f auth/token/access-key",
        f"write {FILTER} mode=deny paths=",
        "notification write deploy -path=",
    ],
)
def test_command_warns_on_standard_error_or_fails(lenient: Site, line: str) -> None:
    ended = lenient.holdfast(line)
    assert ended.code == 0
    (warning,) = re.findall("Warning: (.*)", ended.err)
    assert warning not in ended.out
    lenient.write(SETTING, enabled=True)
    ended = lenient.holdfast(line)
    assert (ended.code != 0, "strict_requests" in ended.err) == (True, True)


def test_vault_command_warns_too(lenient: Site) -> None:
    ended = lenient.vault("write -format=json auth/token/access-key policies=")
    assert (ended.code, "inherits all policies" in ended.err, "inherits" in ended.out) == (0, True, False)


@pytest.mark.parametrize("enabled", [False, True])
def test_any_caller_sees_the_setting(prepared: Site, enabled: bool) -> None:
    assert prepared.holdfast(f"operator strict-requests {'enable' if enabled else 'disable'}").code == 0
    health = prepared.send("GET", "sys/health", **{"X-Holdfast-Strict-Requests": "?"})
    assert ("X-Holdfast-Strict-Requests" in health.headers) == enabled
    assert prepared.holdfast("operator strict-requests status -format=json").json == {"enabled": enabled}
    assert prepared.holdfast("status -format=json").json["strict_requests"] == enabled


def test_command_stops_for_its_own_spelling_only_under_the_setting(
    lenient: Site, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    environment = {**lenient.environment, "VAULT_TOKEN": ""}

    def report(on_strict: OnStrict, **invocation: Any) -> None:
        report_doubtful(App(environment, home=tmp_path, **invocation), "it is wide", "name it", on_strict=on_strict)
        assert capsys.readouterr().err.startswith("Warning: it is wide. Name it.\n")

    report(OnStrict.REJECT)
    lenient.write(SETTING, enabled=True)
    report(OnStrict.WARN)
    report(OnStrict.REJECT, vault_name="vault")
    report(OnStrict.REJECT, settings={"output_curl": True})
    with pytest.raises(LocalError, match=r"Name it\. .*Nothing was done"):
        report(OnStrict.CONFIRM)
    with mock.patch.object(app_module, "_can_prompt", return_value=True), mock.patch("sys.stdin") as stdin:
        stdin.readline.side_effect = ["yes\n", "no\n"]
        report(OnStrict.CONFIRM)
        with pytest.raises(Declined):
            report(OnStrict.CONFIRM)
        with pytest.raises(LocalError, match="strict_requests"):
            report(OnStrict.REJECT)
