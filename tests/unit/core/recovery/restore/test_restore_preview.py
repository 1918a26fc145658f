"""A preview lists the removals and revocations that a restore keeps, and a new cluster says that it knows none."""

from collections.abc import AsyncIterator

from support.virtual.restored_sites import reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.auth.userpass import UserpassMethod
from holdfast.core.request import Operation, Request, Response


async def preview(site: Site, file: bytes) -> Response:
    async def upload() -> AsyncIterator[bytes]:
        yield file

    request = Request(operation=Operation.UPDATE, path="", token=site.token)
    snapshot_id = await site.cluster.run(site.cluster.running_node().snapshots.load(request, upload()))
    data = {"snapshot": snapshot_id}
    return await site.cluster.request("update", "sys/storage/raft/snapshot-preview", data, token=site.token)


def test_preview_lists_what_the_restore_keeps_and_changes_nothing() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/auth/people", type="userpass")
        await site.write("auth/people/users/bob", password="password")
        await site.cluster.request("update", "auth/token/create", {"ttl": "1s"}, token=site.token)
        login = await site.cluster.request("update", "auth/people/login/bob", {"password": "password"})
        token = (await site.cluster.request("update", "auth/token/create", token=site.token)).auth
        snapshot = await save(site)
        await site.write("auth/token/revoke", token=login.auth["client_token"])
        await site.write("auth/token/revoke", token=token["client_token"])
        await site.write("sys/person-removal/start", person="bob")
        await site.put("later")

        previewed = await preview(site, snapshot)
        assert [row["kind"] for row in previewed.data["kept"]] == ["person", "token", "token"]
        assert f"auth/token/accessors/{token['accessor']}" in str(previewed.data["kept"])
        assert (previewed.data["kept_count"], previewed.data["is_complete"], previewed.warnings) == (3, True, ())
        assert await site.get() == "later"

        restored = await restore(site, snapshot)
        assert (restored["kept_count"], list(restored["warnings"])) == (3, [])
        assert await reported(site) == []

    run_with_plugins(test, UserpassMethod)


def test_new_cluster_says_that_it_cannot_know_them() -> None:
    async def test(lost: Site, new: Site) -> None:
        snapshot = await save(lost)
        previewed = await preview(new, snapshot)
        assert not previewed.data["is_complete"]
        assert "cannot know" in previewed.warnings[0]

    run_with_plugins(test, count=2)


def test_return_to_the_safety_copy_does_not_remove_a_person_who_had_returned() -> None:
    async def test(site: Site) -> None:
        await site.write("identity/entity", name="ann")
        await site.write("sys/person-removal/start", person="ann")
        snapshot = await save(site)
        await site.write("sys/person-removal/restore", person="ann")
        copy = await save(site)
        await restore(site, snapshot)
        assert (await preview(site, copy)).data["kept"] == []

    run_with_plugins(test)
