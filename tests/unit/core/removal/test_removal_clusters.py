"""Removals on complete clusters on virtual time: replication, a change of the leader, a restore, and subscriptions."""

import asyncio
from typing import Any
from unittest import mock

import pytest
from support.node.removals import ADMIN, REMOVAL
from support.virtual.notified_sites import SUBSCRIPTIONS, Inbox, ask, notified, put, subscribe
from support.virtual.restored_sites import REPAIR, restore, save
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, create_members, run_sites

from holdfast.core.removal.job import RemovalJob
from holdfast.proto.errors import PermissionDenied, Unauthenticated

UNSENT = f"{DR}/unsent"


async def add_people(site: Site) -> None:
    await site.write("sys/policies/acl/staff", policy=ADMIN)
    await site.write("sys/auth/people", type="approle")
    for name in ("ann", "bob"):
        await site.write(f"auth/people/role/{name}", role_id=name, token_policies="staff")
        await site.write(f"auth/people/role/{name}/custom-secret-id", secret_id=f"the-secret-id-of-{name}")


async def log_in(site: Site, name: str = "ann") -> Site:
    credentials = {"role_id": name, "secret_id": f"the-secret-id-of-{name}"}
    login = await site.cluster.request("update", "auth/people/login", credentials, timeout_s=30)
    return Site(site.cluster, login.auth["client_token"], site.receivers)


async def is_accepted(user: Site) -> bool:
    try:
        await ask(user, "read", "auth/token/lookup-self")
    except PermissionDenied, Unauthenticated:
        return False
    return True


async def start(site: Site, **options: bool) -> str:
    return (await site.write(f"{REMOVAL}/start", person="ann", **options))["person"]["id"]


async def reach(site: Site, entity_id: str, state: str) -> dict[str, Any]:
    async with asyncio.timeout(300):
        while (status := await ask(site, "read", f"{REMOVAL}/status/{entity_id}"))["state"] != state:  # noqa: ASYNC110
            await asyncio.sleep(0.5)
    return status


async def enable(site: Site, entity_id: str) -> None:
    """Restore a person everywhere, so that only a revocation rejects their tokens."""
    await site.write(f"{REMOVAL}/restore", person=entity_id)
    await asyncio.sleep(3)


async def follow(secondary: Site, primary: Site) -> Site:
    """Return an administrator's view of a new performance secondary."""
    await secondary.follow(primary, PERFORMANCE)
    return await log_in(secondary, "bob")


def test_disconnected_secondary_is_named_until_it_has_revoked_its_own_tokens() -> None:
    async def test(london: Site, paris: Site) -> None:
        await add_people(london)
        administrator = await follow(paris, london)
        users = [await log_in(site) for site in (london, paris)]
        london.disconnect(paris)
        ann = await start(london)
        await reach(london, ann, "waiting_for_clusters")
        await asyncio.sleep(20)
        assert (await reach(london, ann, "waiting_for_clusters"))["unconfirmed_clusters"] == ["the secondary paris"]
        users.append(await log_in(paris))
        london.cluster.network.cut.clear()
        await reach(london, ann, "complete")
        assert (await reach(administrator, ann, "complete"))["revoked"]["tokens"] == 2
        await enable(london, ann)
        assert [await is_accepted(user) for user in (*users, administrator)] == [False, False, False, True]

    run_sites(test)


def test_repetition_keeps_revoke_created_for_a_disconnected_secondary() -> None:
    async def test(london: Site, paris: Site) -> None:
        await add_people(london)
        administrator = await follow(paris, london)
        await (await log_in(paris)).write("auth/token/create-orphan")
        await asyncio.sleep(3)
        london.disconnect(paris)
        for options in ({"revoke_created": True}, {}):
            ann = await start(london, **options)
            await reach(london, ann, "waiting_for_clusters")
        london.cluster.network.cut.clear()
        await reach(london, ann, "complete")
        assert (await administrator.write(f"{REMOVAL}/preview", person="ann"))["created"] == []

    run_sites(test)


def test_removal_at_a_secondary_reaches_the_primary_and_replicated_creations() -> None:
    async def test(london: Site, paris: Site) -> None:
        await add_people(london)
        administrator = await follow(paris, london)
        users = [await log_in(site) for site in (london, paris)]
        await users[1].write("auth/people/role/bob/secret-id")
        await users[1].write("auth/token/access-key", policies=["default"], no_parent=True, all_regions=True)
        await users[1].write("auth/token/create-orphan")
        ann = await start(administrator, revoke_created=True)
        statuses = [await reach(site, ann, "complete") for site in (administrator, london)]
        assert [status["revoked"]["created"] for status in statuses] == [1, 2]
        assert (await administrator.write(f"{REMOVAL}/preview", person="ann"))["created"] == []
        await enable(london, ann)
        assert [await is_accepted(user) for user in users] == [False, False]

    run_sites(test)


def test_promoted_secondary_finishes_a_removal_that_the_primary_only_stored() -> None:
    async def test(london: Site, berlin: Site) -> None:
        await add_people(london)
        await berlin.follow(london, DR)
        token = (await log_in(london)).token
        with mock.patch.object(RemovalJob, "_advance", return_value=False):
            ann = await start(london)
            await asyncio.sleep(5)
            london.cluster.crash()
        await berlin.recover(f"{DR}/secondary/promote")
        assert (await reach(berlin, ann, "complete"))["revoked"]["tokens"] == 1
        await enable(berlin, ann)
        assert not await is_accepted(Site(berlin.cluster, token, berlin.receivers))

    run_sites(test)


def test_removal_that_a_failover_lost_is_carried_out_once_it_is_applied() -> None:
    async def test(london: Site, berlin: Site) -> None:
        await add_people(london)
        await berlin.follow(london, DR)
        before = await log_in(london)
        await asyncio.sleep(5)
        london.disconnect(berlin)
        ann = await start(london)
        await reach(london, ann, "complete")
        await berlin.recover(f"{DR}/secondary/promote")
        users = [Site(berlin.cluster, before.token, berlin.receivers), await log_in(berlin)]
        london.cluster.network.cut.clear()
        await london.until(lambda status: status.get("whole") and status["has_unsent"])
        for path in (f"identity/entity/id/{ann}", REMOVAL):
            await london.write(UNSENT, path=path, force=True)
        listed = [change["path"] for change in (await ask(london, "read", UNSENT))["changes"]]
        assert [path for path in listed if "removal" in path] == []
        await reach(berlin, ann, "complete")
        await enable(berlin, ann)
        assert [await is_accepted(user) for user in users] == [False, False]

    run_sites(test)


def test_plain_apply_repeats_an_unsent_removal() -> None:
    async def test(london: Site, berlin: Site) -> None:
        await add_people(london)
        await berlin.follow(london, DR)
        await log_in(london)
        await asyncio.sleep(5)
        london.disconnect(berlin)
        ann = await start(london)
        await berlin.recover(f"{DR}/secondary/promote")
        user = await log_in(berlin)
        london.cluster.network.cut.clear()
        await london.until(lambda status: status.get("whole") and status["has_unsent"])
        result = await london.write(UNSENT)
        (row,) = (row for row in result["applied"] if row["path"].startswith(REMOVAL))
        assert (row["action"], result["remaining"]) == ("revoke", 0)
        assert "(ann)" in row["name"]
        await reach(berlin, ann, "complete")
        await enable(berlin, ann)
        assert not await is_accepted(user)

    run_sites(test)


def test_primarys_removal_runs_again_after_an_apply() -> None:
    async def test(london: Site, berlin: Site) -> None:
        await add_people(london)
        await berlin.follow(london, DR)
        ann = await log_in(london)
        await asyncio.sleep(5)
        london.disconnect(berlin)
        created = await ann.write("auth/people/role/bob/secret-id")
        await berlin.recover(f"{DR}/secondary/promote")
        entity_id = await start(berlin, revoke_created=True)
        await reach(berlin, entity_id, "complete")
        london.cluster.network.cut.clear()
        await london.until(lambda status: status.get("whole") and status["has_unsent"])
        assert (await london.write(UNSENT, path="auth/people", force=True))["applied"]
        revoked = (await reach(berlin, entity_id, "complete"))["revoked"]
        assert (revoked["tokens"], revoked["created"]) == (1, 1)
        accessors = (await ask(berlin, "list", "auth/people/role/bob/secret-id"))["keys"]
        assert created["secret_id_accessor"] not in accessors

    run_sites(test)


def test_removal_and_deletion_outlast_a_failover_and_the_former_primarys_changes() -> None:
    async def test(london: Site, berlin: Site) -> None:
        await add_people(london)
        await berlin.follow(london, DR)
        tokens = [await ask(await log_in(london, name), "read", "auth/token/lookup-self") for name in ("ann", "bob")]
        ann, bob = (f"identity/entity/id/{token['entity_id']}" for token in tokens)
        await asyncio.sleep(5)
        london.disconnect(berlin)
        await london.write(ann, disabled=False, policies="staff")
        await ask(london, "delete", bob)
        await berlin.recover(f"{DR}/secondary/promote")
        later = await ask(await log_in(berlin, "bob"), "read", "auth/token/lookup-self")
        await reach(berlin, await start(berlin), "complete")
        london.cluster.network.cut.clear()
        await london.until(lambda status: status.get("whole") and status["has_unsent"])
        await london.write(UNSENT, path="identity", force=True, confirm=True)
        await asyncio.sleep(10)
        assert (await ask(berlin, "read", ann))["policies"] == ["staff"]
        with pytest.raises(PermissionDenied, match="removed"):
            await log_in(berlin)
        assert later["accessor"] not in (await ask(berlin, "list", "auth/token/accessors"))["keys"]

    run_sites(test)


def test_secondary_reports_what_was_created_there_and_sweeps_after_a_deletion() -> None:
    async def test(london: Site, paris: Site) -> None:
        await add_people(london)
        administrator = await follow(paris, london)
        await (await log_in(paris)).write("auth/token/create-orphan")
        ann = await start(london)
        (orphan,) = (await reach(london, ann, "incomplete"))["remaining"]
        assert (orphan["kind"], orphan["cluster"]) == ("orphan_token", "the secondary paris")
        await london.write(f"{REMOVAL}/start", person="ann", keep=orphan["id"])
        await reach(london, ann, "complete")

        await enable(london, ann)
        accessor = (await ask(await log_in(paris), "read", "auth/token/lookup-self"))["accessor"]
        await ask(london, "delete", f"identity/entity/id/{ann}")
        await asyncio.sleep(10)
        assert accessor not in (await ask(administrator, "list", "auth/token/accessors"))["keys"]

    run_sites(test)


def test_next_leader_carries_out_the_removal() -> None:
    async def test(leader: Site, follower: Site, _other: Site) -> None:
        await add_people(leader)
        user = await log_in(follower)
        ann = await start(follower)
        assert (await ask(leader, "read", f"{REMOVAL}/status/{ann}"))["state"] == "scanning"
        leader.cluster.crash()
        await asyncio.sleep(15)
        assert (await reach(follower, ann, "complete"))["revoked"]["tokens"] == 1
        await enable(follower, ann)
        assert not await is_accepted(user)

    run_sites(test, 3, create=create_members)


def test_repair_lists_a_removed_person_whom_a_restore_brought_back() -> None:
    async def list_changes(site: Site) -> set[str]:
        return {f"{change['effect']} {change['path']}" for change in (await ask(site, "read", REPAIR))["changes"]}

    async def test(site: Site) -> None:
        await add_people(site)
        user = await log_in(site)
        snapshot = await save(site)
        ann = await start(site)
        await reach(site, ann, "complete")
        await restore(site, snapshot, revive=True)
        assert f"revived identity/entity/id/{ann}" in await list_changes(site)
        await start(site)
        await reach(site, ann, "complete")
        assert await list_changes(site) == set()
        await enable(site, ann)
        assert not await is_accepted(user)

    run_sites(test, 1)


@notified()
async def test_subscriptions_end_even_if_the_person_is_restored(inbox: Inbox, site: Site) -> None:
    await add_people(site)
    rules = f'path "{SUBSCRIPTIONS}/*" {{ capabilities = ["create", "update"] }}'
    events = 'path "secret/*" {\ncapabilities = ["list", "subscribe"]\nsubscribe_event_types = ["*"]\n}'
    await site.write("sys/policies/acl/staff", policy=f"{ADMIN}\n{rules}\n{events}")
    for name in ("ann", "bob"):
        await subscribe(await log_in(site, name), name)
    ann = await start(site)
    assert (await reach(site, ann, "complete"))["deleted_subscriptions"] == [f"{SUBSCRIPTIONS}/ann"]
    await enable(site, ann)
    await put(site, "db")
    await asyncio.sleep(10)
    assert {attempt.message["data"]["subscription"] for attempt in inbox.attempts} == {"bob"}
