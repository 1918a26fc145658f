"""Changes of the replication state that coincide with each other, or with a report that the leader stores."""

import asyncio
from contextlib import suppress

import pytest
from msgspec.structs import replace
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import copy
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode, Role
from holdfast.proto.errors import Conflict, FailedPrecondition, PermissionDenied

AT_PRIMARY = {
    "invite": (lambda changes: changes.invite("new", ttl_s=60), lambda state: state.invitations[0].id == "new"),
    "limit": (lambda changes: changes.stop_writes_after(60), lambda state: state.stop_writes_after_s == 60),
    "demote": (lambda changes: changes.demote(), lambda state: state.role is Role.SECONDARY),
}


@pytest.mark.parametrize("name", AT_PRIMARY)
@virtual
async def test_a_command_at_the_primary_succeeds_while_a_report_is_stored(name: str) -> None:
    command, is_done = AT_PRIMARY[name]
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        primary = await a.leading()
        (secondary,) = primary.state_tracker.current.secondaries
        await asyncio.gather(
            primary.transitions.apply_secondary_report(secondary.id, replace(secondary.site, name="renamed"), ()),
            command(primary.transitions),
        )
        assert is_done(primary.state_tracker.current)


@pytest.mark.parametrize("promotes", [True, False])
@virtual
async def test_a_command_at_the_secondary_succeeds_while_a_report_is_stored(*, promotes: bool) -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        secondary = await b.leading()
        changes, state = secondary.transitions, secondary.state_tracker.current
        await asyncio.gather(
            changes._store(replace(state, primary=replace(state.primary, name="renamed"))),
            changes.promote(force=False) if promotes else changes.detach_from_primary(Mode.DR),
        )
        state = secondary.state_tracker.current
        assert (state.role, state.primary) == (Role.PRIMARY if promotes else Role.SECONDARY, None)


@virtual
async def test_update_primary_succeeds_while_a_report_is_stored() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        secondary = await b.leading()
        changes, state = secondary.transitions, secondary.state_tracker.current
        await asyncio.gather(
            changes._store(replace(state, primary=replace(state.primary, name="renamed"))),
            changes.follow(state.primary, state.epochs, "new id"),
        )
        assert secondary.state_tracker.current.secondary_id == "new id"


@virtual
async def test_update_primary_is_rejected_after_a_concurrent_promotion() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        secondary = await b.leading()
        changes, state = secondary.transitions, secondary.state_tracker.current
        _, error = await asyncio.gather(
            changes.promote(force=False), changes.follow(state.primary, state.epochs, "B"), return_exceptions=True
        )
        assert (type(error), secondary.state_tracker.current.role) == (FailedPrecondition, Role.PRIMARY)


@virtual
async def test_a_secondary_token_admits_only_one_of_two_concurrent_clusters() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        primary = await a.leading()
        site = primary.state_tracker.current.secondaries[0].site
        secret = await primary.transitions.invite("new", ttl_s=60)
        first, second = await asyncio.gather(
            *(primary.transitions.admit(secret, b"", replace(site, cluster_id=id_)) for id_ in ("one", "two")),
            return_exceptions=True,
        )
        assert (first.site.cluster_id, type(second)) == ("one", PermissionDenied)
        assert len(primary.state_tracker.current.secondaries) == 2


@pytest.mark.parametrize("delay_s", [0, 0.0002, 0.0004])
@virtual
async def test_a_demotion_does_not_undo_a_concurrent_key_rotation(delay_s: float) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        before = london.shared_keyring
        rotation = asyncio.create_task(london.rotate())
        await asyncio.sleep(delay_s)
        with suppress(Conflict):
            await london.parts["a"].transitions.demote()
        await rotation
        assert london.shared_keyring != before
