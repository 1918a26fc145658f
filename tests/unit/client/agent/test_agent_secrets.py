"""The agent renews leases across outages, and a failing template does not block the others."""

import json
import threading
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from support.virtual.virtual_agent import Cluster, lease, passwords, settle

from holdfast.client.agent.secrets import RETRY_S, Secrets
from holdfast.client.config import ClientConfig
from holdfast.client.results import LogicalResponse
from holdfast.proto.errors import HoldfastError, OutcomeUnknown, Overloaded, Unavailable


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
    cluster = Cluster(**{"db/creds": lease(90), "sys/leases/renew": problem})
    secrets = cluster.secrets()
    turn(secrets)
    cluster.now = 61
    turn(secrets)
    assert cluster.count("db/creds") == 1
    assert secrets.due_s == 61 + RETRY_S
    cluster.now = 89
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
        ({"password": "x", "rotation_schedule": "0 0 1 * *", "ttl": 86400}, 300),
    ],
)
def test_static_secret_is_refreshed_at_its_interval(data: dict[str, Any], due_s: float) -> None:
    secrets = Cluster(**{"db/creds": LogicalResponse(data)}).secrets()
    turn(secrets)
    assert secrets.due_s == due_s


def test_failed_file_write_is_retried(tmp_path: Path) -> None:
    """A sink, and the command that goes with a file beside one that cannot be written."""
    cluster = Cluster(login=LogicalResponse(None, auth={"client_token": "hfs.t"}))
    agent = cluster.agent(
        {"contents": "a", "destination": f"{tmp_path}/blocked"},
        {"contents": "b", "destination": f"{tmp_path}/b", "command": f"echo >> {tmp_path}/told"},
        auto_auth={
            "method": {"type": "token_file", "config": {"token_file_path": "unused"}},
            "sink": {"type": "file", "config": {"path": f"{tmp_path}/late/token"}},
        },
    )
    (tmp_path / "blocked").mkdir()
    cluster.run(agent, 2)
    assert not agent._health.is_current
    assert ((tmp_path / "b").read_text(), (tmp_path / "told").read_text()) == ("b", "\n")
    (tmp_path / "blocked").rmdir()
    (tmp_path / "late").mkdir()
    cluster.run(agent, 4)
    assert agent._health.is_current
    assert ((tmp_path / "blocked").read_text(), (tmp_path / "late" / "token").read_text()) == ("a", "hfs.t")


def test_pending_lease_of_a_replaced_token_is_not_used(tmp_path: Path) -> None:
    sent = threading.Event()
    release = threading.Event()
    cluster = Cluster(**{"db/creds": lambda: sent.set() or (release.wait(60) and lease(90, password="old"))})
    agent = cluster.agent(passwords(tmp_path / "a", "creds"))
    settle(agent, "db/creds")
    assert sent.wait(60)
    agent._secrets.clear_leases()
    cluster.answers["db/creds"] = lease(90, password="new")
    release.set()
    settle(agent)
    assert (tmp_path / "a").read_text() == "new"


@pytest.mark.parametrize("has_started", [False, True])
def test_failing_template_withholds_no_change_from_a_running_program(tmp_path: Path, *, has_started: bool) -> None:
    cluster = Cluster(**{"db/down": Unavailable("down"), "db/up": lease(90)})
    agent = cluster.agent(*(passwords(tmp_path / name, name) for name in ("down", "up")))
    agent._child = child = mock.Mock(exit_code=None, has_started=has_started)
    child.update.return_value = ""
    settle(agent)
    assert child.update.called == child.files_changed.called == has_started


def test_rendering_again_neither_appends_again_nor_runs_the_command(tmp_path: Path) -> None:
    def write(name: str, flags: str) -> str:
        return f'{{{{ file "{tmp_path}/input" | writeToFile "{tmp_path}/{name}" "" "" "0600" "{flags}" }}}}'

    cluster = Cluster()
    agent = cluster.agent(
        {
            "contents": write("bundle", "") + write("bundle", "append") + write("log", "append"),
            "destination": f"{tmp_path}/out",
            "command": f"echo >> {tmp_path}/runs",
        }
    )
    for value in "aabb":
        (tmp_path / "input").write_text(value)
        cluster.run(agent, cluster.now + 60)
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
    tmp_path: Path, action: str, restriction: dict[str, Any], words: str, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "inside").mkdir()
    (tmp_path / "inside/link").symlink_to(__file__)
    contents = f'{{{{ writeToFile "HOME/key" "" "" "0600" "a" }}}}{{{{ {action} }}}}'
    template = json.dumps({"contents": contents, "destination": "HOME/out", **restriction})
    settle(Cluster().agent(json.loads(template.replace("HOME", str(tmp_path)))))
    assert words in caplog.text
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
    cluster = Cluster(**{"db/creds": Unavailable("the certificate has changed")})
    agent = cluster.agent(passwords(tmp_path / "a", "creds"), vault={"tls_skip_verify": True})
    presented = [Unavailable("down"), *(replace(agent._config, tls_server_name=name) for name in ("old", "new"))]

    def connect(config: ClientConfig) -> mock.Mock:
        assert config.token == "t"
        return (Cluster(**{"db/creds": lease(900)}) if config.tls_server_name == "new" else cluster).client

    with (
        mock.patch("holdfast.client.agent.agent.trust_presented_certificate", side_effect=presented),
        mock.patch("holdfast.client.agent.agent.Client", connect),
    ):
        cluster.run(agent, 100)
    assert (agent._health.is_current, (tmp_path / "a").read_text()) == (True, "x")
