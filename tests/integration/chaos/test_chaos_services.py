"""Chaos faults on a node's dependencies: unseal provider, audit device, certificates and disk space."""

import json
import os
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.chaos_world import loopback_world
from support.processes.running import eventually, eventually_passes
from support.pytest_plugins.prerequisites import require

from holdfast.chaos.nemesis.certificates import certificate_file, expiring_certificate
from holdfast.chaos.nemesis.contract import Injection
from holdfast.chaos.nemesis.processes import caught_up
from holdfast.chaos.nemesis.services import AuditReceiver, UnsealProvider
from holdfast.chaos.world import World
from holdfast.client import errors

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

PROVIDER = UnsealProvider()
RECEIVER = AuditReceiver()


@pytest.fixture(scope="module")
def world(tmp_path_factory) -> Iterator[World]:
    folder = tmp_path_factory.mktemp("chaos")
    try:
        with loopback_world(folder, 1, PROVIDER.setup, RECEIVER.setup) as made:
            PROVIDER.add(made)
            RECEIVER.enable(made)
            yield made
    finally:
        PROVIDER.close()
        RECEIVER.close()


def sealed(world: World) -> bool:
    with world.cluster.client() as client:
        return client.sys.seal_status().sealed


def restart(world: World) -> None:
    world.cluster.stop("node-1")
    world.cluster.start("node-1")


@pytest.mark.exhaustive
def test_auto_unseal_requires_reachable_provider(world: World) -> None:
    restart(world)
    eventually(lambda: not sealed(world), "the provider unseals the node")
    for fault in (PROVIDER.gone(), PROVIDER.hanging(), PROVIDER.failing()):
        injection = fault.inject(world)
        restart(world)
        time.sleep(1)  # there is no event to wait for
        assert sealed(world), fault.name
        injection.heal()
        eventually(lambda: not sealed(world), f"the node is unsealed once this is over: {fault.name}")


def test_requests_fail_while_all_audit_devices_are_down(world: World) -> None:
    eventually(lambda: not sealed(world), "the node serves")
    for fault in (RECEIVER.gone(), RECEIVER.hanging(), RECEIVER.failing()):
        injection = fault.inject(world)

        def refused() -> None:
            with world.cluster.client(max_retries=0, timeout_s=10.0) as client:
                with pytest.raises(errors.HoldfastError) as why:
                    client.kv.put("audited", {"v": 1})
                assert isinstance(why.value, errors.AuditFailed | errors.OutcomeUnknown), why.value

        eventually_passes(refused, fault.name)
        injection.heal()
        eventually(lambda: caught_up(world, "node-1"), f"requests are served once this is over: {fault.name}")
    (received,) = world.facts["audit_files"]
    lines = [json.loads(line) for line in Path(received).read_text().splitlines()]
    assert {"request", "response"} <= {line["type"] for line in lines}


def _expiry_s(file: Path) -> int:
    text = ssl._ssl._test_decode_cert(str(file))["notAfter"]  # type: ignore[attr-defined]
    return ssl.cert_time_to_seconds(text)


def test_expired_certificate_blocks_clients_until_renewal(world: World) -> None:
    eventually(lambda: not sealed(world), "the node serves")

    def expired_in_use() -> Injection | None:
        """A node that stalls until the certificate has expired does not load it."""
        injection = expiring_certificate("all", 3).inject(world)
        expiry_s = _expiry_s(certificate_file(world, "node-1"))
        eventually(lambda: expiry_s < time.time(), "the certificate expires")
        return injection if f'"api": {expiry_s}' in world.cluster.nodes["node-1"].log_file.read_text() else None

    injection = eventually(expired_in_use, "the node loads a certificate before it expires")

    def refused() -> bool:
        with world.cluster.client(max_retries=0, timeout_s=2.0) as client:
            try:
                client.sys.seal_status()
            except errors.Unavailable:
                return True
        return False

    eventually(refused, "a new connection is refused")
    injection.heal()
    eventually(lambda: not sealed(world), "clients are served with the renewed certificate")


FULL_DISK = """
import ctypes, os, sys
from pathlib import Path
assert ctypes.CDLL(None).mount(b"none", b"/", None, 0x4000 | 0x40000, None) == 0  # MS_REC | MS_PRIVATE
from support.processes.chaos_world import loopback_world
from support.processes.running import eventually
from holdfast.chaos.nemesis.disks import full_disk, size_limited_disks
from holdfast.chaos.nemesis.processes import caught_up
from holdfast.client import errors

with loopback_world(Path(sys.argv[1]), 3, size_limited_disks(96), capabilities=frozenset({"mounts"})) as world:
    injection = full_disk("follower").inject(world)
    (victim,) = injection.targets
    room = os.statvfs(world.cluster.nodes[victim].data_dir)
    assert room.f_bavail == 0, room
    def ended():
        with world.cluster.client() as client:
            for n in range(20):
                client.kv.put(f"full/{n}", {"v": "x" * 20_000})
        return not world.cluster.nodes[victim].running
    eventually(ended, "the node on the full disk ends while the others go on")
    assert world.cluster.nodes[victim].wait() == 70
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves with room on its disk")
print("done")
"""


LYING_NAMES = """
import ctypes, sys, time
from pathlib import Path
assert ctypes.CDLL(None).mount(b"none", b"/", None, 0x4000 | 0x40000, None) == 0  # MS_REC | MS_PRIVATE
from support.processes.chaos_world import NamedLoopback, loopback_world
from support.processes.running import eventually
from holdfast.chaos.nemesis.dns import lying_names
from holdfast.chaos.nemesis.processes import caught_up, kill

folder = Path(sys.argv[1])
with loopback_world(folder, 3, host=NamedLoopback(folder)) as world:
    lies = lying_names("all", "nowhere").inject(world)
    killed = kill("follower").inject(world)
    (victim,) = killed.targets
    killed.heal()
    time.sleep(3)  # that nobody finds it cannot be waited for
    assert not caught_up(world, victim), "a node that is looked up at the wrong address was found"
    others = [node_id for node_id in world.cluster.nodes if node_id != victim]
    eventually(lambda: all(caught_up(world, node_id) for node_id in others), "existing connections keep working")
    lies.heal()
    eventually(lambda: caught_up(world, victim), "the node is found again")
print("done")
"""


def enclosed(script: str, folder: Path) -> None:
    """Run in a private mount namespace, as the harness does."""
    require("namespaces")
    namespace = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"])]
    done = subprocess.run(
        [*namespace, sys.executable, "-c", script, str(folder)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
        timeout=240,
    )
    assert done.stdout.strip() == "done", done.stderr[-3000:]


@pytest.mark.exhaustive
def test_dns_fault_makes_node_unreachable(tmp_path: Path) -> None:
    before = Path("/etc/hosts").read_bytes()
    enclosed(LYING_NAMES, tmp_path)
    assert Path("/etc/hosts").read_bytes() == before


@pytest.mark.exhaustive
def test_node_on_full_disk_exits_and_recovers_with_free_space(tmp_path: Path) -> None:
    enclosed(FULL_DISK, tmp_path)
    assert not any((tmp_path / "cluster" / node / "data").is_mount() for node in ("node-1", "node-2", "node-3"))
