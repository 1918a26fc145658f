"""Worker processes on a real node: who serves, what they share, and what happens when they die, stall or are sealed."""

import contextlib
import http.client
import itertools
import json
import os
import signal
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, configure, eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.core.scheduling.worker_pool import WORKER_NICE
from holdfast.server.certificates.pki import renew_node

pytestmark = pytest.mark.slow

WORKERS = 2


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    """Three nodes, of which the first leads and has workers. Each worker costs about a second of CPU time to start."""

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, workers=0, raft={"election_timeout": "8s"}, seal={"quorum_loss_grace": "60s"})
        configure(cluster.nodes[0], workers=WORKERS)

    with running_cluster(3, prepare) as running:
        with running.client(running.cluster.nodes[2].api_address) as third:
            third.sys.seal()  # it still votes, and leadership alternates between the other two
        lead(running, running.cluster.nodes[0])
        with running.client() as client:
            options = {"file_path": f"{running.cluster.directory}/{{node_id}}.log"}
            client.logical.write("sys/audit/file", {"type": "file", "options": options})
        yield running


@pytest.fixture
def node(running: Running) -> LocalNode:
    running.cluster.wait_for_workers()
    return running.cluster.nodes[0]


def lead(running: Running, node: LocalNode) -> None:
    def leads() -> bool:
        if running.cluster.leader() is node:
            return True
        with running.client() as client:
            client.sys.step_down()
        return False

    eventually(leads, f"{node.node_id} leads", every_s=0.2)


class Connection:
    """One HTTP/1.1 connection, and therefore one worker. It never reconnects."""

    def __init__(self, running: Running, node: LocalNode) -> None:
        context = ssl.create_default_context(cafile=running.cluster.ca_file)
        self.http = http.client.HTTPSConnection(node.api_address, context=context, timeout=60)
        self.http.connect()
        self.http.auto_open = 0
        self._token = running.token

    def send(self, method: str, path: str, body: Any = None, token: str | None = None) -> tuple[int, Any]:
        headers = {"X-Vault-Token": self._token if token is None else token}
        self.http.request(method, f"/v1/{path}", None if body is None else json.dumps(body), headers)
        response = self.http.getresponse()
        return response.status, json.loads(response.read() or b"null")

    def ok(self, method: str, path: str, body: Any = None, token: str | None = None) -> Any:
        status, response = self.send(method, path, body, token)
        assert status in (200, 204), response
        return response

    def put(self, name: str, value: object) -> int:
        return int(self.ok("POST", f"secret/data/{name}", {"data": {"value": value}})["data"]["version"])

    def get(self, name: str) -> Any:
        return self.ok("GET", f"secret/data/{name}")["data"]["data"]["value"]


def state_of(pid: int) -> str:
    """Return a process's state letter; "Z" if it has exited."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    return "Z"


def pause(pid: int) -> None:
    os.kill(pid, signal.SIGSTOP)
    threads = Path(f"/proc/{pid}/task")
    eventually(lambda: all(state_of(int(task.name)) == "T" for task in threads.iterdir()), "it stops", every_s=0.001)


def connect_to(running: Running, node: LocalNode, pid: int) -> Connection:
    """Connect to one worker, by pausing the others for a moment."""
    others = [other for other in node.worker_pids if other != pid]
    try:
        for other in others:
            pause(other)
        return Connection(running, node)
    finally:
        for other in others:
            os.kill(other, signal.SIGCONT)


@pytest.fixture
def connections(running: Running, node: LocalNode) -> Iterator[list[Connection]]:
    """A connection to each worker."""
    opened = [connect_to(running, node, pid) for pid in node.worker_pids]
    assert len(opened) == WORKERS
    yield opened
    for connection in opened:
        connection.http.close()


def audit_files(running: Running) -> list[Path]:
    folder = running.cluster.directory
    return [folder / "node-1.log", *(folder / f"node-1.worker-{number}.log" for number in range(1, WORKERS + 1))]


def audited_paths(file: Path) -> list[str]:
    entries = map(json.loads, file.read_text().splitlines())
    return [entry["request"]["path"] for entry in entries if entry["type"] == "response"]


def test_each_worker_serves_secrets_itself_and_sees_the_writes_of_the_other(running, node, connections) -> None:
    counted = 'holdfast_requests_total{method="Vault/read",outcome="OK"}'
    before = running.metric(node, counted) or 0
    for value in range(40):
        writer, reader = connections if value % 2 else reversed(connections)
        writer.put("shared", value)
        assert reader.get("shared") == writer.get("shared") == value
    main, *workers = (audited_paths(file).count("secret/data/shared") for file in audit_files(running))
    assert (main, workers) == (0, [60, 60])
    # A scrape reports a worker's previous counts if the worker is slow to respond.
    eventually(lambda: running.metric(node, counted) == before + 80, "exactly these reads are counted")


def test_key_generation_in_a_worker_yields_the_cpu_to_event_loops(running: Running, node: LocalNode) -> None:
    def low_priority_threads() -> set[str]:
        return {
            thread.name
            for pid in node.worker_pids
            for thread in Path(f"/proc/{pid}/task").iterdir()
            if os.getpriority(os.PRIO_PROCESS, int(thread.name)) == lowered
        }

    lowered = min(os.getpriority(os.PRIO_PROCESS, node.pid) + WORKER_NICE, 19)
    before = low_priority_threads()
    with running.client(node.api_address) as client:
        client.logical.write("sys/mounts/ca", {"type": "pki"})
        client.logical.write("ca/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "48h"})
        client.logical.write("ca/roles/web", {"allow_any_name": True, "ttl": "1h"})
        client.logical.write("ca/issue/web", {"common_name": "example.test"})
    assert low_priority_threads() - before


def test_monitor_includes_the_lines_of_every_worker(running, node, connections) -> None:
    """Only the worker that serves a read logs it."""
    logger, monitor = "sys/loggers/holdfast.gateways.common.interceptor", Connection(running, node)
    monitor.ok("POST", logger, {"level": "debug"})
    with contextlib.closing(monitor.http):
        path = "/v1/sys/monitor?log_format=json&log_level=debug"
        monitor.http.request("GET", path, headers={"X-Vault-Token": running.token})
        stream = monitor.http.getresponse()
        for connection in connections:
            connection.put("monitored", 1)  # the worker has now received all earlier messages of the main process
            connection.get("monitored")
            assert any(json.loads(line).get("method") == "Vault/read" for line in stream)
    with running.client(node.api_address) as client:
        client.logical.delete(logger)


def test_limits_lockouts_and_single_use_values_count_for_the_whole_node(connections) -> None:
    first, second = connections
    first.put("limited", 1)
    first.ok("POST", "sys/quotas/rate-limit/q", {"rate": 4, "interval": "1h", "path": "secret/"})
    statuses = [connection.send("GET", "secret/data/limited")[0] for connection in connections * 4]
    first.ok("DELETE", "sys/quotas/rate-limit/q")
    assert statuses == [200] * 4 + [429] * 4

    first.ok("POST", "sys/auth/userpass", {"type": "userpass"})
    first.ok("POST", "auth/userpass/users/ada", {"password": "correct horse"})
    assert second.ok("POST", "auth/userpass/login/ada", {"password": "correct horse"}, "")["auth"]["client_token"]
    for connection in (first, second, first, second, first):
        assert connection.send("POST", "auth/userpass/login/ada", {"password": "wrong"}, "")[0] >= 400
    assert second.send("POST", "auth/userpass/login/ada", {"password": "correct horse"}, "")[0] >= 400

    token = first.ok("POST", "auth/token/create", {"num_uses": 1})["auth"]["client_token"]
    assert [connection.send("GET", "secret/data/limited", token=token)[0] for connection in connections] == [200, 403]


def test_capacity_includes_the_workers_and_every_limit_is_documented(connections) -> None:
    limits = {limit["name"]: limit for limit in connections[0].ok("GET", "sys/capacity")["data"]["limits"]}
    assert limits["compute"]["capacity"] == 2 * (1 + WORKERS)
    assert limits["streams"]["capacity"] == 128, "a limit of the whole node counts once"
    assert limits["connections"]["in_use"] >= len(connections)
    assert {"write_locks", "record_locks", "raft_writes", "raft_reads", "peer_calls"} <= limits.keys()
    page = (Path(__file__).parents[3] / "docs/reference/limits.md").read_text()
    assert [name for name in limits if f"`{name}`" not in page] == []


def test_a_change_of_vault_mode_applies_at_once_on_workers_and_followers(running, connections) -> None:
    root, follower = connections[0], Connection(running, running.cluster.nodes[1])
    root.put("mode/key", 1)
    policy = 'path "secret/*" { capabilities = ["list"] }\npath "secret/metadata/mode/*" { capabilities = ["read"] }'
    root.ok("POST", "sys/policies/acl/mode", {"policy": policy})
    token = root.ok("POST", "auth/token/create", {"policies": ["mode"]})["auth"]["client_token"]
    with contextlib.closing(follower.http):
        for enabled in (True, False):
            root.ok("POST", "sys/config/vault-mode", {"enabled": enabled})
            statuses = {
                one.send("LIST", "secret/metadata/mode/", token=token)[0] for one in [*connections, follower] * 3
            }
            assert statuses == {200 if enabled else 403}


def test_a_watch_reports_a_write_at_any_worker(running, node, connections) -> None:
    connections[0].put("watched", "before")
    with running.client(node.api_address) as client, client.kv.watch(["watched"], heartbeat_s=2) as watch:
        events = watch.events()
        next(events)
        for connection in connections:
            version = connection.put("watched", "after")
            assert any(getattr(event, "version", None) == version for event in itertools.islice(events, 5))


def test_workers_follow_a_key_rotation_and_a_restore(running, node, connections, tmp_path) -> None:
    first, second = connections
    first.put("restored", "old key")
    second.ok("POST", "sys/rotate")
    second.put("rotated", "new key")
    assert (first.get("rotated"), second.get("restored")) == ("new key", "old key")
    with running.client(node.api_address) as client:
        client.snapshots.save(tmp_path / "snapshot")
        first.put("restored", "newer")
        assert [connection.get("restored") for connection in connections] == ["newer"] * WORKERS
        client.snapshots.restore(tmp_path / "snapshot")
    assert [connection.get("restored") for connection in connections] == ["old key"] * WORKERS


def test_workers_serve_a_point_in_time_restore_from_history_and_from_a_snapshot(
    running, node, connections, tmp_path
) -> None:
    holdfast = Holdfast(running, HOLDFAST_ADDR=node.api_address)
    connections[0].put("earlier", "good")
    at = datetime.now(UTC).isoformat()
    holdfast(f"operator raft snapshot save {tmp_path}/saved.hfsnap")
    for connection in connections:
        connection.put("earlier", "mistake")
        connection.ok("POST", "sys/kv/restore", {"path": "secret/earlier", "at": at})
        assert [each.get("earlier") for each in connections] == ["good"] * WORKERS
    connections[1].ok("DELETE", "secret/metadata/earlier")
    holdfast(f"kv restore -recover-destroyed -snapshot={tmp_path}/saved.hfsnap -at={at} secret/earlier")
    assert [each.get("earlier") for each in connections] == ["good"] * WORKERS


def test_the_workers_of_a_follower_read_current_data_and_evaluate_writes_and_logins(running, node, connections) -> None:
    # The leader abandons a transfer if its successor is slow.
    eventually(lambda: connections[0].send("POST", "sys/step-down")[0] in (200, 204), "it steps down", every_s=0.2)
    leader = eventually(lambda: (leader := running.cluster.leader()) is not node and leader, "another node leads")
    try:
        with running.client(leader.api_address) as client:
            for value in range(10):
                client.kv.put("followed", {"value": value})
                assert [connection.get("followed") for connection in connections] == [value] * WORKERS
            connection, files = connections[0], audit_files(running)
            connection.ok("POST", "sys/auth/remote", {"type": "approle"})
            connection.ok("POST", "auth/remote/role/app", {"token_ttl": "1h"})
            login = connection.ok("GET", "auth/remote/role/app/role-id")["data"]
            login["secret_id"] = connection.ok("POST", "auth/remote/role/app/secret-id")["data"]["secret_id"]

            def is_evaluated_by_a_worker() -> bool:
                """A worker hands its writes over until it has heard of the new leader, and while its node lags."""
                before = len(audited_paths(running.cluster.directory / f"{leader.node_id}.log"))
                connection.put("followed", "remote")
                token = connection.ok("POST", "auth/remote/login", login, token="")["auth"]["client_token"]
                connection.ok("POST", "auth/token/renew-self", token=token)
                paths = audited_paths(running.cluster.directory / f"{leader.node_id}.log")[before:]
                return not {"secret/data/followed", "auth/remote/login", "auth/token/renew-self"} & set(paths)

            eventually(is_evaluated_by_a_worker, "the leader sees only batches")
            assert any("auth/remote/login" in audited_paths(worker_file) for worker_file in files[1:])
            assert client.kv.get("followed").data == {"value": "remote"}
    finally:
        lead(running, node)


def test_workers_present_a_renewed_certificate_after_sighup(running, node) -> None:
    renewed = renew_node(running.cluster.certs_dir, node.node_id, 30).cert_file.read_text()
    pids = node.worker_pids
    for pid in (node.pid, *pids):  # as a service manager does
        os.kill(pid, signal.SIGHUP)

    def presents(pid: int) -> bool:
        with contextlib.suppress(OSError), contextlib.closing(connect_to(running, node, pid).http) as connection:
            return connection.sock.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(renewed)
        return False

    for pid in pids:
        eventually(lambda pid=pid: presents(pid), "the worker presents the renewed certificate")
    assert node.worker_pids == pids


@pytest.mark.exhaustive
def test_killed_and_stuck_workers_are_replaced_without_an_election_and_history_is_linearizable(running, node) -> None:
    term = running.metric(node, "holdfast_term")
    stop, writes, reads = threading.Event(), [], []
    with contextlib.closing((setup := Connection(running, node)).http):
        writes.append((time.monotonic(), time.monotonic(), setup.put("register", "first"), "first"))

    def client(number: int) -> None:
        """Read or write until stopped, over short connections so that each one may reach any worker."""
        while not stop.wait(0.05):
            with contextlib.suppress(OSError, http.client.HTTPException):  # the worker was killed
                connection = Connection(running, node)
                with contextlib.closing(connection.http):
                    for _ in range(3):
                        began = time.monotonic()
                        if number % 2:
                            version = connection.put("register", value := f"{number}:{began}")
                            writes.append((began, time.monotonic(), version, value))
                        else:
                            data = connection.ok("GET", "secret/data/register")["data"]
                            reads.append((began, time.monotonic(), data["metadata"]["version"], data["data"]["value"]))

    def make_progress() -> None:
        wanted = len(writes) + 12, len(reads) + 12
        eventually(lambda: len(writes) >= wanted[0] and len(reads) >= wanted[1], "clients make progress")

    with ThreadPoolExecutor(4) as threads:
        clients = [threads.submit(client, number) for number in range(4)]
        try:
            for victim, fault in zip(node.worker_pids, (signal.SIGKILL, signal.SIGSTOP), strict=True):
                make_progress()
                os.kill(victim, fault)
                eventually(lambda victim=victim: state_of(victim) == "Z", "the worker is gone")
                eventually(lambda: len(node.worker_pids) == WORKERS, "the worker is replaced")
                running.cluster.wait_for_workers()
            make_progress()
        finally:
            stop.set()
        for finished in clients:
            finished.result()

    # The versions order the writes, so the history is linearizable if that order agrees with real time.
    values = {version: value for _, _, version, value in writes}
    assert len(values) == len(writes)
    assert all(values.get(version, value) == value for _, _, version, value in reads)
    for _, ended, version, _ in writes + reads:
        assert all(later >= version for began, _, later, _ in reads if began > ended)
        assert all(later > version for began, _, later, _ in writes if began > ended)
    assert running.metric(node, "holdfast_term") == term
    assert running.metric(node, "holdfast_worker_restarts_total") == 2


def test_sealing_is_acknowledged_once_the_other_workers_are_gone_even_if_stuck(running, node, connections) -> None:
    carrier, stuck = node.worker_pids
    for connection in connections:
        connection.put("sealed", "value")
    pause(stuck)
    connections[0].ok("POST", "sys/seal")
    assert state_of(stuck) == "Z"
    eventually(lambda: state_of(carrier) == "Z", "the last worker exits")
    with contextlib.closing((sealed := Connection(running, node)).http):
        assert sealed.ok("GET", "sys/seal-status")["sealed"]
    with contextlib.closing((sealed := Connection(running, node)).http):  # a sealed node closes each connection
        assert sealed.send("GET", "secret/data/sealed")[0] == 503
    assert node.worker_pids == []
    running.unseal(node)
    running.cluster.wait_for_workers()
    with running.client(node.api_address) as client:
        assert client.kv.get("sealed").data == {"value": "value"}


def test_a_stopped_node_ends_its_workers_and_audit_verify_accounts_for_every_chain(running, node, connections) -> None:
    for connection in connections:
        connection.put("last", "value")
        assert connection.get("last") == "value"  # on a follower, only reads are audited here
    pids = node.worker_pids
    assert node.stop() == 0
    assert [state_of(pid) for pid in pids] == ["Z"] * WORKERS
    eventually(running.cluster.leader, "another node leads")

    def verify(*files: Path) -> Any:
        return Holdfast(running).run("audit verify", *map(str, files))

    main, first, second = audit_files(running)
    assert verify(main, first, second).code == 0
    assert "none of its lines is in these files" in verify(main, first).out
    second.write_text("".join(second.read_text().splitlines(keepends=True)[:-1]))
    assert "but this worker's chain ends at" in verify(main, first, second).out


def test_a_paused_worker_does_not_outlive_a_killed_node(running) -> None:
    node = running.cluster.nodes[0]
    node.stop()
    configure(node, workers=1)
    running.restart([node])
    running.cluster.wait_for_workers()
    (worker,) = node.worker_pids
    pause(worker)
    node.kill()
    try:
        eventually(lambda: state_of(worker) == "Z", "the worker is gone", 20)
    finally:
        if state_of(worker) == "T":
            os.kill(worker, signal.SIGKILL)
