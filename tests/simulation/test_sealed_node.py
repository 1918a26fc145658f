"""Nothing that a sealed node refers to holds decrypted data."""

import asyncio
import gc
from collections import deque
from collections.abc import Iterator
from types import CodeType, FrameType, FunctionType, ModuleType

import pytest
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import Site, create_members, run_sites

from holdfast.server.assembly.reactions import SealListener, StateListener, UnsealListener
from holdfast.server.node import Node

MARK = "x7mark"

_OUTSIDE = (type, ModuleType, CodeType, FrameType, asyncio.AbstractEventLoop, Cluster)
"""What leads to the test itself."""


def list_reachable(node: Node) -> Iterator[tuple[object, tuple[str, ...]]]:
    """Yield each object that a node refers to, with the product's types on the way to it."""
    seen = {id(node)}
    pending: deque[tuple[object, tuple[str, ...]]] = deque([(node, ())])
    while pending:
        holder, route = pending.popleft()
        yield holder, route
        module = type(holder).__module__
        if module.startswith("support.") and holder is not node:
            continue
        route = (*route, type(holder).__name__) if module.startswith("holdfast.") else route
        held = holder.__closure__ or () if isinstance(holder, FunctionType) else gc.get_referents(holder)
        for item in (*held, *(holder if isinstance(holder, dict) else ())):  # the collector skips keys that are text
            if id(item) not in seen and not isinstance(item, _OUTSIDE):
                seen.add(id(item))
                pending.append((item, route))


def find_marks(node: Node) -> set[str]:
    return {
        ".".join(route)
        for item, route in list_reachable(node)
        if (isinstance(item, str) and MARK in item) or (isinstance(item, bytes) and MARK.encode() in item)
    }


async def use_every_cache(site: Site) -> None:
    """Send requests whose stored names and values have the mark."""
    await site.write(f"sys/namespaces/{MARK}-team")
    await site.write(f"sys/mounts/{MARK}-kv", type="kv", options={"version": "2"}, description=MARK)
    await site.write(f"sys/auth/{MARK}-role", type="approle")
    await site.write(f"sys/policies/acl/{MARK}", policy=f'path "{MARK}-kv/*" {{ capabilities = ["read", "list"] }}')
    await site.write(f"sys/quotas/rate-limit/{MARK}", path=f"{MARK}-kv/", rate=100)
    await site.write(f"auth/{MARK}-role/role/{MARK}", token_policies=MARK, role_id=f"{MARK}-id")
    await site.write(f"{MARK}-kv/data/{MARK}", data={MARK: MARK})
    secret = await site.write(f"auth/{MARK}-role/role/{MARK}/secret-id")
    login = {"role_id": f"{MARK}-id", "secret_id": secret["secret_id"]}
    token = (await site.cluster.request("update", f"auth/{MARK}-role/login", login)).auth["client_token"]
    for _ in range(3):
        await site.cluster.request("read", f"{MARK}-kv/data/{MARK}", token=token)
        await site.cluster.request("list", f"{MARK}-kv/metadata/", token=token)
    await asyncio.sleep(40)  # the background jobs read the tables


@pytest.mark.parametrize("position", [0, 1], ids=["leader", "follower"])
def test_sealed_node_refers_to_nothing_that_it_decrypted(position: int) -> None:
    async def run(*sites: Site) -> None:
        node = sites[position].cluster.running_node()
        await use_every_cache(sites[position])
        assert len(find_marks(node)) > 3
        for site in sites:  # the nodes of one event loop share a timer, and so refer to each other
            site.cluster.running_node().consensus.seal.seal("a test")
        await asyncio.sleep(3)
        assert not (routes := find_marks(node)), "\n".join(sorted(routes))

    run_sites(run, 3, create=create_members)


def test_every_listener_in_a_node_is_called() -> None:
    async def run(site: Site) -> None:
        node = site.cluster.running_node()
        reactions = node.reactions
        for protocol, called in (
            (SealListener, reactions.seal_listeners),
            (UnsealListener, reactions.unseal_listeners),
            (StateListener, reactions.state_listeners),
        ):
            components = (item for item, _ in list_reachable(node) if type(item).__module__.startswith("holdfast."))
            assert {id(item) for item in components if isinstance(item, protocol)} == set(map(id, called)) != set()

    run_sites(run, 1)


def test_listener_that_fails_does_not_keep_the_others_from_dropping_their_data() -> None:
    class Failing:
        def on_sealed(self, _reason: str) -> None:
            raise RuntimeError("a bug")

    async def run(site: Site) -> None:
        node = site.cluster.running_node()
        await use_every_cache(site)
        node.reactions.seal_listeners.insert(0, Failing())
        with pytest.raises(RuntimeError, match="a bug"):
            node.consensus.seal.seal("a test")
        await asyncio.sleep(3)
        assert not (routes := find_marks(node)), "\n".join(sorted(routes))

    run_sites(run, 1)
