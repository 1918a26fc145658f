"""A restore ends nothing that was renewed or orphaned since its snapshot, and revives nothing with a namespace."""

import asyncio
from typing import Any
from unittest import mock

import pytest
from support.virtual.recovery_judge.kinds import KINDS, create_plugins
from support.virtual.recovery_judge.subjects import REJECTIONS, Subject
from support.virtual.restored_sites import REPAIR, read, restore, run_with_only, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.auth.userpass import UserpassMethod
from holdfast.core.tokens import merging


async def create_token(site: Site, parent: str = "", namespace: str = "", **data: Any) -> str:
    created = await site.cluster.request("update", f"{namespace}auth/token/create", data, token=parent or site.token)
    return str(created.auth["client_token"])


async def works(site: Site, path: str, /, **data: Any) -> bool:
    try:
        response = await site.cluster.request("update", path, data, token=site.token)
    except REJECTIONS:
        return False
    found = response.data or {}
    return found.get("state", "held") == "held" and found.get("ttl") != 0


@pytest.mark.parametrize("revive", [False, True])
def test_what_was_renewed_outlives_its_term_in_the_snapshot(revive: bool) -> None:
    async def test(site: Site) -> None:
        await site.write("sys/mounts/db", type="database")
        role = Subject("", KINDS["database role"], {"name": "web", "mount": "db"}, has_own_mount=False)
        await role.run(site, [*role.kind.setup, *role.kind.create])
        await site.write("db/roles/web", default_ttl="40s", max_ttl="24h")
        token, idle, parent = [await create_token(site, ttl="40s") for _ in range(3)]
        orphan = await create_token(site, parent, ttl="1h")
        renewed, expired, revoked = [
            (await site.cluster.request("read", "db/creds/web", token=token)).lease_id for _ in range(3)
        ]
        await site.write("sys/leases/renew", lease_id=revoked, increment="1h")
        snapshot = await save(site)
        await site.write("auth/token/renew", token=token, increment="1h")
        await site.write("sys/leases/renew", lease_id=renewed, increment="1h")
        await site.write("sys/leases/revoke", lease_id=revoked)
        await site.write("auth/token/revoke-orphan", token=parent)
        await asyncio.sleep(60)

        for _ in range(2):
            await restore(site, snapshot, revive=revive)
            await asyncio.sleep(20)
            tokens = [await works(site, "auth/token/lookup", token=one) for one in (token, orphan, idle, parent)]
            assert tokens == [True, True, False, False]
            leases = [await works(site, "sys/leases/lookup", lease_id=one) for one in (renewed, expired, revoked)]
            assert leases == [True, False, revive]

    run_with_only(test, create_plugins())


def test_what_ended_before_its_namespace_was_deleted_stays_ended() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/namespaces/team")
        await site.write("team/sys/auth/people", type="userpass")
        for name in ("ann", "bob"):
            await site.write(f"team/auth/people/users/{name}", password="password")
            assert await works(site, f"team/auth/people/login/{name}", password="password")
        leaked = await create_token(site, namespace="team/", policies="default", no_parent=True)
        snapshot = await save(site)
        await site.write("team/auth/token/revoke", token=leaked)
        await site.write("team/sys/person-removal/start", person="bob")
        await asyncio.sleep(10)
        await site.cluster.request("delete", "sys/namespaces/team", token=site.token)
        await asyncio.sleep(30)

        async def probe() -> list[bool]:
            logins = [
                await works(site, f"team/auth/people/login/{name}", password="password") for name in ("ann", "bob")
            ]
            return [*logins, await works(site, "team/auth/token/lookup", token=leaked)]

        await restore(site, snapshot)
        assert await probe() == [True, False, False]
        await restore(site, snapshot, revive=True)
        assert await probe() == [True, True, True]

    run_with_plugins(test, UserpassMethod)


def test_difference_that_does_not_list_the_orphans_spares_them() -> None:
    async def test(site: Site) -> None:
        orphaning, revoked = [await create_token(site, ttl="1h") for _ in range(2)]
        orphan, child = [await create_token(site, parent, ttl="1h") for parent in (orphaning, revoked)]
        snapshot = await save(site)
        await site.write("auth/token/revoke-orphan", token=orphaning)
        await site.write("auth/token/revoke", token=revoked)
        with mock.patch.object(merging, "_encode_spared", return_value={}):  # as release 0.9.0 stored it
            await restore(site, snapshot, revive=True)
        later = await create_token(site, revoked, ttl="1h")
        ids = [one["id"] for one in (await read(site, REPAIR))["differences"]]
        await site.write(f"{REPAIR}/apply", ids=ids, retire_revived=True)
        tokens = (orphan, orphaning, revoked, child, later)
        assert [one for one in tokens if await works(site, "auth/token/lookup", token=one)] == [orphan]

    run_with_plugins(test)
