"""A primary tests its secondary's address, and a wrong address is repaired without a token or a copy."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace
from support.virtual.replication_sim.network import Connection, Endpoint
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites

from holdfast.client.cli.operator.replication import _format_status
from holdfast.cluster.peer.network import REMOTE_CONNECT_S
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.reachability import CALL_BACK
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.replication import Replication
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

LOOPBACK = "127.0.0.1:8201"
SILENT = "silent:8201"
"""An address that drops all packets."""


@dataclass
class Addresses:
    """What each one-node cluster advertises, and where it listens, if that is not `NAME:8200`."""

    advertised: dict[str, str] = field(default_factory=dict)
    listening: dict[str, str] = field(default_factory=dict)
    failing_calls: set[str] = field(default_factory=set)

    def move(self, name: str) -> str:
        self.advertised[name] = self.listening[name] = f"new-{name}:8200"
        return self.advertised[name]


@pytest.fixture
def addresses(monkeypatch: pytest.MonkeyPatch) -> Addresses:
    found, site = Addresses(), Replication.site

    def advertise(replication: Replication):
        described = site(replication)
        return replace(described, nodes={name: found.advertised.get(name, at) for name, at in described.nodes.items()})

    def remote(endpoint: Endpoint, _authorities: str, nodes: Mapping[str, str]) -> Connection:
        connection = Connection(endpoint._network, endpoint, tuple(nodes))
        deliver = connection.call

        async def call(node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
            if nodes.get(node_id, SILENT) == SILENT:
                await asyncio.sleep(min(timeout_s, REMOTE_CONNECT_S))
                raise Unavailable("timeout")
            if name in found.failing_calls:
                raise Unavailable("try again")
            if nodes[node_id] != found.listening.get(node_id, f"{node_id}:8200"):
                raise Unavailable("connection refused")
            return await deliver(node_id, name, payload, timeout_s=timeout_s)

        connection.call = call
        return connection

    monkeypatch.setattr(Replication, "site", advertise)
    monkeypatch.setattr(Endpoint, "remote", remote)
    return found


async def enable(london: Site, paris: Site, base: str = DR) -> tuple[str, ...]:
    await london.write(f"{base}/primary/enable")
    token = (await london.write(f"{base}/primary/secondary-token", id="paris"))["token"]
    response = await paris.cluster.request(
        "update", f"{base}/secondary/enable", {"token": token}, token=paris.token, timeout_s=30
    )
    await paris.until(lambda status: status["whole"], base)
    paris.token = london.token
    return response.warnings


def mentions_address(warnings: tuple[str, ...]) -> bool:
    return any(f"cannot reach paris at {LOOPBACK}" in warning for warning in warnings)


def test_activation_warns_even_if_the_secondary_reconnects_during_the_check(
    addresses: Addresses, monkeypatch: pytest.MonkeyPatch
):
    reach, send = Receiver._reach, RemotePrimary.send_to_node
    receivers: dict[RemotePrimary, Receiver] = {}

    async def record_connection(receiver: Receiver, site):
        remote = await reach(receiver, site)
        receivers[remote] = receiver
        return remote

    async def lose_first_connection(remote: RemotePrimary, node: str, name: str, *arguments, **options):
        if name == CALL_BACK and remote is next(iter(receivers)):
            await receivers[remote]._leave()
            await receivers[remote]._reach(remote.site)
            raise PrimaryError(node, Unavailable("the session was lost"))
        return await send(remote, node, name, *arguments, **options)

    monkeypatch.setattr(Receiver, "_reach", record_connection)
    monkeypatch.setattr(RemotePrimary, "send_to_node", lose_first_connection)

    async def run(london: Site, paris: Site) -> None:
        addresses.advertised["paris"] = LOOPBACK
        assert mentions_address(await enable(london, paris))

    run_sites(run)


def test_check_ends_when_the_node_stops_leading(monkeypatch: pytest.MonkeyPatch):
    async def run(london: Site, paris: Site) -> None:
        await paris.follow(london)
        consensus, clock = paris.cluster.running_node().consensus, asyncio.get_running_loop().time
        send = RemotePrimary.send_to_node

        async def lose_leadership(remote: RemotePrimary, node: str, name: str, *arguments, **options):
            if name != CALL_BACK:
                return await send(remote, node, name, *arguments, **options)
            monkeypatch.setattr(consensus.raft, "leader_term", lambda: 0)
            await consensus.replication.receiver._leave()
            raise PrimaryError(node, Unavailable("the session was lost"))

        monkeypatch.setattr(RemotePrimary, "send_to_node", lose_leadership)
        began_s = clock()
        await paris.cluster.run(consensus.replication.reachability.check())
        assert clock() - began_s < 1

    run_sites(run)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_both_sides_show_an_unreachable_secondary_until_its_address_is_corrected(addresses: Addresses, base: str):
    async def run(london: Site, paris: Site) -> None:
        addresses.advertised["paris"] = LOOPBACK
        assert mentions_address(await enable(london, paris, base))
        await asyncio.sleep(2)
        for site in (london, paris):
            assert f"paris at {LOOPBACK}" in _format_status(await site.status(base))
        addresses.advertised.clear()
        await asyncio.sleep(10)
        for site in (london, paris):
            assert "Cannot Reach" not in _format_status(await site.status(base))

    run_sites(run)


def test_dry_run_notices_a_firewall_that_closed_after_the_activation(addresses: Addresses) -> None:
    async def run(london: Site, paris: Site) -> None:
        addresses.advertised["paris"] = addresses.listening["paris"] = LOOPBACK
        assert not mentions_address(await enable(london, paris))
        addresses.listening["paris"] = "closed"
        response = await paris.recover(f"{DR}/secondary/promote-dry-run")
        assert mentions_address(response.warnings)
        assert response.data["promotable"]

    run_sites(run)


def test_lost_node_of_the_primary_does_not_hide_an_unreachable_secondary(addresses: Addresses) -> None:
    async def run(london: Site, paris: Site) -> None:
        await enable(london, paris)
        remote = paris.cluster.running_node().consensus.replication.receiver.primary
        remote._order.append("lost")
        remote.leader = "lost"  # a DR secondary never learns of another leader
        addresses.advertised["paris"] = SILENT
        await asyncio.sleep(25)
        assert (await paris.status())["unreachable_nodes"] == {"paris": SILENT}

    run_sites(run)


def test_secondary_that_has_reached_its_primary_but_not_copied_does_not_follow_a_copy_of_it(
    addresses: Addresses,
) -> None:
    async def run(london: Site, paris: Site) -> None:
        await enable(london, paris)
        addresses.failing_calls.add(wire.COMPARE)
        await paris.recover(f"{DR}/secondary/promote")
        await asyncio.sleep(12)
        known = (await london.status())["known_primary_cluster_addrs"]
        paris.cluster.crash()
        addresses.move("paris")
        await paris.cluster.start()
        await paris.cluster.unseal()
        await asyncio.sleep(15)
        assert (await london.status())["known_primary_cluster_addrs"] == known

    run_sites(run)


def test_promoted_cluster_is_fenced_only_until_its_address_is_corrected(addresses: Addresses) -> None:
    async def run(london: Site, paris: Site) -> None:
        addresses.advertised["paris"] = LOOPBACK
        await enable(london, paris)
        await london.write(f"{DR}/primary/config", stop_writes_after="10s")
        await asyncio.sleep(3)
        london.cluster.crash()
        assert mentions_address((await paris.recover(f"{DR}/secondary/promote-dry-run")).warnings)
        assert mentions_address((await paris.recover(f"{DR}/secondary/promote")).warnings)
        await paris.put("after the failover")
        await london.cluster.start()
        await paris.until(lambda status: status["fenced"])
        addresses.advertised.clear()
        await paris.until(lambda status: not status["fenced"])
        await paris.put("after the repair")
        await london.until(lambda status: status["copied"] and status["lag_entries"] == 0)

    run_sites(run)


def test_secondary_follows_a_moved_primary_only_when_it_is_told_to(addresses: Addresses) -> None:
    async def run(london: Site, paris: Site) -> None:
        await enable(london, paris)
        await paris.recover(f"{DR}/secondary/promote")
        await london.until(lambda status: status.get("copied"))
        await paris.write(f"{DR}/primary/config", stop_writes_after="10s")
        await asyncio.sleep(5)
        for number in range(50):
            await paris.write(f"secret/data/{number}", data={"value": "before the move"})
        await asyncio.sleep(2)
        received = (await london.status())["records_received"]
        paris.cluster.crash()
        address = addresses.move("paris")
        await paris.cluster.start()
        await paris.cluster.unseal()
        await asyncio.sleep(30)
        assert (await paris.status())["fenced"]

        update = f"{DR}/secondary/update-primary"
        with pytest.raises(FailedPrecondition, match="no known node of the primary paris responded"):
            await london.recover(update, update_primary_addrs="elsewhere:8200")
        with pytest.raises(InvalidArgument, match="token is missing"):
            await london.recover(update, update_primary_addrs="")
        assert (await paris.status())["fenced"]
        await london.recover(update, update_primary_addrs=f"https://{address}")
        await paris.until(lambda status: not status["fenced"])
        await paris.put("after the move")
        await london.until(lambda status: status["connection_state"] == "ready" and status["lag_entries"] == 0)
        assert received < (await london.status())["records_received"] < received + 50

    run_sites(run)


def test_addresses_beside_a_token_are_ignored_as_in_earlier_releases() -> None:
    async def run(london: Site, paris: Site) -> None:
        await enable(london, paris)
        await london.write(f"{DR}/primary/revoke-secondary", id="paris")
        token = (await london.write(f"{DR}/primary/secondary-token", id="paris"))["token"]
        response = await paris.recover(f"{DR}/secondary/update-primary", token=token, update_primary_addrs=LOOPBACK)
        assert any("update_primary_addrs was ignored" in warning for warning in response.warnings)
        await paris.until(lambda status: status["connection_state"] == "ready")

    run_sites(run)
