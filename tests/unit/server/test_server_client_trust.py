"""Which authorities the port takes client certificates of: those that roles name, as soon as they do."""

import asyncio
from collections.abc import Sequence

import pytest
from structlog.testing import capture_logs
from support.client_certificates import Authority
from support.core_node import CoreNode

from holdfast.auth.cert import CertMethod
from holdfast.proto.errors import Sealed
from holdfast.server import client_trust
from holdfast.server.client_trust import ClientTrust


class Port:
    """taken: every change of what it takes. refuses: what it cannot judge by."""

    def __init__(self) -> None:
        self.taken: list[Sequence[str]] = []
        self.refuses: set[str] = set()

    async def trust(self, authorities: Sequence[str]) -> None:
        self.taken.append(authorities)


async def started() -> tuple[CoreNode, Port, ClientTrust]:
    node, port = await CoreNode(methods=[CertMethod()]).bootstrap(), Port()
    trust = ClientTrust(
        node.consensus,
        barrier=node.open_barrier,
        methods={"cert": CertMethod()},
        trust=port.trust,
        takes=lambda pem: pem not in port.refuses,
        clock=lambda: node.time,
    )
    return node, port, trust


async def due(trust: ClientTrust) -> bool:
    """Whether there is something to do."""
    resting = asyncio.create_task(trust.rest(0))
    for _ in range(5):
        await asyncio.sleep(0)
    ended = resting.done()
    resting.cancel()
    return ended


async def test_the_port_follows_the_roles_of_every_mount_and_namespace() -> None:
    node, port, trust = await started()
    first, second = Authority("first"), Authority("second")
    await trust.step()
    assert port.taken == []
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    await node.ask("update", "auth/cert/certs/web", {"certificate": first.pem})
    await trust.step()
    assert port.taken[-1] == [first.pem]
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/auth/machines", {"type": "cert"}, namespace="team")
    await node.ask("update", "auth/machines/certs/web", {"certificate": second.pem + first.pem}, namespace="team")
    await trust.step()
    assert port.taken[-1] == sorted([first.pem, second.pem])
    changes = len(port.taken)
    await node.ask("update", "secret/data/a", {"data": {"x": "y"}})
    assert not await due(trust), "nobody looks at everything because of a secret"
    await node.ask("update", "auth/cert/certs/web", {"token_ttl": 60})
    assert await due(trust)
    await trust.step()
    assert len(port.taken) == changes, "the port stays as it is while the authorities do"
    await node.ask("delete", "sys/auth/machines", namespace="team")
    await node.ask("delete", "auth/cert/certs/web")
    await trust.step()
    assert port.taken[-1] == []


async def test_a_sealed_node_takes_what_it_took_and_looks_again_afterwards() -> None:
    node, port, trust = await started()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    await node.ask("update", "auth/cert/certs/web", {"certificate": Authority().pem})
    node.sealed = True
    with pytest.raises(Sealed):
        await trust.step()
    assert port.taken == []
    assert await due(trust)
    node.sealed = False
    await trust.step()
    assert len(port.taken) == 1


async def test_no_authority_keeps_the_others_from_counting(monkeypatch: pytest.MonkeyPatch) -> None:
    node, port, trust = await started()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    odd, good = Authority("odd"), Authority("good")
    port.refuses.add(odd.pem)
    for name, authority in (("odd", odd), ("good", good)):
        await node.ask("update", f"auth/cert/certs/{name}", {"certificate": authority.pem})
    with capture_logs() as logs:
        await trust.step()
    assert port.taken == [[good.pem]]
    assert "client_authorities_unusable" in [line["event"] for line in logs]
    port.refuses.clear()
    monkeypatch.setattr(client_trust, "NAMES_BYTES_MAX", 30)  # one name's
    await node.ask("update", "auth/cert/certs/odd", {"token_ttl": 60})
    with capture_logs() as logs:
        await trust.step()
    assert "client_authorities_left_out" in [line["event"] for line in logs]


async def test_whoever_changes_roles_all_the_time_does_not_change_the_port_all_the_time() -> None:
    node, port, trust = await started()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    authorities, rests = [Authority("first"), Authority("second")], []
    for number in range(client_trust.OFTEN):
        await node.ask("update", "auth/cert/certs/web", {"certificate": authorities[number % 2].pem})
        rests.append(await trust.step())
    assert rests == [client_trust.REST_S] * (client_trust.OFTEN - 1) + [client_trust.CALM_S]
    assert len(port.taken) == client_trust.OFTEN
    node.time += client_trust.OFTEN_S
    assert await trust.step() == client_trust.REST_S
