"""One cluster for all modules that need a healthy one and no more: with `pytest --dist loadfile`, one in each worker.

A module that kills or pauses nodes, makes new keys, restores a state or wants settings of its own has a fixture
`running` of its own, which then takes the place of this one. To seal a node and to unseal it again is allowed here, and
so is moving the leadership.

It costs processor time even when nobody asks it for anything, so it lives no longer than it must: the modules that
share it come behind the others, and it ends with the package.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.command import Holdfast
from support.differential import Servers, start_servers
from support.fork_server import ForkServer, patient
from support.running import Running, as_new, running_cluster, with_leases

from holdfast.client.local import LocalCluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = [place for place, item in enumerate(items) if item.path.is_relative_to(Path(__file__).parent)]
    sharing = {item.path for item in items if "shared_cluster" in getattr(item, "fixturenames", ())}
    ordered = sorted((items[place] for place in here), key=lambda item: item.path in sharing)
    for place, item in zip(here, ordered, strict=True):
        items[place] = item


@pytest.fixture(scope="package", autouse=True)
def _forked_nodes() -> Iterator[None]:
    with ForkServer() as server, pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.client.local_node._spawn", server.spawn)
        patch.setattr("holdfast.client.local._run_daemon", server.run)
        yield


@pytest.fixture(scope="package")
def servers() -> Iterator[Servers]:
    """The servers that the differential tests share. They must stop before the fork server does."""
    with start_servers() as started:
        yield started


@pytest.fixture(scope="package")
def shared_cluster() -> Iterator[Running]:
    """Its leader changes when a test wants it to, and hardly ever by itself: what was under way then, clients of other
    makers send again as something new, or give up."""

    def prepare(cluster: LocalCluster) -> None:
        with_leases(cluster)
        patient(cluster.nodes)

    with running_cluster(prepare=prepare) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def running(shared_cluster: Running) -> Iterator[Running]:
    """The cluster that modules share, each as if it were new."""
    processes = [node.pid for node in shared_cluster.cluster.nodes]
    yield shared_cluster
    assert [node.pid for node in shared_cluster.cluster.nodes] == processes, (
        "who kills nodes needs a cluster of its own"
    )
    as_new(shared_cluster)


@pytest.fixture
def holdfast(running: Running) -> Holdfast:
    """The command, with the root token of the module's cluster."""
    return Holdfast(running)
