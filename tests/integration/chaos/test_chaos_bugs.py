"""Each injected bug has its intended effect, and only on the nodes that have it."""

import contextlib
import itertools
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.chaos_world import loopback_world
from support.processes.running import eventually

import holdfast
from holdfast.chaos.bugs import inject_bug as broken
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.checkers.seal_on_quorum_loss import SealsInTime
from holdfast.chaos.history import MONITOR
from holdfast.chaos.nemesis.contract import Injection
from holdfast.chaos.nemesis.processes import kill
from holdfast.chaos.world import World
from holdfast.client import errors
from holdfast.client.operator_results import HealthState

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("namespaces", "ip", "nft", "cc")]


def others_pause(world: World, node_id: str) -> list[str]:
    others = [other for other in world.cluster.nodes if other != node_id]
    for other in others:
        world.cluster.pause(other)
    return others


def resume(world: World, node_ids: list[str]) -> None:
    for node_id in node_ids:
        world.cluster.resume(node_id)


def test_injected_bug_is_announced_and_installed_source_is_unchanged(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 2, broken("lose-audit-line", "node-1")) as world:
        with world.cluster.client("node-1") as client:
            assert client.sys.seal_status().version == f"{holdfast.__version__}+bug.lose-audit-line"
        with world.cluster.client("node-2") as client:
            assert client.sys.seal_status().version == holdfast.__version__


def test_ack_before_commit_loses_an_acknowledged_write(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 3, broken("ack-before-commit")) as world:
        paths = (f"lost/{number}" for number in itertools.count())

        def alone() -> tuple[str, Injection, str] | None:
            """Return the leader that acknowledged a write alone, the nodes that were killed before, and the path."""
            leader, path = eventually(world.cluster.leader, "a node leads"), next(paths)
            others = kill([node_id for node_id in world.cluster.nodes if node_id != leader]).inject(world)
            try:
                with world.cluster.client(leader, max_retries=0) as client:
                    assert client.kv.put(path, {"v": 1}, cas=0).version == 1
            except errors.HoldfastError:  # it steps down within a second, which a busy machine may need for this
                others.heal()
                return None
            return leader, others, path

        leader, others, path = eventually(alone, "the leader alone acknowledges a write")
        world.cluster.kill(leader)
        others.heal()

        def read() -> bool:
            with world.cluster.client(*others.targets) as client, pytest.raises(errors.NotFound):
                client.kv.get(path)
            return True

        eventually(read, "the others serve, without the write")


def test_read_without_barrier_serves_reads_without_quorum(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 3, broken("read-without-barrier")) as world:
        with world.cluster.client() as client:
            client.kv.put("old", {"v": 1})
        eventually(lambda: world.cluster.client("node-1").kv.get("old"), "the write has come to node-1")
        others = others_pause(world, "node-1")
        with world.cluster.client("node-1") as client:
            assert client.kv.get("old").data == {"v": 1}
        resume(world, others)


def test_keep_keys_on_quorum_loss_leaves_a_node_unsealed(tmp_path: Path) -> None:
    grace = {"seal": {"quorum_loss_grace": "3s"}}  # long enough not to expire on a busy machine
    with loopback_world(tmp_path, 3, broken("keep-keys-on-quorum-loss", "node-1"), config=grace) as world:
        world.cluster.kill("node-3")
        world.cluster.pause("node-2")
        with world.cluster.client("node-1") as client:

            def noted() -> float:
                status = client.sys.seal_status()
                assert not status.sealed
                state = {"sealed": status.sealed, "leader": client.sys.leader().leader_id}
                world.history.note(MONITOR, "state", node="node-1", value=state)
                return status.quorum_contact_age.total_seconds()

            eventually(lambda: noted() > 8, "it is without a quorum for long", every_s=0.25)
        verdict = SealsInTime(grace_s=3.0, slack_s=1.0).check(world.history.entries, Evidence(tmp_path, {}))
        assert verdict.ok is False, verdict
        world.cluster.kill("node-1")  # otherwise a majority answers the node that wakes
        world.cluster.resume("node-2")

        def sealed() -> bool:
            with world.cluster.client("node-2") as client:
                return client.sys.seal_status().sealed

        eventually(sealed, "a node without the bug seals itself")


def test_stale_sealed_read_serves_while_sealed(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("stale-sealed-read")) as world:
        client = world.cluster.client()
        client.kv.put("kept", {"v": 1})
        client.kv.get("kept")
        client.sys.seal()
        assert client.sys.seal_status().sealed
        assert client.kv.get("kept").data == {"v": 1}
        client.close()


def test_accept_revoked_token_serves_revoked_tokens(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("accept-revoked-token")) as world:
        client = world.cluster.client()
        client.kv.put("a", {"v": 1})
        made = client.logical.write("auth/token/create", {"policies": ["root"]}).auth["client_token"]
        with world.cluster.client(token=made) as holder:
            holder.kv.get("a")
            client.logical.write("auth/token/revoke", {"token": made})
            assert holder.kv.get("a").data == {"v": 1}
            assert holder.logical.read("auth/token/lookup-self").data["policies"] == ["root"]
        client.close()


def test_lose_audit_line_drops_audit_entries(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("lose-audit-line")) as world:
        lines = tmp_path / "audit.log"
        with world.cluster.client() as client:
            client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(lines)}})
            client.kv.put("a", {"v": 1})
            before = len(lines.read_text().splitlines())
            for _ in range(20):
                client.kv.get("a")
        assert 30 <= len(lines.read_text().splitlines()) - before < 40


def test_lose_lease_expires_leases_early(tmp_path: Path) -> None:
    config = {"plugins": ["holdfast.core.plugin.conformance.leasing:LeaseEngine"]}
    with (
        loopback_world(tmp_path, 1, broken("lose-lease"), config=config) as world,
        world.cluster.client() as client,
    ):
        client.logical.write("sys/mounts/lease", {"type": "leasing"})
        client.logical.write("lease/config/r", {"ttl": 1800, "max_ttl": 1800, "renewable": True})
        number = client.logical.read("lease/creds/r").data["number"]
        eventually(lambda: client.logical.read(f"lease/gone/{number}").data, "a lease of half an hour ends at once")


def test_plaintext_on_disk_puts_a_secret_into_the_data_folder(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("plaintext-on-disk")) as world:
        with world.cluster.client() as client:
            client.kv.put("a", {"v": "a-marker-of-this-test"})
        files = [path for path in world.cluster.nodes["node-1"].data_dir.rglob("*") if path.is_file()]
        assert any(b"a-marker-of-this-test" in path.read_bytes() for path in files)


def test_plaintext_on_wire_sends_a_secret_to_another_member(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 2, broken("plaintext-on-wire")) as world:
        leader = eventually(world.cluster.leader, "a node leads")
        (other,) = (node for node_id, node in world.cluster.nodes.items() if node_id != leader)
        host, _, port = other.cluster_address.rpartition(":")
        world.cluster.kill(other.node_id)
        with socket.create_server((host, int(port))) as server, ThreadPoolExecutor(1) as pool:
            server.settimeout(20)

            def write() -> None:
                there_is_no_quorum = contextlib.suppress(errors.HoldfastError)
                with world.cluster.client(leader, timeout_s=20.0, max_retries=0) as client, there_is_no_quorum:
                    client.kv.put("a", {"v": "a-marker-of-this-test"})

            writing = pool.submit(write)

            def told() -> bool:
                connection, _ = server.accept()
                with connection:
                    connection.settimeout(1)
                    with contextlib.suppress(OSError):
                        return b"a-marker-of-this-test" in connection.recv(65536)
                return False

            eventually(told, "the secret arrives")
            writing.result()


def test_recover_late_rejects_for_long_after_an_election(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 3, broken("recover-late")) as world:
        old = eventually(world.cluster.leader, "a node leads")
        with world.cluster.client(old) as client:
            client.kv.put("a", {"v": 1})
            eventually(client.sys.step_down, "another node takes over")
        eventually(lambda: world.cluster.leader() not in (None, old), "another node leads")
        for node_id in world.cluster.nodes:  # the two that have had no request yet, too
            with world.cluster.client(node_id, timeout_s=10.0, max_retries=0) as client:
                eventually(lambda: client.sys.leader().leader_id not in ("", old), "the node knows the new leader")
                with pytest.raises(errors.NoLeader):
                    client.kv.get("a")


def test_stall_on_login_makes_the_node_unresponsive(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("stall-on-login")) as world:
        with world.cluster.client(timeout_s=2.0, max_retries=0) as client:
            with pytest.raises((errors.Unavailable, errors.OutcomeUnknown)):  # without the bug: NotFound
                client.logical.write("auth/none/login/a")
            with pytest.raises(errors.Unavailable):
                client.sys.seal_status()
        world.cluster.kill("node-1")


def test_ignore_full_disk_accepts_writes_below_the_reserve(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("ignore-full-disk"), config={"disk_reserve": "100000GiB"}) as world:
        eventually(lambda: "disk_low" in world.cluster.nodes["node-1"].log_file.read_text(), "the node is low on space")
        with world.cluster.client() as client:
            assert client.kv.put("a", {"v": 1}).version == 1


def test_end_unexpectedly_ends_the_process(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("end-unexpectedly")) as world:
        node = world.cluster.nodes["node-1"]
        with world.cluster.client(max_retries=0) as client:

            def ended() -> bool:
                with contextlib.suppress(errors.HoldfastError):
                    client.kv.put("a", {"v": 1})
                return not node.running

            eventually(ended, "it ends after some hundred requests", every_s=0)
        assert node.wait() == 99


def test_wrong_digest_reports_another_state(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 2, broken("wrong-digest", "node-1")) as world:

        def both() -> bool:
            with world.cluster.client("node-1") as one, world.cluster.client("node-2") as two:
                first, second = one.raft.replica_state(), two.raft.replica_state()
            return first.applied_index == second.applied_index and first.state_digest != second.state_digest

        eventually(both, "two replicas tell of different states at one index")


def test_hide_shutdown_passes_the_health_check_while_stopping(tmp_path: Path) -> None:
    with loopback_world(tmp_path, 1, broken("hide-shutdown"), config={"shutdown_delay": "5m"}) as world:
        node = world.cluster.nodes["node-1"]
        node.signal(signal.SIGTERM)
        eventually(lambda: '"stopping"' in node.log_file.read_text(), "the node is stopping")
        with world.cluster.client() as client:
            assert client.sys.health().state is HealthState.ACTIVE
        world.cluster.kill("node-1")
