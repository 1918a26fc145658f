"""The runbooks of docs/operations/failover.md and operation-token.md as an operator types them, on real nodes."""

import asyncio
import contextlib
import json
import select
import socket
import subprocess
import sys
import threading
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.manual.administrator import log_in
from support.manual.runbooks import Terminal, block
from support.processes.fork_server import extend_election_timeouts
from support.processes.partition import partitionable_cluster
from support.processes.running import Running, configure, eventually, running_cluster
from support.released import LAST_RELEASE, source_path

from holdfast.client import AsyncClient, Client, errors
from holdfast.client.local import LocalCluster
from holdfast.client.replication import DR, change, operation_token, promote
from holdfast.client.results import KvEventKind

pytestmark = pytest.mark.slow


class AuditReceiver:
    """Accepts and discards audit entries on a loopback port, until it is closed."""

    def __init__(self) -> None:
        self._sockets = [socket.create_server(("127.0.0.1", 0))]
        self.address = f"127.0.0.1:{self._sockets[0].getsockname()[1]}"
        threading.Thread(target=self._accept, args=self._sockets[:1], daemon=True).start()

    def _accept(self, server: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection = server.accept()[0]
                self._sockets.append(connection)
                threading.Thread(target=self._drain, args=[connection], daemon=True).start()

    def _drain(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while connection.recv(65536):
                pass

    def close(self) -> None:
        for one in self._sockets:
            with contextlib.suppress(OSError), one:
                one.shutdown(socket.SHUT_RDWR)


def write(running: Running, path: str, /, **data: object) -> Any:
    with running.client() as client:
        return client.logical.write(path, data).data


def status(running: Running) -> dict[str, Any]:
    with running.cluster.client() as client:
        return client.logical.read(f"{DR}/status").data


def follow(secondary: Running, primary: Running) -> None:
    write(primary, f"{DR}/primary/enable")
    token = write(primary, f"{DR}/primary/secondary-token", id="paris")["token"]
    with secondary.client() as client:
        change(client, "secondary/enable", {"token": token})
    eventually(lambda: status(secondary)["whole"], "the secondary can be promoted")


def with_a_worker(cluster: LocalCluster) -> None:
    extend_election_timeouts(cluster.nodes)
    for node in cluster.nodes:
        configure(node, workers=1)


def test_failover_through_a_follower_with_workers_after_the_audit_receiver_was_lost(tmp_path: Path) -> None:
    with (
        contextlib.closing(AuditReceiver()) as receiver,
        running_cluster(1) as london,
        running_cluster(3, with_a_worker) as paris,
    ):
        write(london, "sys/audit/socket", type="socket", options={"address": receiver.address, "socket_type": "tcp"})
        write(london, "secret/data/myapp/db", data={"password": "the-only-copy"})
        token = log_in(london)
        follow(paris, london)
        leader, terminal = eventually(paris.cluster.leader, "paris has a leader"), Terminal(tmp_path)
        terminal.add("paris", paris, next(node for node in paris.cluster.nodes if node is not leader), token)
        london.cluster.nodes[0].kill()
        receiver.close()

        assert "no audit device works" in terminal.run(block("check"), code=2)
        eventually(lambda: "leader_cannot_audit" in leader.log_file.read_text(), "the leader considers stepping down")
        assert "handed_leadership_to" not in leader.log_file.read_text(), "that discards the submitted key shares"
        assert "no audit device works" in terminal.run(block("promote"))
        terminal.run(block("replace-audit", "operation-token"))
        assert "the-only-copy" in terminal.run(block("verify"))
        terminal.run(block("revoke", "operation-token"))

        lines = (leader.data_dir / "recovery.log").read_text().splitlines()
        outcomes = [(entry["path"], entry["outcome"]) for entry in map(json.loads, lines) if "outcome" in entry]
        paths = [f"{DR}/secondary/promote-dry-run", f"{DR}/secondary/promote", "sys/recovery/audit/socket"]
        assert outcomes == [(path, "OK") for path in (*paths, "sys/recovery/revoke-token")]
        assert any("secret/data/myapp/db" in file.read_text() for file in tmp_path.glob("*.log"))


def test_readers_leave_a_replaced_primary_that_is_then_demoted(tmp_path: Path) -> None:
    with (
        partitionable_cluster(1, {}) as (london, to_london),
        running_cluster(1) as paris,
        contextlib.ExitStack() as stack,
    ):
        write(london, "secret/data/db", data={"site": "london"})
        follow(paris, london)
        paris.token = london.token
        ca_file = tmp_path / "both.pem"
        ca_file.write_text(london.cluster.ca_file.read_text() + paris.cluster.ca_file.read_text())
        config = replace(london.config(*london.cluster.addresses, *paris.cluster.addresses), ca_file=ca_file)
        reader, watcher = (stack.enter_context(Client(config)) for _ in range(2))
        runner = stack.enter_context(asyncio.Runner())
        async_watcher = AsyncClient(config)
        stack.callback(lambda: runner.run(async_watcher.close()))
        events = stack.enter_context(watcher.kv.watch(["db"], heartbeat_s=1)).events()
        async_events = async_watcher.kv.watch(["db"], heartbeat_s=1).events()

        async def next_async_kind() -> KvEventKind:
            return (await anext(async_events)).kind

        assert next(events).kind is runner.run(next_async_kind()) is KvEventKind.STANDING
        assert reader.kv.get("db").data == {"site": "london"}

        to_london.isolate(london.cluster.nodes)
        with paris.client() as client:
            promote(client, paris.shares)
        write(paris, "secret/data/db", data={"site": "paris"})
        eventually(lambda: reader.kv.get("db").data == {"site": "paris"}, "the reader moves", every_s=0.5)
        eventually(lambda: next(events).kind is KvEventKind.RESYNCHRONIZE, "the watch moves")
        eventually(lambda: runner.run(next_async_kind()) is KvEventKind.RESYNCHRONIZE, "the asyncio watch moves")
        write(london, "secret/data/late", data={"site": "london"})

        terminal = Terminal(tmp_path)
        terminal.add("london", london, london.cluster.nodes[0], token="")
        terminal.run(block("demote-old"))
        assert status(london)["mode"] == "secondary"
        to_london.heal()
        eventually(lambda: status(london)["epoch"] == status(paris)["epoch"], "london follows")
        assert status(london)["has_unsent"]


def promote_command(secondary: Running, *flags: str) -> list[str]:
    command = [sys.executable, "-P", str(Path(sys.executable).with_name("holdfast")), "operator", "replication"]
    target = [f"-address={secondary.cluster.addresses[0]}", f"-ca-cert={secondary.cluster.ca_file}"]
    return [*command, "promote", "-dr-operation-token=-", *target, *flags]


def read_first_warning_of_promote(secondary: Running, home: Path) -> str:
    """Return the first line that a waiting `promote -format=json` prints to standard error, and end the command."""
    command, environment = promote_command(secondary, "-format=json"), {"HOME": str(home)}
    with (
        (home / "operation-token.txt").open() as token,
        subprocess.Popen(command, stdin=token, stderr=subprocess.PIPE, env=environment, text=True) as process,
    ):
        try:
            assert process.stderr is not None
            assert select.select([process.stderr], [], [], 60)[0], "the command printed nothing"
            return process.stderr.readline()
        finally:
            process.kill()


def promote_with_last_release(secondary: Running, home: Path, *flags: str) -> str:
    """Run the `promote` command of the last release, and return its output."""
    process = subprocess.run(
        promote_command(secondary, *flags),
        input=(home / "operation-token.txt").read_text(),
        env={"PYTHONPATH": str(source_path(LAST_RELEASE)), "HOME": str(home)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process
    return process.stdout + process.stderr


@pytest.mark.exhaustive
def test_a_mistaken_promotion_is_cancelled_and_a_fence_is_lifted_without_a_token(tmp_path: Path) -> None:
    with running_cluster(1) as london, running_cluster(1) as paris:
        terminal = Terminal(tmp_path)
        for name, running in (("london", london), ("paris", paris)):
            terminal.add(name, running, running.cluster.nodes[0], token="")
        follow(paris, london)
        with paris.cluster.client() as client:
            (tmp_path / "operation-token.txt").write_text(operation_token(client, paris.shares))
        report = json.loads(terminal.run(block("promote").replace("promote", "promote -dry-run -format=json")))
        assert "there may be two primaries" in report["warnings"][0]
        write(london, f"{DR}/primary/config", stop_writes_after="1h")
        eventually(lambda: status(paris)["stop_writes_after_seconds"], "paris knows the setting")
        shown = terminal.run(block("promote").replace("promote", "promote -no-wait"))
        assert "fencing the primary for another" in shown
        assert "not a primary yet" in read_first_warning_of_promote(paris, tmp_path)
        assert "fencing the primary" in promote_with_last_release(paris, tmp_path, "-no-wait")
        assert "Promotion" not in terminal.run(block("cancel"))

        paris.cluster.nodes[0].kill()
        for lift in ("fenced-off", "fenced-revoke"):
            write(london, f"{DR}/primary/config", stop_writes_after="10s")
            eventually(lambda: status(london)["fenced"], "london is fenced")
            with london.client(max_retries=0) as client, pytest.raises(errors.Unavailable, match="unseal keys"):
                client.kv.put("x", {"a": "1"})
            assert "Fenced" in terminal.run(block("fenced-status"))
            terminal.run(block(lift))
            write(london, "secret/data/x", data={"a": "1"})
