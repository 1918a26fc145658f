"""The agent renews leases across outages, and a failing template does not block the others."""

import json
import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.client.agent import fetcher
from holdfast.client.agent.agent import Agent
from holdfast.client.agent.secrets import RETRY_S, Secrets
from holdfast.client.agent.settings import read
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.results import LogicalResponse
from holdfast.proto.errors import HoldfastError, NotFound, OutcomeUnknown, Overloaded, PermissionDenied, Unavailable


class Cluster:
    """Returns responses by path and records the requests."""

    def __init__(self, **answers: Any) -> None:
        self.answers: dict[str, Any] = {"sys/internal/ui/mounts/db": PermissionDenied("no"), **answers}
        self.asked: list[str] = []
        self.now = 0.0

    def ask(self, path: str, data: Any = None, **_options: bool) -> LogicalResponse:
        self.asked.append(path)
        answer = self.answers.get(path, NotFound("none"))
        if isinstance(answer, Callable):
            answer = answer()
        if isinstance(answer, HoldfastError):
            raise answer
        return answer

    def secrets(self) -> Secrets:
        client = mock.Mock()
        client.logical.read = client.logical.write = self.ask
        return Secrets(
            client,
            clock=lambda: self.now,
            wall_clock=lambda: 1000 + self.now,
            news=lambda: None,
            interval_s=300,
            renew_at=0.9,
        )

    def count(self, path: str) -> int:
        return self.asked.count(path)


def lease(ttl_s: int, **data: Any) -> LogicalResponse:
    return LogicalResponse(data or {"password": "x"}, lease_id="l", lease_duration_s=ttl_s, renewable=True)


def turn(secrets: Secrets, path: str = "db/creds") -> Any:
    secrets.begin()
    found = secrets.secret(path)["Data"]
    secrets.end(all_filled=True)
    return found


def test_lease_is_renewed_until_near_max_ttl() -> None:
    cluster = Cluster(**{"db/creds": lease(90), "sys/leases/renew": lease(90)})
    secrets = cluster.secrets()
    turn(secrets)
    assert secrets.due_s == 60
    for cluster.now in (30, 61, 122):
        turn(secrets)
    assert (cluster.count("db/creds"), cluster.count("sys/leases/renew")) == (1, 2)
    cluster.answers["sys/leases/renew"] = lease(20)
    cluster.now = 190
    turn(secrets)
    assert cluster.count("db/creds") == 2


def test_lease_at_max_ttl_is_reported_once_without_refetch() -> None:
    cluster = Cluster(**{"db/creds/web": lease(90), "sys/leases/renew": lease(90), "kv/a": LogicalResponse({"b": "c"})})
    secrets = cluster.secrets()
    assert secrets.fields("kv", "a", versioned=False) == {"b": "c"}
    assert not secrets.leased
    assert secrets.fields("db", "creds/web", versioned=False) == {"password": "x"}
    assert secrets.leased
    cluster.now = 61
    assert secrets.renew() == []
    assert secrets.due_s == 121
    cluster.answers["sys/leases/renew"] = lease(20)
    cluster.now = 122
    assert [secrets.renew(), secrets.renew()] == [["db/creds/web"], []]
    assert (secrets.leased, cluster.count("db/creds/web"), cluster.count("kv/a")) == (False, 1, 1)


@pytest.mark.parametrize("problem", [Unavailable("down"), OutcomeUnknown("was it done?")])
def test_lease_survives_short_outage(problem: HoldfastError) -> None:
    cluster = Cluster(**{"db/creds": lease(90), "sys/leases/renew": problem, "sys/internal/ui/mounts": problem})
    secrets = cluster.secrets()
    turn(secrets)
    cluster.now = 61
    turn(secrets)
    assert cluster.count("db/creds") == 1
    assert secrets.due_s == 61 + RETRY_S
    cluster.now = 89
    with pytest.raises(Unavailable):
        turn(secrets)
    turn(secrets)
    assert cluster.count("db/creds") == 2


def test_lease_outlives_a_quota_that_rejects_its_renewal() -> None:
    cluster = Cluster(**{"db/creds": lease(90), "sys/leases/renew": Overloaded("quota")})
    secrets = cluster.secrets()
    turn(secrets)
    cluster.now = 61
    assert secrets.renew() == []
    assert secrets.leased


@pytest.mark.parametrize(
    ("data", "due_s"),
    [
        ({"a": 1}, 300),
        ({"certificate": "c", "expiration": 1100}, 90),
        ({"password": "x", "rotation_period": 60, "ttl": 20}, 21),
    ],
)
def test_static_secret_is_refreshed_at_its_interval(data: dict[str, Any], due_s: float) -> None:
    secrets = Cluster(**{"db/creds": LogicalResponse(data)}).secrets()
    turn(secrets)
    assert secrets.due_s == due_s


def test_failing_template_does_not_block_others(tmp_path: Path) -> None:
    def template(path: str, name: str) -> str:
        text = f'{{{{ with secret \\"{path}\\" }}}}{{{{ .Data.password }}}}{{{{ end }}}}'
        return f'template {{ contents = "{text}" destination = "{tmp_path}/{name}" }}\n'

    agent = Agent(read(template("db/none", "a") + template("db/creds", "b")), ClientConfig(token="t"), {})
    cluster = Cluster(**{"db/creds": lease(90, password="first")})
    agent._secrets._client = mock.Mock()
    agent._secrets._client.logical.read = cluster.ask
    for _ in range(2):
        with pytest.raises(LocalError, match="/a: line 1: secret: none"):
            agent._render_all()
    assert (tmp_path / "b").read_text() == "first"
    assert not (tmp_path / "a").exists()
    assert cluster.count("db/creds") == 1  # its secrets are retained meanwhile


def test_failed_file_write_is_retried(tmp_path: Path) -> None:
    """A sink, and the command that goes with a file beside one that cannot be written."""
    text = f"""
auto_auth {{
  method {{ type = "token_file" config = {{ token_file_path = "{tmp_path}/given" }} }}
  sink {{ type = "file" config = {{ path = "{tmp_path}/late/token" }} }}
}}
template {{ contents = "a" destination = "{tmp_path}/blocked" }}
template {{ contents = "b" destination = "{tmp_path}/b" command = "echo >> {tmp_path}/told" }}
"""
    agent = Agent(read(text), ClientConfig(), {})
    agent._client.token = "hfs.t"
    agent._token_due_s = float("inf")
    agent._pending_sinks = list(agent._settings.sinks)
    (tmp_path / "blocked").mkdir()
    for _ in range(2):
        assert agent._run_once() is None
        assert agent._failures
    assert ((tmp_path / "b").read_text(), (tmp_path / "told").read_text()) == ("b", "\n")
    (tmp_path / "blocked").rmdir()
    (tmp_path / "late").mkdir()
    assert agent._run_once() is None
    assert not agent._failures
    assert ((tmp_path / "blocked").read_text(), (tmp_path / "late" / "token").read_text()) == ("a", "hfs.t")


def offline_agent(*templates: dict[str, Any], **settings: Any) -> Agent:
    agent = Agent(read(json.dumps({"template": templates, **settings})), ClientConfig(token="t"), {})
    agent._token_due_s = float("inf")
    return agent


def agent_of(cluster: Cluster, folder: Path, *names: str, **settings: Any) -> Agent:
    """Return an agent on the cluster's clock, with a file for the password at each path `db/NAME`."""
    templates = [
        {"contents": f'{{{{ (secret "db/{name}").Data.password }}}}', "destination": f"{folder}/{name}"}
        for name in names
    ]
    agent = Agent(
        read(json.dumps({"template": templates, **settings})), ClientConfig(token="t"), {}, clock=lambda: cluster.now
    )
    agent._token_due_s = float("inf")
    agent._secrets._client = mock.Mock()
    agent._secrets._client.logical.read = agent._secrets._client.logical.write = cluster.ask
    return agent


def test_backoff_of_one_template_delays_no_renewal_and_renewals_use_up_no_retry(tmp_path: Path) -> None:
    cluster = Cluster(**{"db/down": Unavailable("down"), "db/up": lease(3), "sys/leases/renew": lease(3)})
    agent = agent_of(cluster, tmp_path, "down", "up")
    while cluster.now <= 100:
        agent._run_once()
        cluster.now = agent._next_s()
    assert (cluster.count("db/up"), cluster.count("sys/leases/renew")) == (1, 50)
    assert agent._failures <= 8
    agent._token_due_s = agent._began_s + 1e-9
    assert agent._next_s() == agent._token_due_s


def test_slow_request_is_sent_once_and_is_neither_a_failure_nor_a_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetcher, "WAIT_S", 0)
    release = threading.Event()
    cluster = Cluster(**{"db/slow": lambda: release.wait(60) and lease(90), "db/fast": lease(90)})
    agent = agent_of(cluster, tmp_path, "slow", "fast", exit_after_auth=True)
    while agent._run_once() is None and not (tmp_path / "fast").exists():
        agent._wakeup.wait()
    agent._report_status()
    assert (agent._reported_status, agent._failures, (tmp_path / "slow").exists()) == ("", 0, False)
    release.set()
    while agent._run_once() is None:
        agent._wakeup.wait()
    assert ((tmp_path / "slow").read_text(), cluster.count("db/slow")) == ("x", 1)


def test_slow_cluster_renders_a_template_whose_secrets_take_longer_than_their_interval(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetcher, "WAIT_S", 0.01)
    probes = threading.Semaphore(0)
    finished = threading.Event()

    def respond_before_probe(path: str, _data: Any = None) -> LogicalResponse:
        if path == "sys/internal/ui/mounts":
            probes.release()
            finished.wait(60)
        else:
            probes.acquire(timeout=60)
            cluster.now += 1000
        return LogicalResponse({"password": "x"})

    cluster = Cluster()
    contents = '{{ (secret "db/a").Data.password }}{{ (secret "db/b").Data.password }}'
    template = {"contents": contents, "destination": f"{tmp_path}/both"}
    agent = agent_of(cluster, tmp_path, template=[template], exit_after_auth=True)
    agent._secrets._client.logical.read = respond_before_probe
    code = agent._run_once()
    finished.set()
    assert code == 0
    assert (tmp_path / "both").read_text() == "xx"


@pytest.mark.parametrize("names", [("slow", "fast"), ("fast", "slow")])
def test_file_that_two_templates_write_stays_whole_while_one_is_pending(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names: tuple[str, str]
) -> None:
    monkeypatch.setattr(fetcher, "WAIT_S", 60)
    bundle = tmp_path / "bundle"
    templates = [
        {
            "contents": f'{{{{ (secret "db/{name}").Data.password | writeToFile "{bundle}" "" "" "0600" "{flag}" }}}}',
            "destination": f"{tmp_path}/{name}",
        }
        for name, flag in zip(names, ("", "append"), strict=True)
    ]
    cluster = Cluster(**{"db/slow": LogicalResponse({"password": "x"}), "db/fast": lease(9000)})
    agent = agent_of(cluster, tmp_path, template=templates)
    agent._run_once()
    monkeypatch.setattr(fetcher, "WAIT_S", 0)
    release = threading.Event()
    cluster.answers["db/slow"] = lambda: release.wait(60) and lease(90, password="y")
    cluster.now = 1000
    agent._run_once()
    release.set()
    assert bundle.read_text() == "xx"
    while agent._is_pending:
        agent._wakeup.wait()
        agent._run_once()
    assert sorted(bundle.read_text()) == ["x", "y"]


def test_pending_lease_of_a_replaced_token_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetcher, "WAIT_S", 0)
    release = threading.Event()
    cluster = Cluster(**{"db/creds": lambda: release.wait(60) and lease(90, password="old")})
    secrets = cluster.secrets()
    secrets.stop_blocking()
    with pytest.raises(fetcher.Pending):
        secrets.fields("db", "creds", versioned=False)
    monkeypatch.setattr(fetcher, "WAIT_S", 60)
    secrets.clear_leases()
    cluster.answers["db/creds"] = lease(90, password="new")
    release.set()
    secrets.begin()
    assert secrets.fields("db", "creds", versioned=False) == {"password": "new"}


@pytest.mark.parametrize("has_started", [False, True])
def test_failing_template_withholds_no_change_from_a_running_program(tmp_path: Path, *, has_started: bool) -> None:
    agent = agent_of(Cluster(**{"db/down": Unavailable("down"), "db/up": lease(90)}), tmp_path, "down", "up")
    agent._child = child = mock.Mock(exit_code=None, has_started=has_started)
    child.have.return_value = ""
    agent._run_once()
    assert child.have.called == child.files_changed.called == has_started


def test_rendering_again_neither_appends_again_nor_runs_the_command(tmp_path: Path) -> None:
    def write(name: str, flags: str) -> str:
        return f'{{{{ file "{tmp_path}/input" | writeToFile "{tmp_path}/{name}" "" "" "0600" "{flags}" }}}}'

    agent = offline_agent(
        {
            "contents": write("bundle", "") + write("bundle", "append") + write("log", "append"),
            "destination": f"{tmp_path}/out",
            "command": f"echo >> {tmp_path}/runs",
        }
    )
    for value in "aabb":
        (tmp_path / "input").write_text(value)
        agent._render_all()
    assert [(tmp_path / name).read_text() for name in ("bundle", "log", "runs")] == ["bb", "ab", "\n\n"]


@pytest.mark.parametrize(
    ("action", "restriction", "words"),
    [
        ('file "HOME/missing"', {}, "cannot read"),
        ('file "HOME/inside/link"', {"sandbox_path": "HOME/inside"}, "outside of sandbox_path"),
        ('sprig_upper "a"', {"function_denylist": ["sprig_*"]}, "disabled by function_denylist"),
        ('writeToFile "HOME/key" "" "" "rw" "a"', {}, "must be a mode"),
    ],
)
def test_a_failing_template_writes_no_file(
    tmp_path: Path, action: str, restriction: dict[str, Any], words: str
) -> None:
    (tmp_path / "inside").mkdir()
    (tmp_path / "inside/link").symlink_to(__file__)
    contents = f'{{{{ writeToFile "HOME/key" "" "" "0600" "a" }}}}{{{{ {action} }}}}'
    template = json.dumps({"contents": contents, "destination": "HOME/out", **restriction})
    with pytest.raises(LocalError, match=words):
        offline_agent(json.loads(template.replace("HOME", str(tmp_path))))._render_all()
    assert [path.name for path in tmp_path.iterdir()] == ["inside"]


def test_a_stored_certificate_is_replaced_when_it_nears_expiry(tmp_path: Path) -> None:
    key, name = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=a")
    validity = (datetime.fromtimestamp(seconds, UTC) for seconds in (1000, 2000))
    stored = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity).sign(key, None)
    (tmp_path / "a.pem").write_bytes(stored.public_bytes(Encoding.PEM))
    cluster = Cluster(**{"pki/issue/web": LogicalResponse({"certificate": "new"})})

    def certificate(secrets: Secrets) -> str:
        secrets.begin()
        return str(secrets.certificate("pki/issue/web", "common_name=a", destination=f"{tmp_path}/a.pem")["Cert"])

    running = cluster.secrets()
    assert certificate(running) == (tmp_path / "a.pem").read_text()
    assert running.due_s == 900
    cluster.now = 901
    assert [certificate(running), certificate(cluster.secrets())] == ["new", "new"]


def test_a_created_token_is_cached_for_its_ttl_and_dropped_with_the_agents_token() -> None:
    cluster = Cluster(
        **{"auth/token/create": LogicalResponse(None, auth={"client_token": "t", "lease_duration": 1000})}
    )
    secrets = cluster.secrets()
    assert secrets.secret("auth/token/create", "")["Auth"]["ClientToken"] == "t"
    assert secrets.due_s == 900
    secrets.clear_leases()
    secrets.secret("auth/token/create", "")
    assert cluster.count("auth/token/create") == 2


def test_tls_skip_verify_follows_a_node_that_starts_late_and_changes_its_certificate(tmp_path: Path) -> None:
    template = {"contents": f'{{{{ file "{tmp_path}/input" }}}}', "destination": f"{tmp_path}/out"}
    agent = offline_agent(template, vault={"tls_skip_verify": True})
    presented = [Unavailable("down"), *(replace(agent._config, tls_server_name=name) for name in ("old", "new"))]
    with mock.patch("holdfast.client.agent.agent.trust_presented_certificate", side_effect=presented):
        agent._run_once()
        agent._run_once()  # fails too: the input is missing
        (tmp_path / "input").touch()
        agent._run_once()
        agent._run_once()  # asks for no certificate: nothing has failed
    assert (agent._failures, agent._client.token, agent._secrets._client) == (0, "t", agent._client)
    assert agent._client._state.config.tls_server_name == "new"
