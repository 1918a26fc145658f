"""The agent's token, secrets, commands and program do not wait for each other, in virtual time."""

import itertools
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
from support.processes.running import eventually
from support.virtual.virtual_agent import Cluster, lease, passwords, settle

from holdfast.client.agent.agent import Agent
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.schedule import State
from holdfast.client.results import LogicalResponse
from holdfast.proto.errors import (
    ENGINE_FAILURE,
    FailedPrecondition,
    HoldfastError,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)

AUTO_AUTH = {"method": {"type": "token_file", "config": {"token_file_path": "unused"}}}
RENEW_SELF = "auth/token/renew-self"
RENEW = "sys/leases/renew"
MISSING_KEY = NotFound("no mount serves its transit key", details={"kind": "decrypt_failed", "missing": "route"})


def token(ttl_s: int, name: str = "t", *, renewable: bool = True) -> LogicalResponse:
    return LogicalResponse(None, auth={"client_token": name, "lease_duration": ttl_s, "renewable": renewable})


def static(password: str) -> LogicalResponse:
    return LogicalResponse({"password": password})


def numbered_leases() -> Callable[[], LogicalResponse]:
    """Return a source of leases that are replaced every 90 seconds."""
    numbers = itertools.count()
    return lambda: replace(lease(100, password=str(next(numbers))), renewable=False)


@pytest.fixture
def release() -> Iterator[threading.Event]:
    event = threading.Event()
    yield event
    event.set()


def test_failing_secret_delays_no_renewal(tmp_path: Path) -> None:
    answers = {"db/down": Unavailable("down"), "db/up": lease(3), RENEW: lease(3), RENEW_SELF: token(6)}
    cluster = Cluster(login=token(6), **answers)
    agent = cluster.agent(passwords(tmp_path / "a", "down"), passwords(tmp_path / "b", "up"), auto_auth=AUTO_AUTH)
    cluster.run(agent, 101)
    assert [cluster.count(path) for path in ("login", "db/up", RENEW, RENEW_SELF)] == [1, 1, 50, 25]
    assert cluster.count("db/down") <= 8
    assert agent._health.templates == [State.FAILED, State.CURRENT]


def test_token_does_not_share_the_backoff_of_a_template(tmp_path: Path) -> None:
    cluster = Cluster(login=token(300), **{RENEW_SELF: Unavailable("no leader")})
    agent = cluster.agent(passwords(tmp_path / "a", "missing"), auto_auth=AUTO_AUTH)
    cluster.run(agent, 200)
    assert agent._health.login is State.STALE
    cluster.answers[RENEW_SELF] = token(300)
    cluster.run(agent, 201)
    assert agent._health.login is State.CURRENT


def test_hanging_token_renewal_delays_no_lease(tmp_path: Path, release: threading.Event) -> None:
    cluster = Cluster(login=token(90), **{RENEW_SELF: release.wait, "db/up": lease(3), RENEW: lease(3)})
    agent = cluster.agent(passwords(tmp_path / "a", "up"), auto_auth=AUTO_AUTH)
    settle(agent)
    cluster.run(agent, 81, "token")
    assert (cluster.count(RENEW), agent._health.login) == (40, State.STALE)


def test_token_that_expired_during_outage_is_replaced(tmp_path: Path) -> None:
    cluster = Cluster(login=token(60, "old"), **{RENEW_SELF: Unavailable("away"), "db/a": numbered_leases()})
    agent = cluster.agent(passwords(tmp_path / "a", "a"), auto_auth=AUTO_AUTH)
    cluster.run(agent, 200)
    assert (agent._health.login, (tmp_path / "a").read_text()) == (State.FAILED, "0")
    cluster.answers |= {RENEW_SELF: Unauthenticated("gone"), "login": token(600, "new")}
    cluster.run(agent, 260)
    assert (cluster.client.token, agent._health.is_current, (tmp_path / "a").read_text()) == ("new", True, "1")


def test_token_whose_renewal_is_refused_is_replaced_before_it_expires(tmp_path: Path) -> None:
    cluster = Cluster(login=token(300, "old"), **{RENEW_SELF: FailedPrecondition("the policies have changed")})
    agent = cluster.agent(passwords(tmp_path / "a"), auto_auth=AUTO_AUTH)
    settle(agent)
    cluster.answers["login"] = token(300, "new")
    cluster.run(agent, 210)
    assert cluster.client.token == "new"


def test_refused_renewal_is_repeated_while_the_login_fails(tmp_path: Path) -> None:
    cluster = Cluster(login=token(300), **{RENEW_SELF: FailedPrecondition("the directory rejects the bind")})
    agent = cluster.agent(passwords(tmp_path / "a"), auto_auth=AUTO_AUTH)
    settle(agent)
    cluster.answers["login"] = FailedPrecondition("the directory rejects the bind")
    cluster.run(agent, 210)
    cluster.answers[RENEW_SELF] = token(300)
    cluster.run(agent, 299)
    assert agent._health.login is State.CURRENT


@pytest.mark.parametrize(("expire_time", "expected"), [("2030-01-01T00:00:00Z", "new"), (None, "old")])
def test_token_file_is_read_again_after_its_last_second(tmp_path: Path, expire_time: str | None, expected: str) -> None:
    file = tmp_path / "token"
    file.write_text("old")
    cluster = Cluster(**{"auth/token/lookup-self": LogicalResponse({"ttl": 0, "expire_time": expire_time})})
    method = {"type": "token_file", "config": {"token_file_path": str(file)}}
    agent = cluster.agent(passwords(tmp_path / "a"), auto_auth={"method": method})
    del agent._login.log_in  # the scripted login
    with mock.patch("holdfast.client.renewal.login.Client", return_value=nullcontext(cluster.client)):
        settle(agent)
        file.write_text("new")
        cluster.run(agent, 2)
    assert cluster.client.token == expected


def test_token_is_renewed_with_the_certificate_of_its_login(tmp_path: Path) -> None:
    method = {"type": "cert", "config": {"client_cert": "web.crt", "client_key": "web.key"}}
    cluster = Cluster(login=token(300), **{RENEW_SELF: token(300)})
    agent = cluster.agent(passwords(tmp_path / "a"), auto_auth={"method": method})
    with mock.patch("holdfast.client.renewal.login.Client", return_value=nullcontext(cluster.client)) as connect:
        cluster.run(agent, 210)
    [config] = connect.call_args.args
    assert (config.client_cert_file, config.token, cluster.count(RENEW_SELF)) == (Path("web.crt"), "t", 1)


@pytest.mark.parametrize("is_valid", [True, False])
def test_rejections_cause_no_flood_of_logins(tmp_path: Path, *, is_valid: bool) -> None:
    lookup = LogicalResponse({"ttl": 900}) if is_valid else Unauthenticated("used up")
    cluster = Cluster(login=token(900, renewable=False), **{"auth/token/lookup-self": lookup})
    agent = cluster.agent(passwords(tmp_path / "a"), auto_auth=AUTO_AUTH)
    for now_s in range(100):
        cluster.run(agent, now_s)
        agent._on_token_invalid()
    assert cluster.count("login") in ([1] if is_valid else range(5, 12))


@pytest.mark.parametrize(
    ("error", "is_used"),
    [
        (Unavailable("down"), True),
        (NotFound("deleted"), False),
        (PermissionDenied("denied"), False),
        (NamespaceLocked("locked"), False),
        (FailedPrecondition("its key is disabled"), False),
        (MISSING_KEY, False),
    ],
)
def test_last_good_value_is_used_until_its_limit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, error: HoldfastError, *, is_used: bool
) -> None:
    cluster = Cluster(**{"db/static": static("s"), "db/login": numbered_leases()})
    limits = {"static_secret_render_interval": "10s", "stale_secret_limit": "150s"}
    template = passwords(tmp_path / "a", "static", "login")
    agent = cluster.agent(template, template_config=limits)
    settle(agent)
    cluster.answers["db/static"] = error
    cluster.run(agent, 20)
    cluster.answers["db/static"] = Unavailable("a later outage")
    cluster.run(agent, 100)
    assert agent._health.templates == [State.STALE if is_used else State.FAILED]
    assert ("last good value, for at most 150 s" in caplog.text) is is_used
    cluster.run(agent, 200)
    assert ((tmp_path / "a").read_text(), agent._health.templates) == ("s1" if is_used else "s0", [State.FAILED])
    cluster.answers["db/static"] = static("s")
    cluster.run(agent, 260)
    assert ((tmp_path / "a").read_text(), agent._health.is_current) == ("s2", True)


@pytest.mark.parametrize(
    ("error", "watched"),
    [(NotFound("deleted"), {"a", "b"}), (PermissionDenied("denied"), {"b"}), (MISSING_KEY, {"b"})],
)
def test_watch_omits_a_secret_that_would_end_it(tmp_path: Path, error: HoldfastError, watched: set[str]) -> None:
    cluster = Cluster()
    for name in "ab":
        mount = {"path": "db/", "type": "kv", "options": {"version": "2"}}
        cluster.answers[f"sys/internal/ui/mounts/db/{name}"] = LogicalResponse(mount)
        cluster.answers[f"db/data/{name}"] = LogicalResponse({"data": {}, "password": name})
    agent = cluster.agent(passwords(tmp_path / "a", "a"), passwords(tmp_path / "b", "b"))
    with mock.patch.object(agent._secrets._watches, "watch") as watch:
        settle(agent)
        cluster.answers["db/data/a"] = error
        cluster.run(agent, 310)
    watch.assert_called_with({("db", name) for name in watched})


def test_expired_lease_is_not_rendered_again(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/failing": lease(120), "db/login": numbered_leases(), RENEW: Unavailable("down")})
    agent = cluster.agent(passwords(tmp_path / "a", "failing", "login"))
    settle(agent)
    cluster.answers["db/failing"] = Unavailable("down")
    cluster.run(agent, 400)
    assert (tmp_path / "a").read_text() == "x1"


def test_agent_exits_after_the_retries_of_one_secret(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/up": lease(3), RENEW: lease(3)})
    templates = [passwords(tmp_path / name, name) for name in ("none", "up")]
    settings = {"template_config": {"exit_on_retry_failure": True}, "vault": {"retry": {"num_retries": 4}}}
    with pytest.raises(LocalError, match="/none: line 1: secret: none"):
        cluster.run(cluster.agent(*templates, **settings), 100)
    assert (cluster.count("db/none"), (tmp_path / "up").read_text()) == (5, "x")


def test_each_failure_is_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    cluster = Cluster()
    agent = cluster.agent(passwords(tmp_path / "a", "none"), template_config={"static_secret_render_interval": "1s"})
    cluster.run(agent, 60)
    assert caplog.text.count("failed, will retry") == cluster.count("db/none")


def test_slow_request_is_neither_a_failure_nor_a_success(tmp_path: Path, release: threading.Event) -> None:
    cluster = Cluster(**{"db/slow": lambda: release.wait() and lease(90), "db/fast": lease(90)})
    templates = [passwords(tmp_path / name, name, command=f"echo >> {tmp_path}/runs") for name in ("slow", "fast")]
    agent = cluster.agent(*templates, exit_after_auth=True)
    cluster.run(agent, 20, "db/slow")
    agent._report_status()
    assert (agent._reported_status, os.listdir(tmp_path)) == ("", ["fast"])
    release.set()
    assert settle(agent) == 0
    assert (cluster.count("db/slow"), (tmp_path / "runs").read_text()) == (1, "\n")


@pytest.mark.parametrize("names", [("slow", "fast"), ("fast", "slow")])
def test_file_that_two_templates_write_stays_whole(tmp_path: Path, names: tuple[str, str]) -> None:
    bundle = tmp_path / "bundle"
    templates = [
        {
            "contents": f'{{{{ (secret "db/{name}").Data.password | writeToFile "{bundle}" "" "" "0600" "{flag}" }}}}',
            "destination": f"{tmp_path}/{name}",
        }
        for name, flag in zip(names, ("", "append"), strict=True)
    ]
    cluster = Cluster(**{"db/slow": lease(30), "db/fast": lease(9000)})
    agent = cluster.agent(*templates)
    settle(agent)
    cluster.answers["db/slow"] = Unavailable("down")
    cluster.run(agent, 100)
    assert bundle.read_text() == "xx"
    cluster.answers["db/slow"] = static("y")
    cluster.run(agent, 200)
    assert sorted(bundle.read_text()) == ["x", "y"]


def test_slow_command_delays_no_renewal_and_never_overlaps_itself(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/login": numbered_leases(), "db/up": lease(30), RENEW: lease(30)})
    command = f"cd {tmp_path}; echo start >> runs; until [ -e gate ]; do sleep 0.05; done; cat a >> runs"
    agent = cluster.agent(passwords(tmp_path / "a", "login", "up", command=command, command_timeout="5m"))
    try:
        cluster.run(agent, 201, "commands")
    finally:
        (tmp_path / "gate").touch()
    agent._commands.finish()
    assert (cluster.count(RENEW), (tmp_path / "runs").read_text()) == (10, "start\n2x" * 2)


def test_password_that_is_rotated_early_arrives_but_its_countdown_causes_no_reload(tmp_path: Path) -> None:
    role = {"password": "old", "rotation_period": 86400}
    cluster = Cluster(**{"db/app": lambda: LogicalResponse({**role, "ttl": 86400 - int(cluster.now)})})
    template = {
        "contents": '{{ with secret "db/app" }}{{ .Data.password }}:{{ .Data.ttl }} {{ end }}',
        "destination": str(tmp_path / "a"),
        "command": f"cat {tmp_path}/a >> {tmp_path}/runs",
    }
    agent = cluster.agent(template)
    cluster.run(agent, 1000)
    role["password"] = "new"
    cluster.run(agent, 2000)
    assert (tmp_path / "runs").read_text().split() == ["old:86400", "new:85200"]


def agent_with_static_role(destination: Path, rotation_s: int) -> tuple[Cluster, Agent]:
    """Return an agent that has read a static role, and that exits after two retries."""
    cluster = Cluster(**{"db/app": LogicalResponse({"password": "old", "rotation_period": 9000, "ttl": rotation_s})})
    settings = {
        "template_config": {"exit_on_retry_failure": True, "stale_secret_limit": "10m"},
        "vault": {"retry": {"num_retries": 2}},
    }
    agent = cluster.agent(passwords(destination, "app"), **settings)
    settle(agent)
    return cluster, agent


def failing(kind: type[HoldfastError]) -> Callable[[], LogicalResponse]:
    """Return a source that raises a new error for each request, as a real one does."""

    def respond() -> LogicalResponse:
        raise kind("not now")

    return respond


@pytest.mark.parametrize("kind", [Unavailable, FailedPrecondition])
def test_failed_refresh_of_a_static_role_counts_only_after_its_rotation(
    tmp_path: Path, kind: type[HoldfastError]
) -> None:
    cluster, agent = agent_with_static_role(tmp_path / "a", 1500)
    cluster.answers["db/app"] = failing(kind)
    cluster.run(agent, 1499)
    assert (agent._health.templates, (tmp_path / "a").read_text()) == ([State.STALE], "old")
    with pytest.raises(LocalError, match="not now"):
        cluster.run(agent, 1800)


def test_denied_refresh_of_a_static_role_counts_at_once(tmp_path: Path) -> None:
    cluster, agent = agent_with_static_role(tmp_path / "a", 9000)
    cluster.answers["db/app"] = PermissionDenied("denied")
    cluster.run(agent, 300.5)
    assert agent._health.templates == [State.FAILED]
    cluster.answers["db/app"] = failing(Unavailable)
    with pytest.raises(LocalError):
        cluster.run(agent, 600)


def test_secrets_that_change_together_cause_one_reload_in_order(tmp_path: Path) -> None:
    cluster = Cluster(**{f"db/{name}": numbered_leases() for name in "abc"})
    templates = [
        passwords(tmp_path / name, name, command=f"printf {service} >> {tmp_path}/runs")
        for name, service in zip("abc", "112", strict=True)
    ]
    cluster.run(cluster.agent(*templates), 100)
    assert (tmp_path / "runs").read_text() == "1212"


def test_slow_restart_delays_no_renewal_and_ends_during_an_outage(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/login": numbered_leases(), "db/up": lease(30), RENEW: lease(30)})
    script = f"cd {tmp_path}; trap '' TERM; echo $A >> runs; until [ -e gate ]; do sleep 0.05; done"
    variables = {"A": {"contents": passwords(tmp_path, "login", "up")["contents"]}}
    agent = cluster.agent(env_template=variables, exec={"command": ["/bin/sh", "-c", script]})
    try:
        settle(agent)
        eventually((tmp_path / "runs").exists, "the program starts")
        cluster.run(agent, 100)
        cluster.answers["db/login"] = Unavailable("down")
        cluster.run(agent, 201)
    finally:
        (tmp_path / "gate").touch()
    eventually(lambda: agent._run_once() == 0, "the second program exits")
    assert (cluster.count(RENEW), (tmp_path / "runs").read_text()) == (10, "0x\n1x\n")


@pytest.mark.parametrize(("vault_timing", "texts"), [(True, ["a 1000", "b 1135"]), (False, ["a 1120", "a 1120"])])
def test_vault_timing_follows_ttl_and_ignores_the_clock(
    tmp_path: Path, texts: list[str], *, vault_timing: bool
) -> None:
    cluster = Cluster()
    template = passwords(tmp_path / "a", "static")
    template["contents"] += ' {{ timestamp "unix" }}'
    agent = cluster.agent(template, template_config={"vault_timing": vault_timing})
    for password, until_s, text in zip("ab", (130, 140), texts, strict=True):
        cluster.answers["db/static"] = replace(static(password), lease_duration_s=10)
        cluster.run(agent, until_s)
        assert (tmp_path / "a").read_text() == text


def test_removed_destination_is_written_again(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/static": static("s")})
    agent = cluster.agent(passwords(tmp_path / "a", "static"))
    settle(agent)
    (tmp_path / "a").unlink()
    cluster.run(agent, 60)
    assert (tmp_path / "a").read_text() == "s"


@pytest.mark.parametrize(
    ("details", "text"),
    [
        ({ENGINE_FAILURE: "UNAVAILABLE"}, "x1"),
        ({ENGINE_FAILURE: "INVALID_ARGUMENT"}, "x1"),
        ({}, "x0"),
    ],
)
def test_lease_outlives_a_failure_of_its_engine(tmp_path: Path, details: dict[str, str], text: str) -> None:
    failure = FailedPrecondition("not renewed", details=details)
    cluster = Cluster(**{"db/failing": lease(120), "db/login": numbered_leases(), RENEW: failure})
    agent = cluster.agent(passwords(tmp_path / "a", "failing", "login"))
    settle(agent)
    cluster.answers["db/failing"] = Unavailable("down")
    cluster.run(agent, 400)
    assert (tmp_path / "a").read_text() == text


def test_exit_after_auth_sends_no_request_once_the_files_are_written(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/static": static("s")})
    agent = cluster.agent(passwords(tmp_path / "a", "static", command=f"touch {tmp_path}/ran"), exit_after_auth=True)
    assert settle(agent, "commands") == 0
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize(("environment", "code"), [({}, 1), ({"KUBERNETES_SERVICE_HOST": "api.invalid"}, 0)])
def test_exit_after_auth_reports_a_failed_command_except_in_a_pod(
    tmp_path: Path, environment: dict[str, str], code: int
) -> None:
    commands = {"a": "exit 3", "b": f"touch {tmp_path}/ran"}
    templates = [passwords(tmp_path / name, "static", command=command) for name, command in commands.items()]
    agent = Cluster(**{"db/static": static("s")}).agent(*templates, exit_after_auth=True)
    agent._environment = environment
    assert settle(agent, "commands") == code
    assert sorted(os.listdir(tmp_path)) == ["a", "b", "ran"]


@pytest.mark.parametrize("step", ["file", "sink", "wrapping", "certificate"])
def test_stalled_step_delays_no_renewal_and_is_reported(tmp_path: Path, step: str) -> None:
    answers = {"db/up": lease(90), RENEW: lease(90), RENEW_SELF: token(90), "sys/wrapping/wrap": static("")}
    cluster = Cluster(login=token(90), **answers)
    sink = {"type": "file", "wrap_ttl": "1m", "config": {"path": f"{tmp_path}/token"}}
    template = passwords(tmp_path / "a", "up", wait={"min": "1s", "max": "2s"})
    agent = cluster.agent(template, auto_auth=AUTO_AUTH | {"sink": sink})

    def stall(*_arguments: object, **_options: object) -> object:
        cluster.now = 61
        eventually(lambda: cluster.count(RENEW) and cluster.count(RENEW_SELF), "the token and the lease are renewed")
        eventually(lambda: agent._health.templates == [State.STALE], "the stall is reported")
        return {"wrapping": static(""), "certificate": agent._client_config}.get(step, False)

    stalled = {
        "file": mock.patch("os.fsync", stall),
        "sink": mock.patch("os.fsync", stall),
        "wrapping": mock.patch.dict(cluster.answers, {"sys/wrapping/wrap": stall}),
        "certificate": mock.patch("holdfast.client.agent.agent.trust_presented_certificate", stall),
    }
    with mock.patch("holdfast.client.agent.agent.Client", return_value=nullcontext(cluster.client)):
        settle(agent)
        (tmp_path / ("a" if step == "file" else "token")).unlink()
        agent._pending_sinks = list(agent._settings.sinks)
        agent._needs_certificate = step == "certificate"
        agent._outputs.check_all()
        with stalled[step]:
            settle(agent)
    assert (cluster.now, agent._health.is_current) == (61, True)
