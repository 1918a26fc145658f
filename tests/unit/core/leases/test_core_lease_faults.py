"""Leases, wrapping and namespace locks under clock skew, hanging engines, contention and abuse."""

import asyncio
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.leases import count_lease_records, issue_lease, lease_node, live_credentials

from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.core.background.housekeeping import SWEEP_S
from holdfast.core.leases import expiration_manager
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.tokens import store
from holdfast.core.tokens.tidy import PAGE
from holdfast.proto.errors import FailedPrecondition, NamespaceLocked, Overloaded
from holdfast.storage.transaction import Transaction

HOUR = 3600


async def logged_in(rig: CoreNode, token_type: str = "service") -> str:
    """Return a login token that may request credentials."""
    await rig.ask("update", "sys/policies/acl/web", {"policy": 'path "lease/*" { capabilities = ["read"] }'})
    await rig.ask("update", "sys/auth/userpass", {"type": "userpass"})
    user = {"password": "correct horse", "token_policies": "web", "token_ttl": "1h", "token_type": token_type}
    await rig.ask("update", "auth/userpass/users/alice", user)
    answer = await rig.respond("update", "auth/userpass/login/alice", {"password": "correct horse"}, token="")
    assert answer.auth is not None
    return str(answer.auth["client_token"])


async def test_leases_of_login_tokens_last_their_ttl() -> None:
    rig = await lease_node()
    given = await issue_lease(rig, await logged_in(rig))
    assert given.lease_duration_s == 60
    await rig.ask("update", "sys/leases/tidy")
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 1
    renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": 60})
    assert renewed.lease_duration_s == 60


@pytest.mark.parametrize("token_type", ["service", "batch"])
async def test_disabling_auth_method_revokes_leases_of_its_tokens(token_type: str) -> None:
    rig = await lease_node()
    kept = await issue_lease(rig)
    given = await issue_lease(rig, await logged_in(rig, token_type))
    await rig.ask("delete", "sys/auth/userpass")
    with pytest.raises(FailedPrecondition, match="its token expired or was revoked"):
        await rig.respond("update", "sys/leases/renew", {"lease_id": given.lease_id})
    for _ in range(10):
        await rig.jobs.housekeeper.step()
    await rig.jobs.expire_leases()
    assert kept.data is not None
    assert await live_credentials(rig) == {kept.data["number"]}
    await rig.ask("update", "sys/leases/revoke", {"lease_id": kept.lease_id})
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize("token_type", ["service", "batch"])
async def test_leases_are_revoked_with_auth_method_removed_by_another_leader(token_type: str) -> None:
    rig = await lease_node()
    await issue_lease(rig, await logged_in(rig, token_type))
    await rig.ask("delete", "sys/auth/userpass")
    while not rig.jobs.housekeeper._collector.dropped:
        await rig.jobs.housekeeper.step()
    rig.jobs.restart_housekeeper()
    for _ in range(10):
        await rig.jobs.housekeeper.step()
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_lease_duration_is_limited_by_its_batch_token() -> None:
    rig = await lease_node()
    token = await logged_in(rig, "batch")
    rig.jobs.advance(3580)
    issued = await issue_lease(rig, token)
    renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": issued.lease_id, "increment": 60})
    assert 0 < renewed.lease_duration_s <= issued.lease_duration_s <= 20


async def test_irrevocable_lease_does_not_block_auth_method_removal() -> None:
    rig = await lease_node()
    await issue_lease(rig, await logged_in(rig, "batch"))
    await rig.ask("update", "lease/config/r", {"failures": 1})
    await rig.ask("delete", "sys/auth/userpass")
    for _ in range(10):
        await rig.jobs.housekeeper.step()
    await rig.jobs.expire_leases()
    assert rig.jobs.housekeeper._collector.dropped == 1
    assert len(await live_credentials(rig)) == 1


async def test_auth_method_removal_rescans_swept_tokens() -> None:
    rig = await lease_node()
    await logged_in(rig)
    for _ in range(PAGE):
        await rig.respond("update", "auth/token/create", {"policies": ["default"]})
    for _ in range(10):
        await rig.jobs.housekeeper.step()
    rig.jobs.monotonic += SWEEP_S
    await rig.jobs.housekeeper.step()  # a page of a sweep
    await rig.ask("delete", "sys/auth/userpass")
    for _ in range(30):
        await rig.jobs.housekeeper.step()
    view = _txn(rig).view("local/token")
    entries = [await store.entry_at(view, name) for name in await view.list("id")]
    assert not [entry for entry in entries if entry is None or entry.mount]


async def test_expired_token_with_more_leases_than_one_batch_is_swept() -> None:
    class Large(LeaseEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            answer = await super()._issue(ctx, view)
            assert answer.lease is not None
            private = {**answer.lease.private, "kept": "x" * 16_000}
            return msgspec.structs.replace(answer, lease=msgspec.structs.replace(answer.lease, private=private))

    rig = await lease_node(Large())
    tokens = []
    for _ in range(5):
        made = await rig.respond("update", "auth/token/create", {"policies": ["root"]})
        assert made.auth is not None
        tokens.append(made.auth["client_token"])
        for _ in range(40):
            await issue_lease(rig, tokens[-1])
    for token in tokens:
        await rig.ask("update", "auth/token/revoke", {"token": token})
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert await count_lease_records(rig) == 0


async def test_expiry_during_scan_triggers_rescan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiration_manager, "TICK_S", HOUR)  # only a wakeup triggers a scan
    rig = await lease_node()
    looked, again = 0, asyncio.Event()

    async def step() -> bool:
        nonlocal looked
        looked += 1
        if looked == 2:
            again.set()
        else:
            rig.jobs.expiration._wake.set()
        return False

    monkeypatch.setattr(rig.jobs.expiration, "step", step)
    rig.jobs.expiration._wake.set()
    loop = LeaderLoop(
        "leases",
        rig.jobs.expiration.turn,
        rest=rig.jobs.expiration.rest,
        runtime=Runtime(on_fatal=pytest.fail),
        on_failure=pytest.fail,
    )
    loop.start()
    async with asyncio.timeout(10):
        await again.wait()
    await loop.stop()


async def test_deposed_leader_starts_no_queued_revocation() -> None:
    rig = await lease_node()
    for _ in range(60):
        await issue_lease(rig)
    rig.jobs.rate_per_s = 25
    rig.jobs.restart_expiration()
    rig.jobs.advance(60)
    await rig.jobs.expiration.step()  # becomes leader
    rig.jobs.advance(60)
    await rig.jobs.expiration.step()
    await rig.jobs.expiration.wait_for_revocations()
    assert rig.jobs.observer.revocations == {"revoked": 25}
    rig.consensus.set_role(Role.FOLLOWER)
    rig.jobs.monotonic += 1
    rig.jobs.expiration._begin()
    assert not rig.jobs.expiration._running
    rig.consensus.set_role(Role.LEADER)
    rig.jobs.expiration._begin()
    assert rig.jobs.expiration._running
    await rig.jobs.expiration.wait_for_revocations()


async def test_hanging_renewal_does_not_block_others() -> None:
    class Hangs(LeaseEngine):
        async def renew(self, context: LeaseContext, view: StorageView) -> None:
            if context.private["role"] == "slow":
                await asyncio.Event().wait()
            await super().renew(context, view)

    rig = await lease_node(Hangs())
    await rig.ask("update", "lease/config/slow", {"ttl": "60s"})
    slow, quick = await issue_lease(rig, role="slow"), await issue_lease(rig)
    hanging = asyncio.create_task(rig.respond("update", "sys/leases/renew", {"lease_id": slow.lease_id}))
    for _ in range(20):
        await asyncio.sleep(0)
    async with asyncio.timeout(10):
        renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": quick.lease_id})
    assert renewed.lease_duration_s == 60
    hanging.cancel()
    await asyncio.wait({hanging})


async def test_prefix_revocation_covers_lease_from_leader_with_fast_clock() -> None:
    rig = await lease_node()
    rig.time += HOUR
    await issue_lease(rig)
    rig.time -= HOUR
    await rig.ask("update", "sys/leases/revoke-prefix/lease")
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_lease_issued_after_prefix_revocation_survives_despite_clock_skew() -> None:
    rig = await lease_node(ttl="2h", max_ttl="4h")
    before = await issue_lease(rig)
    await rig.ask("update", "sys/leases/revoke-prefix/lease")
    rig.time -= HOUR
    after = await issue_lease(rig)
    rig.time += HOUR
    await rig.jobs.expire_leases()
    assert before.data is not None
    assert after.data is not None
    assert await live_credentials(rig) == {after.data["number"]}


async def test_new_leader_finishes_revocations_of_leader_with_fast_clock() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    rig.time += HOUR
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    rig.time -= HOUR
    rig.jobs.restart_expiration()
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_namespace_token_sweep_is_not_starved() -> None:
    rig = await lease_node()
    await rig.ask("update", "sys/namespaces/team")
    made = await rig.respond("update", "auth/token/create", {"policies": ["default"]}, namespace="team")
    assert made.auth is not None
    token = made.auth["client_token"]
    await rig.ask("update", "cubbyhole/kept", {"a": 1}, namespace="team", token=token)
    await rig.ask("update", "auth/token/revoke", {"token": token}, namespace="team")
    for _ in range(20):
        for _ in range(2):
            busy = await rig.respond("update", "auth/token/create", {"policies": ["default"]})
            assert busy.auth is not None
            await rig.ask("update", "auth/token/revoke", {"token": busy.auth["client_token"]})
        await rig.jobs.expiration.step()
    table = await _scope(rig, "team/")
    assert not list(await _txn(rig).list(f"local/ns/{table.uuid}/token/ended"))


async def test_locked_namespace_rejects_unwrap_from_outside() -> None:
    rig = await lease_node()
    await rig.ask("update", "sys/namespaces/team")
    wrapped = await rig.respond("update", "sys/wrapping/wrap", {"a": "b"}, namespace="team", wrap_ttl_s=60)
    assert wrapped.wrap_info is not None
    token = wrapped.wrap_info["token"]
    await rig.ask("update", "sys/namespaces/api-lock/lock/team")
    for path in ("unwrap", "lookup", "rewrap"):
        with pytest.raises(NamespaceLocked):
            await rig.ask("update", f"sys/wrapping/{path}", {"token": token})


async def test_lease_in_locked_namespace_is_not_renewed_from_parent() -> None:
    rig = await lease_node()
    await rig.ask("update", "sys/namespaces/team")
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"}, namespace="team")
    await rig.ask("update", "lease/config/r", {"ttl": "60s"}, namespace="team")
    given = await rig.respond("read", "lease/creds/r", namespace="team")
    await rig.ask("update", "sys/namespaces/api-lock/lock/team")
    with pytest.raises(NamespaceLocked):
        await rig.respond("update", "sys/leases/renew", {"lease_id": f"team/{given.lease_id}"})


async def test_revocation_backs_off_while_proposals_fail() -> None:
    class Counts(LeaseEngine):
        asked = 0

        async def revoke(self, context: LeaseContext, view: StorageView) -> None:
            self.asked += 1
            await super().revoke(context, view)

    engine = Counts()
    rig = await lease_node(engine)
    given = await issue_lease(rig)
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    propose = rig.consensus.propose

    async def refuse(*args: Any, **kwargs: Any) -> Any:
        if engine.asked:
            raise Overloaded("too much")
        return await propose(*args, **kwargs)

    rig.consensus.propose = refuse  # type: ignore[method-assign]
    for _ in range(50):
        await rig.jobs.expiration.step()
        await rig.jobs.expiration.wait_for_revocations()
    assert engine.asked == 1
    rig.consensus.propose = propose  # type: ignore[method-assign]
    rig.jobs.advance(5)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_slow_leader_does_not_trigger_outage_grace() -> None:
    rig = await lease_node()
    propose = rig.consensus.propose

    async def slow(*args: Any, **kwargs: Any) -> Any:
        rig.jobs.monotonic += 6
        rig.time += 6
        return await propose(*args, **kwargs)

    await issue_lease(rig)
    rig.jobs.restart_expiration()
    for _ in range(20):
        made = await rig.respond("update", "auth/token/create", {"policies": ["default"]})
        assert made.auth is not None
        await rig.ask("update", "auth/token/revoke", {"token": made.auth["client_token"]})
        rig.consensus.propose = slow  # type: ignore[method-assign]
        await rig.jobs.expiration.step()
        rig.consensus.propose = propose  # type: ignore[method-assign]
    await rig.jobs.expiration.wait_for_revocations()
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def _scope(rig: CoreNode, path: str) -> Scope:
    scope = (await stored_namespaces(_txn(rig))).scope(path)
    assert scope is not None
    return scope


def _txn(rig: CoreNode) -> Transaction:
    return Transaction(rig.consensus, rig.barrier)
