"""Leases: issuance, renewal, and revocation on expiry or with their token or mount."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime

import pytest
from support.node.core_node import CoreNode
from support.node.leases import count_lease_records, issue_lease, lease_node, live_credentials, revoked_credentials

from holdfast.core.leases import ended_tokens
from holdfast.core.leases.ended_tokens import EndedTokens
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.times import SLOT_S, TRIES_MAX
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction


async def test_credential_is_revoked_at_lease_expiry() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    assert given.lease_id.startswith("lease/creds/r/")
    assert (given.lease_duration_s, given.renewable, given.lease) == (60, True, None)
    assert given.data is not None
    shown = await rig.ask("update", "sys/leases/lookup", {"lease_id": given.lease_id})
    assert (shown["id"], shown["ttl"], shown["renewable"]) == (given.lease_id, 60, True)
    rig.jobs.advance(59)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == {given.data["number"]}
    rig.jobs.advance(1 + SLOT_S)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert await revoked_credentials(rig) == {given.data["number"]}
    with pytest.raises(NotFound):
        await rig.ask("update", "sys/leases/lookup", {"lease_id": given.lease_id})
    assert await count_lease_records(rig) == 0


async def test_idle_expiration_manager_wakes_on_slot_end_or_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rig = await lease_node()
    listings: list[bytes] = []
    children = rig.consensus.children

    async def listed(prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        listings.append(prefix)
        return await children(prefix, after, limit)

    monkeypatch.setattr(rig.consensus, "children", listed)

    async def looks() -> bool:
        listings.clear()
        await rig.jobs.expiration.turn()
        return bool(listings)

    assert [await looks(), await looks(), await looks()] == [True, False, False]
    rig.jobs.advance(SLOT_S)
    assert [await looks(), await looks()] == [True, False]
    await issue_lease(rig)
    assert [await looks(), await looks()] == [True, False]


async def test_expiration_manager_scans_all_namespaces_before_sleeping(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ended_tokens, "SCOPES", 1)
    rig = await lease_node()
    for name in ("a", "b", "c"):
        await rig.ask("update", f"sys/namespaces/{name}")
    await rig.jobs.expire_leases()
    looked: list[str] = []
    piece = EndedTokens._step_in_scope

    async def looks(keeper: EndedTokens, txn: Transaction, scope: Scope, now: datetime) -> bool:
        looked.append(scope.path)
        return await piece(keeper, txn, scope, now)

    monkeypatch.setattr(EndedTokens, "_step_in_scope", looks)
    rig.jobs.advance(SLOT_S)
    for _ in range(12):
        await rig.jobs.expiration.turn()
    assert set(looked) == {"", "a/", "b/", "c/"}


async def test_lease_and_secret_are_stored_atomically() -> None:
    rig = await lease_node()
    given = await asyncio.gather(*(issue_lease(rig) for _ in range(50)))
    numbers = {answer.data["number"] for answer in given if answer.data}
    assert len(numbers) == 50
    assert await live_credentials(rig) == numbers
    assert (await rig.ask("read", "sys/leases/count", {"type": "all"})) == {
        "lease_count": 50,
        "counts": {"lease/": 50},
    }


async def test_renewal_extends_from_now_up_to_max_ttl() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    rig.jobs.advance(50)
    renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": "100s"})
    assert (renewed.lease_id, renewed.lease_duration_s, renewed.renewable) == (given.lease_id, 100, True)
    rig.jobs.advance(90)
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 1
    renewed = await rig.respond("update", f"sys/leases/renew/{given.lease_id}", {"increment": 7200})
    assert renewed.lease_duration_s == 3600 - 140
    assert "capped" in renewed.warnings[0]
    rig.jobs.advance(3460 + SLOT_S)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    with pytest.raises(NotFound):
        await rig.ask("update", "sys/renew", {"lease_id": given.lease_id})


async def test_non_renewable_lease_is_not_renewed() -> None:
    rig = await lease_node(renewable=False)
    given = await issue_lease(rig)
    assert not given.renewable
    with pytest.raises(FailedPrecondition, match="not renewable"):
        await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id})


async def test_revoked_lease_is_cleaned_up_and_cannot_be_renewed() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    with pytest.raises(FailedPrecondition, match="being revoked"):
        await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert len(await revoked_credentials(rig)) == 1
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})  # a missing lease counts as revoked


async def test_sync_revocation_completes_before_response() -> None:
    rig = await lease_node()
    first, second = await issue_lease(rig), await issue_lease(rig)
    await rig.ask("update", "sys/revoke", {"lease_id": first.lease_id, "sync": True})
    assert len(await revoked_credentials(rig)) == 1
    await rig.ask("update", "sys/leases/revoke-prefix/lease/creds", {"sync": True})
    assert len(await revoked_credentials(rig)) == 2
    assert second.lease_id
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize(
    "path", ["leases/revoke/{id}", "revoke/{id}", "leases/revoke-prefix/lease", "revoke-prefix/lease"]
)
async def test_revocation_over_vaults_api_is_synchronous_unless_sync_is_false(path: str) -> None:
    rig = await lease_node()
    await rig.ask("update", "sys/" + path.format(id=(await issue_lease(rig)).lease_id), vault_api=True)
    assert await count_lease_records(rig) == 0
    for data, vault_api, status in (({"sync": False}, True, 202), ({}, False, 0)):
        queued = await rig.respond(
            "update", "sys/" + path.format(id=(await issue_lease(rig)).lease_id), data, vault_api=vault_api
        )
        assert queued.status == status
        assert len(await live_credentials(rig)) == 1
        await rig.jobs.expire_leases()
        assert await count_lease_records(rig) == 0


@pytest.mark.parametrize("vault_api", [True, False])
async def test_a_failed_synchronous_revocation_is_reported_and_does_not_stop_the_others(vault_api: bool) -> None:
    rig = await lease_node(failures=1)
    for role in ("a", "z"):
        await rig.ask("update", f"lease/config/{role}", {"ttl": "60s"})
        await issue_lease(rig, role=role)
    failing = await issue_lease(rig)
    with pytest.raises(FailedPrecondition, match="failed to revoke 1 of 3 secrets"):
        await rig.ask("update", "sys/leases/revoke-prefix/lease", {"sync": True}, vault_api=vault_api)
    assert len(await revoked_credentials(rig)) == 2
    assert (await rig.ask("update", "sys/leases/lookup", {"lease_id": failing.lease_id}))["state"] == "revoking"


async def test_an_engine_that_hangs_leaves_the_lease_queued(monkeypatch: pytest.MonkeyPatch) -> None:
    responsive = asyncio.Event()

    class HangingEngine(LeaseEngine):
        async def revoke(self, context: LeaseContext, view: StorageView) -> None:
            await responsive.wait()
            await super().revoke(context, view)

    rig = await lease_node(HangingEngine())
    lease = {"lease_id": (await issue_lease(rig)).lease_id}
    with monkeypatch.context() as patch:
        patch.setattr("holdfast.core.leases.engine._HTTP_SYNC_TIMEOUT_S", 0.01)
        with pytest.raises(FailedPrecondition, match="TimeoutError"):
            await rig.ask("update", "sys/leases/revoke", lease, vault_api=True)
    responsive.set()
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


async def test_large_prefix_revocation_is_queued(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.leases.engine.SYNC_MAX", 1)
    rig = await lease_node()
    await issue_lease(rig)
    await issue_lease(rig)
    assert (await rig.respond("update", "sys/leases/revoke-prefix/lease", vault_api=True)).status == 202
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


async def test_prefix_revocation_affects_only_its_prefix() -> None:
    rig = await lease_node()
    await rig.ask("update", "lease/config/other", {"ttl": "60s"})
    await asyncio.gather(*(issue_lease(rig) for _ in range(120)))
    kept = await issue_lease(rig, role="other")
    assert len((await rig.ask("list", "sys/leases/lookup/lease/creds/r"))["keys"]) == 120
    assert (await rig.ask("list", "sys/leases/lookup/lease/creds"))["keys"] == ["other/", "r/"]
    await rig.ask("update", "sys/leases/revoke-prefix/lease/creds/r")
    await rig.jobs.expire_leases()
    assert kept.data is not None
    assert await live_credentials(rig) == {kept.data["number"]}
    with pytest.raises(NotFound):
        await rig.ask("list", "sys/leases/lookup/lease/creds/r")


async def test_leases_are_revoked_with_token_and_its_ancestors() -> None:
    rig = await lease_node()

    async def token(parent: str, **terms: object) -> str:
        made = await rig.respond("update", "auth/token/create", {"policies": ["root"], **terms}, token=parent)
        assert made.auth is not None
        return str(made.auth["client_token"])

    above = await token(rig.token)
    below = await token(above)
    orphan = await token(above, no_parent=True)
    for held in (above, below, below, orphan):
        await issue_lease(rig, token=held)
    await rig.ask("update", "auth/token/revoke", {"token": above})
    await rig.jobs.expire_leases()
    assert len(await revoked_credentials(rig)) == 3
    assert len(await live_credentials(rig)) == 1
    with pytest.raises(Unauthenticated):
        await issue_lease(rig, token=below)
    await rig.ask("update", "auth/token/revoke", {"token": orphan})
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


async def test_lease_expires_with_token_unless_token_is_renewed() -> None:
    rig = await lease_node()
    made = [await rig.respond("update", "auth/token/create", {"policies": ["root"], "ttl": "30s"}) for _ in range(2)]
    tokens = [str(answer.auth["client_token"]) for answer in made if answer.auth]
    for held in tokens:
        await issue_lease(rig, token=held)
    rig.jobs.advance(20)
    await rig.ask("update", "auth/token/renew-self", {"increment": "5m"}, token=tokens[0])
    rig.jobs.advance(10 + SLOT_S)
    await rig.jobs.expire_leases()
    assert (len(await live_credentials(rig)), len(await revoked_credentials(rig))) == (1, 1)
    rig.jobs.advance(30)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_failed_revocation_backs_off_and_becomes_irrevocable() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    await rig.ask("update", "lease/config/r", {"failures": 1})
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    for _ in range(TRIES_MAX):
        rig.jobs.advance(700)
        await rig.jobs.expire_leases()
    assert rig.jobs.observer.revocations == {"failed": TRIES_MAX - 1, "irrevocable": 1}
    await rig.jobs.expire_leases()
    assert rig.jobs.observer.waiting == (0.0, 1)
    assert (await rig.ask("read", "sys/leases/count", {"type": "irrevocable"}))["lease_count"] == 1
    [stuck] = (await rig.ask("read", "sys/leases", {"type": "irrevocable"}))["leases"]
    assert (stuck["lease_id"], stuck["error"]) == (given.lease_id, "UNAVAILABLE")
    assert await live_credentials(rig)
    await rig.ask("update", "lease/config/r", {"failures": 0})  # a repeated request retries it
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert await count_lease_records(rig) == 0


async def test_force_revocation_ignores_engine_failure() -> None:
    rig = await lease_node()
    await issue_lease(rig)
    await rig.ask("update", "lease/config/r", {"failures": 1})
    with pytest.raises(FailedPrecondition, match="failed to revoke"):
        await rig.ask("update", "sys/leases/revoke-prefix/lease", {"sync": True})
    await rig.ask("update", "sys/leases/revoke-force/lease")
    await rig.jobs.expire_leases()
    assert rig.jobs.observer.revocations["forced"] == 1
    assert len(await live_credentials(rig)) == 1  # force leaves the credential valid
    assert await count_lease_records(rig) == 0


async def test_force_revocation_with_a_final_slash_keeps_a_lease_that_fails() -> None:
    rig = await lease_node(failures=1)
    await issue_lease(rig)
    await rig.ask("update", "sys/leases/revoke-force/lease", has_final_slash=True, vault_api=False)
    await rig.jobs.expire_leases()
    assert (rig.jobs.observer.revocations["forced"], len(await revoked_credentials(rig))) == (0, 0)
    assert await count_lease_records(rig)


async def test_force_revocation_over_vaults_api_tries_engine_before_responding() -> None:
    rig = await lease_node(failures=1)
    await rig.ask("update", "lease/config/working", {"ttl": "60s"})
    await issue_lease(rig, role="working")
    await issue_lease(rig)
    assert (await rig.respond("update", "sys/leases/revoke-force/lease", vault_api=True)).warnings
    assert len(await revoked_credentials(rig)) == 1
    await rig.jobs.expire_leases()
    assert (rig.jobs.observer.revocations["forced"], await count_lease_records(rig)) == (1, 0)


async def test_disabled_mount_revokes_leases_before_deleting_data() -> None:
    engine = LeaseEngine()
    taken: list[str] = []
    revoke = engine.revoke

    async def noting(context: LeaseContext, view: StorageView) -> None:
        assert await view.get(f"live/{context.private['number']}"), "the mount's records went first"
        taken.append(context.private["number"])
        await revoke(context, view)

    engine.revoke = noting  # type: ignore[method-assign]
    rig = await lease_node(engine)
    for _ in range(70):
        await issue_lease(rig)
    await rig.ask("delete", "sys/mounts/lease")
    for _ in range(50):
        await rig.jobs.housekeeper.step()
        await rig.jobs.expire_leases()
    assert len(set(taken)) == 70
    assert await count_lease_records(rig) == 0
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"})
    assert await revoked_credentials(rig) == set()


async def test_a_moved_mount_keeps_its_leases() -> None:
    rig = await lease_node()
    given = await issue_lease(rig)
    await rig.ask("update", "sys/remount", {"from": "lease", "to": "moved"})
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert len((await rig.ask("list", "moved/gone"))["keys"]) == 1


async def test_outage_grace_allows_renewal_before_expiry() -> None:
    rig = await lease_node()
    first, second = await issue_lease(rig), await issue_lease(rig)
    rig.jobs.advance(600)  # there was no leader
    rig.jobs.restart_expiration()
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 2
    renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": first.lease_id})
    assert renewed.lease_duration_s == 60
    rig.jobs.advance(GRACE_S)
    await rig.jobs.expire_leases()
    assert first.data is not None
    assert await live_credentials(rig) == {first.data["number"]}
    assert second.lease_id


async def test_new_leader_processes_pending_revocations_immediately() -> None:
    rig = await lease_node()
    await issue_lease(rig)
    await rig.ask("update", "sys/leases/revoke-prefix/lease")
    rig.jobs.restart_expiration()
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_slow_engine_does_not_block_other_revocations() -> None:
    class Slow(LeaseEngine):
        revokes_in_view = False

        async def revoke(self, context: LeaseContext, view: StorageView) -> None:
            if context.private["role"] == "slow":
                await asyncio.Event().wait()
            await super().revoke(context, view)

    rig = await lease_node(Slow())
    await rig.ask("update", "sys/mounts/slow", {"type": "leasing"})
    await rig.ask("update", "slow/config/slow", {"ttl": "60s"})
    for _ in range(40):
        await rig.ask("read", "slow/creds/slow")
    await issue_lease(rig)
    rig.jobs.advance(60 + SLOT_S)
    while await live_credentials(rig):
        await rig.jobs.expiration.step()
        await asyncio.sleep(0)
    await rig.jobs.expiration.stop()


class FailingEngine(LeaseEngine):
    """Records each revocation in its view, and then fails for selected leases."""

    def __init__(self) -> None:
        self.failing: set[str] = set()
        self.pad = b""

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        number = context.private["number"]
        view.put(f"asked/{number}", b"x" + self.pad)
        await super().revoke(context, view)
        if number in self.failing:
            raise RuntimeError("a secret text")


async def test_revocations_are_batched_and_failed_ones_write_nothing() -> None:
    engine = FailingEngine()
    rig = await lease_node(engine)
    given = await asyncio.gather(*(issue_lease(rig) for _ in range(120)))
    numbers = [answer.data["number"] for answer in given if answer.data]
    engine.failing = set(numbers[::40])
    rig.jobs.advance(60 + SLOT_S)
    before = rig.consensus.applied_index
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == engine.failing
    assert await revoked_credentials(rig) == set(numbers) - engine.failing
    assert rig.jobs.observer.revocations == {"revoked": 117, "failed": 3}
    assert rig.consensus.applied_index - before <= 15  # some mark, some revoke, three record a failure
    engine.failing = set()
    rig.jobs.advance(20)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert await count_lease_records(rig) == 0


class BatchRevokingEngine(LeaseEngine):
    """Revokes leases in batches. failing: errors by lease number. rest: the leases that run out of time."""

    revokes_in_view = False

    def __init__(self) -> None:
        self.calls: list[int] = []
        self.failing: dict[str, HoldfastError] = {}
        self.rest: set[str] = set()
        self.down = False

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Revoke a lease that was queued alone."""
        await super().revoke(context, view)
        if self.down:
            raise Unavailable("nobody is there")

    async def revoke_many(
        self, contexts: Sequence[LeaseContext], view: StorageView
    ) -> Mapping[str, HoldfastError | None]:
        self.calls.append(len(contexts))
        outcomes: dict[str, HoldfastError | None] = {}
        for context in contexts:
            number = context.private["number"]
            if number in self.rest:
                continue
            outcomes[context.lease_id] = self.failing.get(number)
            if outcomes[context.lease_id] is None:
                await self.revoke(context, view)
        return outcomes


async def test_external_revocations_are_batched_with_individual_failures() -> None:
    engine = BatchRevokingEngine()
    rig = await lease_node(engine)
    given = await asyncio.gather(*(issue_lease(rig) for _ in range(120)))
    numbers = [answer.data["number"] for answer in given if answer.data]
    engine.failing = dict.fromkeys(numbers[:3], Unavailable("it is locked"))
    engine.rest = {numbers[3], numbers[4]}
    engine.down = True
    rig.jobs.advance(60 + SLOT_S)
    await rig.jobs.expiration.step()
    assert rig.jobs.observer.queue == 120
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set(numbers), "what was put into the view before it failed is forgotten"
    assert rig.jobs.observer.revocations == {"failed": 120}
    engine.down = False
    rig.jobs.advance(20)
    for _ in range(5):
        await rig.jobs.expiration.step()
        await rig.jobs.expiration.wait_for_revocations()
    assert await live_credentials(rig) == {*engine.failing, *engine.rest}
    assert rig.jobs.observer.revocations == {"failed": 123, "revoked": 115}
    assert max(engine.calls) > 20
    engine.failing, engine.rest = {}, set()
    rig.jobs.advance(60)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert await count_lease_records(rig) == 0


async def test_oversized_revocation_batch_is_split() -> None:
    engine = FailingEngine()
    engine.pad = b"p" * 300_000
    rig = await lease_node(engine)
    for _ in range(20):
        await issue_lease(rig)
    rig.jobs.advance(60 + SLOT_S)
    await rig.jobs.expire_leases()
    assert rig.jobs.observer.revocations == {"revoked": 20}
    engine.pad = b"p" * 1_900_000  # two of these never fit
    for _ in range(3):
        await issue_lease(rig)
    rig.jobs.advance(60 + SLOT_S)
    await rig.jobs.expire_leases()
    assert rig.jobs.observer.revocations == {"revoked": 23}


async def test_leases_are_revoked_despite_write_conflicts() -> None:
    class Contended(LeaseEngine):
        rig: CoreNode
        calls = 0

        async def revoke(self, context: LeaseContext, view: StorageView) -> None:
            await super().revoke(context, view)
            self.calls += 1
            if self.calls <= 40:  # invalidates earlier reads of the role
                await self.rig.ask("update", "lease/config/r", {"ttl": "60s"})

    engine = Contended()
    rig = engine.rig = await lease_node(engine)
    for _ in range(10):
        await issue_lease(rig)
    rig.jobs.advance(60 + SLOT_S)
    await rig.jobs.expire_leases()
    rig.jobs.advance(20)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()
    assert rig.jobs.observer.revocations["revoked"] == 10


async def test_lease_list_and_prefix_revocation_require_permission() -> None:
    rig = await lease_node()
    text = 'path "sys/leases/*" { capabilities = ["read", "update", "list"] }'
    await rig.ask("update", "sys/policies/acl/some", {"policy": text})
    made = await rig.respond("update", "auth/token/create", {"policies": ["some"]})
    assert made.auth is not None
    token = str(made.auth["client_token"])
    for operation, path in (
        ("list", "sys/leases/lookup/lease"),
        ("update", "sys/leases/revoke-prefix/lease"),
        ("update", "sys/leases/revoke-force/lease"),
        ("update", "sys/leases/tidy"),
    ):
        with pytest.raises(PermissionDenied):
            await rig.ask(operation, path, token=token)
    given = await issue_lease(rig)
    await rig.ask("update", "sys/leases/lookup", {"lease_id": given.lease_id}, token=token)
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id}, token=token)


async def test_tidy_scans_all_leases_and_keeps_live_ones() -> None:
    rig = await lease_node()
    await issue_lease(rig)
    await rig.ask("update", "sys/leases/tidy")
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 1
