"""A revocation completes despite outages, moves and the removal of its mount, and is not reported before that."""

from collections.abc import Awaitable, Callable

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.leases import count_lease_records, issue_lease, lease_node

from holdfast.core.imports.state import STATE_PATH, Phase, import_state
from holdfast.core.leases import irrevocable, prefixes, store, unmounting
from holdfast.core.leases.times import TRIES_MAX
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import FailedPrecondition, NotFound, OutcomeUnknown, Sealed, Unavailable
from holdfast.storage.transaction import Transaction

LONGEST_BACKOFF_S = 760


class ExternalEngine(LeaseEngine):
    """Revokes in a system that can be down."""

    revokes_in_view = False

    def __init__(self) -> None:
        self.is_down = False
        self.attempts = 0
        self.revoked: set[str] = set()
        self.during_revocation: list[Callable[[], Awaitable[object]]] = []

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        self.attempts += 1
        if self.is_down:
            raise Unavailable("the system is down")
        if self.during_revocation:
            await self.during_revocation.pop()()
        self.revoked.add(context.lease_id)


async def issue_at(node: CoreNode, mount: str, role: str = "r", namespace: str = "") -> str:
    """Return the full ID of a new lease."""
    await node.ask("update", f"{namespace}{mount}/config/{role}", {"ttl": "1h"})
    return namespace + (await node.respond("read", f"{namespace}{mount}/creds/{role}")).lease_id


async def run_leader(node: CoreNode, after_s: float) -> None:
    node.jobs.advance(after_s)
    for _ in range(4):
        await node.jobs.expire_leases()


async def test_revocation_resumes_after_a_long_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(irrevocable, "PAGE", 2)
    engine = ExternalEngine()
    node = await lease_node(engine)
    leases = {(await issue_lease(node)).lease_id for _ in range(3)}
    engine.is_down = True
    for _ in range(TRIES_MAX + 3):
        await run_leader(node, LONGEST_BACKOFF_S)
    await run_leader(node, 60)
    assert engine.attempts == 3 * (TRIES_MAX + 3)
    assert (await node.ask("read", "sys/leases", {"type": "irrevocable"}))["lease_count"] == 3
    engine.is_down = False
    node.jobs.restart_expiration()
    await run_leader(node, LONGEST_BACKOFF_S)
    assert engine.revoked == leases
    assert await count_lease_records(node) == 0


@pytest.mark.parametrize("namespace", ["", "team/"])
@pytest.mark.parametrize(
    ("route", "sync"), [("revoke-prefix", True), ("revoke-prefix", False), ("revoke-force", False)]
)
async def test_prefix_covers_leases_from_before_a_move(namespace: str, route: str, sync: bool) -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)

    async def revoke(prefix: str) -> set[str]:
        engine.revoked = set()
        await node.ask("update", f"{namespace}sys/leases/{route}/{prefix}", {"sync": True} if sync else {})
        if not sync:
            await node.jobs.expire_leases()
        return engine.revoked

    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", f"{namespace}sys/mounts/db", {"type": "leasing"})
    old = {role: await issue_at(node, "db", role, namespace) for role in ("web", "web2", "batch")}
    await node.ask("update", f"{namespace}sys/remount", {"from": "db", "to": "shop/orders"})
    await node.ask("update", f"{namespace}sys/mounts/db", {"type": "leasing"})
    await issue_at(node, "db", "web", namespace)
    new = await issue_at(node, "shop/orders", "web", namespace)
    await node.jobs.expire_leases()
    counts = await node.ask("read", f"{namespace}sys/leases/count", {"type": "all"})
    assert counts["counts"] == {"db/": 1, "shop/orders/": 4}
    assert await revoke("shop/orders/creds/web") == {old["web"], new}
    assert await revoke("db/creds/batch") == {old["batch"]}
    assert await revoke("shop") == {old["web2"]}


async def test_sync_revocation_searches_all_of_a_large_mount(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prefixes, "SEARCHED_MAX", 1)
    node = await lease_node()
    await issue_at(node, "lease", "a")
    await issue_at(node, "lease", "b")
    await node.ask("update", "sys/leases/revoke-prefix/lease/creds/a", {"sync": True})
    assert len((await node.ask("list", "lease/live"))["keys"]) == 1


@pytest.mark.parametrize("path", ["team/sys/mounts/db", "sys/namespaces/team"])
async def test_removal_succeeds_only_when_the_credentials_are_gone(path: str) -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/db", {"type": "leasing"})
    leases = {await issue_at(node, "db", namespace="team/") for _ in range(30)}
    engine.is_down = True
    with pytest.raises(FailedPrecondition, match=r"nothing was removed.*UNAVAILABLE"):
        await node.ask("delete", path)
    await node.ask("read", path)
    engine.is_down = False
    await node.ask("delete", path)
    assert engine.revoked == leases
    with pytest.raises(NotFound):
        await node.ask("read", path)


async def test_leader_finishes_the_revocations_of_an_unmount_that_timed_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unmounting, "TIMEOUT_S", 0)
    engine = ExternalEngine()
    node = await lease_node(engine)
    lease = await issue_at(node, "lease")
    with pytest.raises(FailedPrecondition, match="too many"):
        await node.ask("delete", "sys/mounts/lease")
    await issue_at(node, "lease")
    await node.jobs.expire_leases()
    assert engine.revoked == {lease}


async def test_unmount_revokes_leases_that_are_issued_meanwhile() -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)
    await issue_lease(node)

    async def issue_more() -> None:
        for _ in range(20):
            await issue_lease(node)

    engine.during_revocation.append(issue_more)
    await node.ask("delete", "sys/mounts/lease")
    assert len(engine.revoked) == 21


async def test_unmount_leaves_no_leases_of_an_engine_without_an_external_system() -> None:
    node = await lease_node()
    await issue_lease(node)
    await node.ask("delete", "sys/mounts/lease")
    assert await count_lease_records(node) == 0


@pytest.mark.parametrize("vault_api", [False, True])
async def test_unmount_succeeds_directly_after_a_forced_revocation(vault_api: bool) -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)
    await issue_lease(node)
    engine.is_down = True
    await node.ask("update", "sys/leases/revoke-force/lease", vault_api=vault_api)
    await node.ask("delete", "sys/mounts/lease")
    await node.jobs.expire_leases()
    assert await count_lease_records(node) == 0


async def test_inactive_import_is_unmounted_without_calling_the_engine() -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)
    await issue_lease(node)
    txn = Transaction(node.consensus, node.barrier)
    state = msgspec.structs.replace(await import_state(txn), phase=Phase.INACTIVE)
    txn.put(STATE_PATH, msgspec.msgpack.encode(state))
    await node.consensus.propose(txn.batch(), timeout_s=10)
    assert "still work" in (await node.respond("delete", "sys/mounts/lease")).warnings[0]
    await node.jobs.housekeeper.step()
    await run_leader(node, LONGEST_BACKOFF_S)
    assert engine.attempts == 0


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [("update", "sys/leases/revoke-prefix/lease", {"sync": True}), ("delete", "sys/mounts/lease", {})],
)
async def test_leader_finishes_an_interrupted_revocation(operation: str, path: str, data: dict[str, bool]) -> None:
    engine = ExternalEngine()
    node = await lease_node(engine)
    lease = await issue_at(node, "lease")

    async def seal() -> None:
        await run_leader(node, 1)
        raise Sealed("this node is sealed")

    engine.during_revocation.append(seal)
    with pytest.raises((Sealed, OutcomeUnknown)):
        await node.ask(operation, path, data)
    assert engine.attempts == 1, "the leader must not compete with the request"
    entry = await store.load(Transaction(node.consensus, node.barrier).view(store.LEASES_PREFIX), lease)
    assert entry.explicit is True, "it must not wait behind expired leases"
    with pytest.raises(FailedPrecondition, match="being revoked"):
        await node.ask("update", "sys/leases/renew", {"lease_id": lease})
    await run_leader(node, 30)
    assert engine.revoked == {lease}
