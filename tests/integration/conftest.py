"""One cluster for all modules that only need a healthy one. With `pytest --dist loadfile`, each worker has its own.

A module that kills or pauses nodes, changes keys, restores a snapshot or needs other settings overrides the `running`
fixture. Tests may seal and unseal a node of the shared cluster, and transfer its leadership.

The cluster uses CPU even when idle, so the modules that share it run last, and it stops with the package. The
same applies to the servers of the differential tests.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.differential import Servers, start_servers
from support.processes.command import Holdfast
from support.processes.fork_server import OVERWRITE_MEMORY, ForkServer, extend_election_timeouts
from support.processes.running import Running, reset_cluster, running_cluster, with_leases
from support.pytest_plugins import modes

from holdfast.client.local import LocalCluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = [place for place, item in enumerate(items) if item.path.is_relative_to(Path(__file__).parent)]
    sharing = {item.path for item in items if {"shared_cluster", "servers"} & {*getattr(item, "fixturenames", ())}}
    ordered = sorted((items[place] for place in here), key=lambda item: item.path in sharing)
    for place, item in zip(here, ordered, strict=True):
        items[place] = item


@pytest.fixture(scope="package", autouse=True)
def _forked_nodes() -> Iterator[None]:
    with ForkServer() as server, pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.client.local.node._spawn", server.spawn)
        patch.setattr("holdfast.client.local.cluster._run_daemon", server.run)
        yield


@pytest.fixture(scope="module")
def overwritten_memory() -> Iterator[None]:
    """Have the nodes that a module starts overwrite their freed memory, as in production."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(OVERWRITE_MEMORY, "1")
        yield


@pytest.fixture(scope="package")
def servers() -> Iterator[Servers]:
    """The servers that the differential tests share. They must stop before the fork server does."""
    with start_servers() as started:
        yield started


@pytest.fixture(scope="package")
def shared_cluster() -> Iterator[Running]:
    """A cluster with a stable leader, because third-party clients duplicate or abandon requests during an election."""

    def prepare(cluster: LocalCluster) -> None:
        with_leases(cluster)
        extend_election_timeouts(cluster.nodes)

    with running_cluster(prepare=prepare) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def running(shared_cluster: Running) -> Iterator[Running]:
    """The shared cluster, reset for each module."""
    processes = [node.pid for node in shared_cluster.cluster.nodes]
    shared_cluster.set_vault_mode(enabled=modes.is_vault_mode())
    yield shared_cluster
    assert [node.pid for node in shared_cluster.cluster.nodes] == processes, (
        "who kills nodes needs a cluster of its own"
    )
    reset_cluster(shared_cluster)


@pytest.fixture
def holdfast(running: Running) -> Holdfast:
    """The command, with the root token of the module's cluster."""
    return Holdfast(running)
