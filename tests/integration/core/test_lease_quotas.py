"""A lease quota on real nodes holds across nodes and leaders, and admits requests again when leases end."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from support.processes.running import Running, eventually, own_cluster, with_leases

from holdfast.client import Client, errors

MOST = 12


running = own_cluster(prepare=with_leases)


def test_lease_quota_holds_across_nodes_and_leaders(running: Running) -> None:
    with running.client(*running.cluster.addresses, timeout_s=60) as client:
        begin(client, "lease")
        given = fill(running, client, "lease")

        leader = running.cluster.wait_serving()
        leader.kill()
        running.restart([leader])
        assert ask(running, 10, "lease") == []

        for lease_id in given[:3]:
            client.logical.write("sys/leases/revoke", {"lease_id": lease_id, "sync": True})
        fill(running, client, "lease")


@pytest.mark.slow
def test_lease_quota_holds_during_leader_kills(running: Running) -> None:
    with running.client(*running.cluster.addresses, timeout_s=60) as client:
        begin(client, "stormy")
        for _ in range(2):
            with ThreadPoolExecutor(1) as asking:
                under_way = asking.submit(  # retry if all arrive before the ended leases are counted
                    lambda: eventually(lambda: ask(running, 60, "stormy"), "some of those who ask are given one")
                )
                eventually(lambda: live(client, "stormy") > 0, "the first leases are given")
                leader = running.cluster.wait_serving()
                leader.kill()
                running.restart([leader])
                under_way.result()
            assert 0 < live(client, "stormy") <= MOST
            client.logical.write("sys/leases/revoke-prefix/stormy", {})
            eventually(lambda: live(client, "stormy") == 0, "all are taken back")
        fill(running, client, "stormy")


def begin(client: Client, mount: str) -> None:
    """Mount the engine, under a quota."""
    client.logical.write(f"sys/mounts/{mount}", {"type": "leasing"})
    client.logical.write(f"{mount}/config/r", {"ttl": "1h"})
    client.logical.write(f"sys/quotas/lease-count/{mount}", {"path": mount, "max_leases": MOST})


def live(client: Client, mount: str) -> int:
    return client.logical.read(f"sys/quotas/lease-count/{mount}").data["counter"]


def fill(running: Running, client: Client, mount: str) -> list[str]:
    """Request leases until the quota is full, and then one more.

    Which concurrent requests succeed is random, because some may arrive before the ended leases are counted.
    """
    given: list[str] = []

    def full() -> bool:
        given.extend(ask(running, 2 * MOST, mount))
        assert live(client, mount) <= MOST
        return live(client, mount) == MOST

    eventually(full, "as many live as may")
    assert ask(running, 10, mount) == []
    assert live(client, mount) == MOST
    return given


def ask(running: Running, count: int, mount: str) -> list[str]:
    """Send concurrent requests, each to one node and without retries, and return the IDs of the issued leases."""

    def one(number: int) -> str:
        node = running.cluster.nodes[number % len(running.cluster.nodes)]
        with running.client(node.api_address, max_retries=0) as client:
            try:
                return client.logical.read(f"{mount}/creds/r").lease_id
            except errors.Overloaded, errors.Unavailable, errors.OutcomeUnknown:  # rejected, or a node was killed
                return ""

    eventually(lambda: running.cluster.leader(), "a node leads")
    with ThreadPoolExecutor(10) as pool:
        return [lease_id for lease_id in pool.map(one, range(count)) if lease_id]
