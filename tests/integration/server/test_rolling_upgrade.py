"""The documented upgrade from the last release, under load: with workers and a secondary, and with a leader kill."""

import contextlib
import threading
from collections.abc import Iterator

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, assert_nothing_lost, configure, eventually, running_cluster
from support.released import LAST_RELEASE, install

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

PERFORMANCE = "sys/replication/performance"


class Application(threading.Thread):
    """Logs in, writes a secret and reads it back, with every address of one cluster and the default retries."""

    def __init__(self, running: Running, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.rounds = 0
        self.failure: Exception | None = None
        self.stopped = threading.Event()
        self._running = running

    def run(self) -> None:
        try:
            with self._running.client(token="") as anonymous, self._running.client() as writer:
                while not self.stopped.wait(0.05):
                    version = self.rounds + 1
                    auth = anonymous.logical.write("auth/approle/login", {"role_id": "app"}).auth
                    assert writer.kv.put(self.name, {"version": version}).version == version
                    with self._running.client(token=auth["client_token"]) as reader:
                        assert reader.kv.get(self.name).data == {"version": version}
                    self.rounds = version
        except Exception as error:  # noqa: BLE001
            self.failure = error

    def assert_progress(self) -> None:
        target = self.rounds + 5
        eventually(lambda: self.failure or self.rounds >= target, f"{self.name} is served")
        if self.failure:
            raise self.failure


@contextlib.contextmanager
def application(running: Running, name: str) -> Iterator[Application]:
    thread = Application(running, name)
    thread.start()
    try:
        thread.assert_progress()
        yield thread
        thread.assert_progress()
    finally:
        thread.stopped.set()
        thread.join()
    print(f"{name}: {3 * thread.rounds} requests")


def use_release(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        install(node, LAST_RELEASE)
        configure(node, workers=1)


def leader_last(running: Running) -> list[LocalNode]:
    with running.client() as client:
        leads = {peer.node_id: peer.leader for peer in client.raft.list_peers().peers}
    return sorted(running.cluster.nodes, key=lambda node: leads[node.node_id])


def upgrade(running: Running, node: LocalNode) -> None:
    Holdfast(running)("operator upgrade-check", f"-config={node.config_file}")
    node.stop(60)
    eventually(lambda: "fail  members" in Holdfast(running).run("operator upgrade-check").out, "the check fails")
    install(node, None)
    running.restart([node])
    eventually(lambda: Holdfast(running).run("status -ready", f"-address={node.api_address}").code == 0, "it is ready")
    running.cluster.wait_for_workers()
    with running.client() as client:
        eventually(lambda: all(peer.eligible for peer in client.raft.list_peers().peers), "every voter is unsealed")


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_rolling_upgrade_with_workers_and_a_performance_secondary_fails_no_request() -> None:
    with (
        running_cluster(3, use_release) as primary,
        running_cluster(3, use_release) as secondary,
        primary.client() as london,
        secondary.client() as rome,
    ):
        london.logical.write("sys/policies/acl/app", {"policy": 'path "secret/data/*" { capabilities = ["read"] }'})
        london.logical.write("sys/auth/approle", {"type": "approle"})
        role = {"role_id": "app", "bind_secret_id": False, "token_bound_cidrs": "127.0.0.0/8", "token_policies": "app"}
        london.logical.write("auth/approle/role/app", role)
        london.logical.write(f"{PERFORMANCE}/primary/enable")
        token = london.logical.write(f"{PERFORMANCE}/primary/secondary-token", {"id": "rome"}).data["token"]
        rome.logical.write(f"{PERFORMANCE}/secondary/enable", {"token": token})
        eventually(lambda: rome.logical.read("auth/approle/role/app"), "the secondary serves")
        secondary.cluster.wait_for_workers()

        with application(primary, "london") as at_primary, application(secondary, "rome") as at_secondary:
            for running in (secondary, primary):
                for node in leader_last(running):
                    upgrade(running, node)
                    at_primary.assert_progress()
                    at_secondary.assert_progress()
            eventually(lambda: Holdfast(primary).run("operator feature-level raise").code == 0, "the level is raised")
            eventually(lambda: rome.logical.read("sys/feature-level").data["level"] == NEWEST_LEVEL, "rome follows")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_leader_kills_during_an_upgrade_and_the_way_back_lose_no_write() -> None:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install(node, LAST_RELEASE)

    with running_cluster(3, prepare) as running, running.client() as client:
        writers = running.writers("load", 2)

        def count_writes() -> int:
            return sum(len(writer.latencies_s) - len(writer.failures) for writer in writers)

        def kill_and_start(node: LocalNode, release: str | None) -> None:
            node.kill()
            target = count_writes() + 5
            eventually(lambda: count_writes() >= target, "the other two nodes accept writes")
            install(node, release)
            running.restart([node])
            await_leader(node)

        def await_leader(node: LocalNode) -> None:
            def leads() -> bool:
                if running.cluster.leader() is not node:
                    client.sys.step_down()
                return running.cluster.leader() is node

            eventually(leads, f"{node.node_id} leads")
            target = count_writes() + 5
            eventually(lambda: count_writes() >= target, f"{node.node_id} accepts writes")

        # The first kill hits a leader of the last release, and the second one a leader of this build.
        first, second, third = leader_last(running)[::-1]
        kill_and_start(first, None)
        kill_and_start(first, None)
        kill_and_start(second, None)
        kill_and_start(third, None)
        assert client.logical.read("sys/feature-level").data["level"] == FLOOR_LEVEL

        # The way back: a node of the last release opens its directory, and leads the others.
        kill_and_start(third, LAST_RELEASE)
        assert assert_nothing_lost(running, writers)
