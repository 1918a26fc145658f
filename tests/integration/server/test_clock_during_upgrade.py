"""A real node with a worker, whose clock is ahead during or after its upgrade from the last release."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import (
    DEADLINE_S,
    await_serving,
    configure,
    eventually,
    running_cluster,
    write_probe_secret,
)
from support.pytest_plugins.prerequisites import require
from support.released import LAST_RELEASE, install

from holdfast.chaos.nemesis.clocks import SOURCE, WallClock
from holdfast.chaos.nemesis.preload import compile_shim, preload
from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

AHEAD = timedelta(days=10)


@pytest.mark.slow
@pytest.mark.exhaustive
def test_upgraded_leader_and_its_worker_use_the_time_of_the_earlier_release(tmp_path: Path) -> None:
    require("cc")
    clock = WallClock(tmp_path / "clock")

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install(node, LAST_RELEASE)

    with running_cluster(3, prepare) as running, running.client() as root:
        upgraded, *released = running.cluster.nodes
        write_probe_secret(running)
        token = root.logical.write("auth/token/create", {"ttl": "24h"}).auth["client_token"]
        upgraded.kill()
        install(upgraded, None)
        configure(upgraded, workers=1)
        preload(upgraded.environment, compile_shim(SOURCE, tmp_path), clock.variables())
        running.restart([upgraded])
        await_serving(running, running.cluster.nodes)
        running.cluster.wait_for_workers()

        def check_time(node: LocalNode) -> None:
            with running.client(node.api_address, token=token) as client:  # either process may get the connection
                client.kv.put("now", {"value": "1"})
                assert abs(client.kv.get("now").created_time - datetime.now(UTC)) < AHEAD / 10

        def knows_every_clock() -> bool:
            with running.client(upgraded.api_address) as client:
                return all(server.clock_skew_ms is not None for server in client.raft.autopilot_state().servers)

        for node in released:
            node.kill()
            node.start()
            running.cluster.wait_listening()
            eventually(lambda node=node: running.seal_status(node).initialized, "the node is back, and sealed")
        assert running.cluster.wait_serving(DEADLINE_S) is upgraded
        eventually(knows_every_clock, "the sealed nodes report their clocks")
        clock.set(offset_s=AHEAD.total_seconds())
        eventually(lambda: "clock_skewed" in upgraded.log_file.read_text(), "the node reports its clock")
        for _ in range(8):
            check_time(upgraded)
        for node in released:
            running.unseal(node)
        eventually(lambda: running.cluster.wait_serving() in released, "a node with a correct clock leads")
        for node in running.cluster.nodes:
            check_time(node)
        assert not any("malformed" in node.log_file.read_text().lower() for node in released)


@pytest.mark.slow
@pytest.mark.exhaustive
def test_first_start_with_a_fast_clock_holds_purges_in_every_process(tmp_path: Path) -> None:
    require("cc")
    clock = WallClock(tmp_path / "clock")
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], LAST_RELEASE)) as running:
        (node,) = running.cluster.nodes
        with running.client() as client:
            client.logical.write("secret/config", {"recovery_window": "168h", "purge_protection": True})
            client.kv.put("deleted", {"value": "old"})
            client.logical.delete("secret/metadata/deleted")
        node.kill()
        install(node, None)
        configure(node, workers=1)
        preload(node.environment, compile_shim(SOURCE, tmp_path), clock.variables())
        clock.set(offset_s=AHEAD.total_seconds())
        running.restart([node])
        running.cluster.wait_for_workers()
        for _ in range(8):
            with running.client() as client, pytest.raises(errors.FailedPrecondition, match="purge is held"):
                client.kv.put("deleted", {"value": "new"})
        holdfast = Holdfast(running, tmp_path)
        assert "during a shutdown" in holdfast.run("operator purge-hold status").out
        clock.set()
        assert not holdfast.json("operator purge-hold end -yes")["data"]["held"]
        with running.client() as client:
            client.logical.write("secret/recover/deleted", {})
            assert client.kv.get("deleted").data == {"value": "old"}
