"""Calls from remote clusters: trust, and isolation from other peer methods."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.network.peers import Certs, Node, eventually, node

from holdfast.cluster.peer.remote import RemoteCluster
from holdfast.cluster.peer.tls import PeerTls, certificates, fingerprints
from holdfast.proto.errors import FailedPrecondition, OutcomeUnknown, Unavailable, Unimplemented
from holdfast.server.certificates.pki import renew_node


async def echo(caller: str, payload: bytes) -> bytes:
    return caller.encode() + b" " + payload


@asynccontextmanager
async def two_clusters(certs: Certs) -> AsyncIterator[tuple[Node, Node, RemoteCluster]]:
    """node-1 of one cluster, node-2 of another, and a client from the second to the first."""
    ours, theirs = (certs.good / "ca.crt").read_text(), certs.foreign / "ca.crt"
    foreign = PeerTls(certs.foreign / "node-2.crt", certs.foreign / "node-2.key", theirs)
    async with node(certs, "node-1") as here, node(certs, "node-2", tls=foreign) as there:
        here.network.serve("inner", echo)
        here.network.serve_remote("outer", echo)
        way = there.network.remote(ours, {"node-1": here.network.address})
        try:
            yield here, there, way
        finally:
            await way.close()


async def test_remote_cluster_reaches_its_methods_once_its_ca_is_trusted(certs: Certs, loop: str) -> None:
    del loop
    async with two_clusters(certs) as (here, _, way):
        with pytest.raises(Unavailable):
            await way.call("node-1", "outer", b"x", timeout_s=50)
        here.network.trust((certs.foreign / "ca.crt").read_text())
        answer = await way.call("node-1", "outer", b"x", timeout_s=50)
        name, _, payload = answer.partition(b" ")
        assert name.startswith(b"node-2@")
        vouches = name.decode().rpartition("@")[2]
        assert vouches in fingerprints((certs.foreign / "ca.crt").read_text())
        assert vouches not in fingerprints((certs.good / "ca.crt").read_text())
        assert payload == b"x"
        with pytest.raises(Unimplemented):
            await way.call("node-1", "inner", b"x", timeout_s=50)
        with pytest.raises(Unavailable):
            await way.call("node-3", "outer", b"x", timeout_s=50)


async def test_untrusted_cluster_is_disconnected_immediately(certs: Certs) -> None:
    async with two_clusters(certs) as (here, _, way):
        here.network.trust((certs.foreign / "ca.crt").read_text())
        arrived = asyncio.Event()

        async def wait(_caller: str, _payload: bytes) -> bytes:
            arrived.set()
            await asyncio.Event().wait()
            return b""

        here.network.serve_remote("wait", wait)
        call = asyncio.ensure_future(way.call("node-1", "wait", b"", timeout_s=50))
        await arrived.wait()
        here.network.trust("")
        with pytest.raises(OutcomeUnknown):
            await call
        with pytest.raises(Unavailable):
            await way.call("node-1", "outer", b"x", timeout_s=50)
        await eventually(lambda: here.network.stats().calls_being_served == 0)


async def test_members_are_not_trusted_as_nodes_of_another_cluster(certs: Certs) -> None:
    ours = (certs.good / "ca.crt").read_text()
    async with node(certs, "node-1") as here, node(certs, "node-2") as member:
        here.network.serve_remote("outer", echo)
        here.network.trust((certs.foreign / "ca.crt").read_text())
        way = member.network.remote(ours, {"node-1": here.network.address})
        with pytest.raises(Unavailable):
            await way.call("node-1", "outer", b"x", timeout_s=50)
        await way.close()


async def test_invalid_certificate_changes_nothing(certs: Certs) -> None:
    async with two_clusters(certs) as (here, _, way):
        here.network.trust((certs.foreign / "ca.crt").read_text())
        with pytest.raises(FailedPrecondition):
            here.network.trust("no certificate")
        assert await way.call("node-1", "outer", b"x", timeout_s=50)


@pytest.mark.parametrize(
    "beside", ["# CA für Paris\n".encode(), "# CA für Paris\n".encode("latin-1"), b"\xef\xbb\xbf"], ids=ascii
)
async def test_text_around_pem_certificate_is_ignored(certs: Certs, beside: bytes) -> None:
    authority = (certs.foreign / "ca.crt").read_bytes()
    async with two_clusters(certs) as (here, _, way):
        here.network.trust(certificates(beside + authority.replace(b"\n", b"\r\n")))
        assert await way.call("node-1", "outer", b"x", timeout_s=50)
    with pytest.raises(FailedPrecondition, match="no PEM certificate"):
        certificates(beside)


async def test_a_client_of_another_cluster_dials_with_the_reloaded_certificate(certs: Certs, tmp_path: Path) -> None:
    for name in ("ca.crt", "ca.key", "node-2.crt", "node-2.key"):
        shutil.copy(certs.foreign / name, tmp_path)
    foreign = PeerTls(tmp_path / "node-2.crt", tmp_path / "node-2.key", tmp_path / "ca.crt")
    async with node(certs, "node-1") as here, node(certs, "node-2", tls=foreign) as there:
        here.network.serve_remote("outer", echo)
        here.network.trust(foreign.ca_file.read_text())
        client = there.network.remote((certs.good / "ca.crt").read_text(), {"node-1": here.network.address})
        renew_node(tmp_path, "node-2")
        there.network.reload_certificates()
        caller = await client.call("node-1", "outer", b"", timeout_s=50)
        await client.close()
    assert {caller.decode().split("@")[1]} == fingerprints(foreign.cert_file.read_text())
