"""Peers with DNS names connect despite a slow or dead name server, a dead address or a move."""

import socket
from collections.abc import Iterator

import pytest
from support.network.names import NAME, NameServer, silent_address
from support.network.peers import Certs, Node, eventually, node, patient

from holdfast.cluster.peer.dialer import DialFailed


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.look_up)
    yield server
    server.responds.set()


def port_of(peer: Node) -> int:
    return int(peer.network.address.rpartition(":")[2])


@pytest.mark.parametrize("outage", ["hangs", "fails"])
async def test_link_is_redialled_during_a_dns_outage(certs: Certs, names: NameServer, loop: str, outage: str) -> None:
    async with node(certs, "node-1") as one:
        async with node(certs, "node-2") as two:
            bind = two.network.address
            peers = {"node-1": one.network.address, "node-2": f"{NAME}:{port_of(two)}"}
            one.network.set_peers(peers)
            two.network.set_peers(peers)
            await eventually(lambda: one.connected("node-2"))
            names.addresses = []
            if outage == "hangs":
                names.responds.clear()
        await eventually(lambda: not one.connected("node-2"))
        async with node(certs, "node-2", bind=bind) as two:
            two.network.set_peers(peers)
            await eventually(lambda: one.connected("node-2"))


async def test_dials_share_a_hanging_lookup(certs: Certs, names: NameServer, loop: str) -> None:
    async with node(certs, "node-1") as one, node(certs, "node-2") as two:
        for _ in range(3):
            assert await one.network.identify(f"{NAME}:{port_of(two)}") == "node-2"
            names.responds.clear()
        assert names.lookups <= 2


async def test_moved_name_is_followed(certs: Certs, names: NameServer, loop: str) -> None:
    async with node(certs, "node-1") as one, node(certs, "node-2") as two:
        address = f"{NAME}:{port_of(two)}"
        assert await one.network.identify(address) == "node-2"
        names.addresses = ["127.0.0.2"]
        async with node(certs, "node-3", bind=f"127.0.0.2:{port_of(two)}") as three:
            peers = {"node-1": one.network.address, "node-3": address}
            one.network.set_peers(peers)
            three.network.set_peers(peers)
            await eventually(lambda: one.connected("node-3"))


async def test_silent_and_closed_addresses_are_skipped(certs: Certs, names: NameServer, loop: str) -> None:
    async with node(certs, "node-1", limits=patient(connect_timeout_s=3600)) as one, node(certs, "node-2") as two:
        names.addresses = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
        with silent_address("127.0.0.2", port_of(two)):
            assert await one.network.identify(f"{NAME}:{port_of(two)}") == "node-2"


async def test_failed_lookup_is_named_as_the_cause(certs: Certs, names: NameServer, loop: str) -> None:
    names.addresses = []
    async with node(certs, "node-1") as one:
        with pytest.raises(DialFailed, match=r"name_lookup \(Temporary failure"):
            await one.network.identify(f"{NAME}:8201")
