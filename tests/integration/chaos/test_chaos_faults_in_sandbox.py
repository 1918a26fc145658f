"""Non-network faults work in the harness's sandbox, where nodes run in namespaces and connect by host name."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.chaos.hosts import sandbox

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("namespaces", "ip", "nft", "cc")]

SCRIPT = """
import os, sys, time
from datetime import UTC, datetime
from pathlib import Path
from support.processes.chaos_world import loopback_world
from support.processes.running import eventually
from holdfast.chaos.hosts.selection import NetnsHost
from holdfast.chaos.nemesis.client_machines import MACHINE, suspended_client
from holdfast.chaos.nemesis.clocks import prepare_clocks, wrong_clock
from holdfast.chaos.nemesis.disks import full_disk, power_loss, prepare_disks, size_limited_disks
from holdfast.chaos.nemesis.dns import lying_names
from holdfast.chaos.nemesis.processes import caught_up, kill
from holdfast.chaos.nemesis.services import UnsealProvider

folder = Path(sys.argv[1])
provider = UnsealProvider()
host = NetnsHost(folder / "net", names=True)
setup = (size_limited_disks(96), prepare_disks, prepare_clocks, provider.setup)

def put(path, value):
    def attempt():
        with world.cluster.client() as client:
            return client.kv.put(path, {"value": value}).version
    return eventually(attempt, "a write is acknowledged")

def get(path):
    def attempt():
        with world.cluster.client() as client:
            return client.kv.get(path)
    return eventually(attempt, "a read is answered")

with loopback_world(folder, 3, *setup, host=host) as world:
    clock = wrong_clock("all", 3600).inject(world)
    def time_is_ahead():
        put("clock", 1)
        return (get("clock").created_time - datetime.now(UTC)).total_seconds() > 3000
    eventually(time_is_ahead, "the cluster's time follows the voters' next readings")
    clock.heal()

    for n in range(20):
        put(f"power/{n}", n)
    loss = power_loss("all", torn=True).inject(world)
    loss.heal()
    assert [get(f"power/{n}").data["value"] for n in range(20)] == list(range(20))

    lies = lying_names("all", "swapped").inject(world)
    killed = kill("follower").inject(world)
    (victim,) = killed.targets
    killed.heal()
    time.sleep(3)  # that nobody finds it cannot be waited for
    assert not caught_up(world, victim)
    lies.heal()
    eventually(lambda: caught_up(world, victim), "the node is found again")

    full = full_disk("follower").inject(world)
    (victim,) = full.targets
    def ended():
        put("full", "x" * 20_000)
        return not world.cluster.nodes[victim].running
    eventually(ended, "the node on the full disk ends")
    full.heal()
    eventually(lambda: caught_up(world, victim), "the node serves with room on its disk")

    provider.add(world)
    down = kill("follower", unseal=False).inject(world)
    (victim,) = down.targets
    gone = provider.gone().inject(world)
    down.heal()
    time.sleep(1)  # that nothing happens cannot be waited for
    assert not caught_up(world, victim)
    gone.heal()
    eventually(lambda: caught_up(world, victim), "the provider unseals the node over the network")

    asleep = suspended_client("asleep").inject(world)
    assert get("asleep").data == {"v": "old"}
    asleep.heal()
    assert get("asleep").data == {"v": "new"}
    assert [entry.type for entry in world.history.entries if entry.process == MACHINE][-1] == "ok"
print("done")
"""


def test_disk_clock_dns_and_service_faults_work_in_sandbox(tmp_path: Path) -> None:
    done = subprocess.run(
        sandbox.command([sys.executable, "-c", SCRIPT, str(tmp_path)]),
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
        timeout=280,
    )
    assert done.stdout.strip() == "done", done.stderr[-3000:]
