"""A pending removal survives a restore and a failover, and spares what the serving history uses."""

import asyncio
from typing import Any

import pytest
from support.node.attention import attention_items
from support.node.failover import Failover
from support.node.jobs import LeaderJobs
from support.node.legacy_obligations import legacy_obligations
from support.node.obligations import OBLIGATIONS, work_for
from support.samples.gcp import BINDINGS, FakeGoogle, credentials, one_key
from support.virtual.restored_sites import read, repair, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.engines.gcp import GcpEngine
from holdfast.proto.errors import Unreachable

PATH = "gcp/roleset/ci"
ROLESET = {"project": "shop", "bindings": BINDINGS, "secret_type": "service_account_key"}


class Google(FakeGoogle):
    can_delete = False

    def remove_account(self, *arguments: Any) -> bool:
        if not self.can_delete:
            raise Unreachable("Google is down")
        return super().remove_account(*arguments)

    def created(self) -> list[str]:
        return [email for email in self.accounts if email.startswith("vault")]


@pytest.mark.parametrize("is_disabled", [False, True])
@pytest.mark.parametrize("has_mount", [False, True])
def test_restore_keeps_a_later_obligation(has_mount: bool, is_disabled: bool) -> None:
    google = Google()

    async def test(site: Site) -> None:
        snapshot = await save(site)
        await site.write("sys/mounts/gcp", type="gcp")
        await site.write("gcp/config", credentials=credentials())
        if has_mount:
            snapshot = await save(site)
        await site.write(PATH, **ROLESET)
        await site.cluster.request("delete", PATH, token=site.token)
        if is_disabled:
            await site.cluster.request("delete", "sys/mounts/gcp", token=site.token)
        await restore(site, snapshot)
        google.can_delete = True
        if not has_mount and not is_disabled:
            await repair(site)
        await asyncio.sleep(100)
        assert google.created() == []

    run_with_plugins(test, lambda: GcpEngine(google, one_key))


def test_replaced_account_that_a_restore_brings_back_is_deleted_after_the_repair() -> None:
    google = Google()

    async def test(site: Site) -> None:
        await site.write("sys/mounts/gcp", type="gcp")
        await site.write("gcp/config", credentials=credentials())
        await site.write(PATH, **ROLESET)
        snapshot = await save(site)
        await site.write(f"{PATH}/rotate")
        await restore(site, snapshot)
        google.can_delete = True
        await asyncio.sleep(100)
        assert len(google.created()) == 2
        await repair(site)
        await asyncio.sleep(100)
        assert google.created() == [(await read(site, PATH))["service_account_email"]]

    run_with_plugins(test, lambda: GcpEngine(google, one_key))


def test_account_that_a_restore_brings_back_with_its_disabled_mount_stays() -> None:
    google = Google()

    async def test(site: Site) -> None:
        await site.write("sys/mounts/gcp", type="gcp")
        await site.write("gcp/config", credentials=credentials())
        await site.write(PATH, **ROLESET)
        snapshot = await save(site)
        for path in (PATH, "sys/mounts/gcp"):
            await site.cluster.request("delete", path, token=site.token)
        await restore(site, snapshot)
        google.can_delete = True
        await asyncio.sleep(100)
        assert google.created() == [(await read(site, PATH))["service_account_email"]]
        assert "brought back the record that uses it" in str(await read(site, OBLIGATIONS))

    run_with_plugins(test, lambda: GcpEngine(google, one_key))


async def start_sites(google: Google) -> Failover:
    engine = GcpEngine(google, one_key)
    sites = await Failover.start(engine)
    sites.paris.jobs = LeaderJobs(sites.paris, [engine])
    await sites.london.ask("update", "sys/mounts/gcp", {"type": "gcp"})
    await sites.london.ask("update", "gcp/config", {"credentials": credentials()})
    return sites


@pytest.mark.parametrize("is_disabled", [False, True])
async def test_unsent_obligation_is_applied_although_other_changes_conflict(is_disabled: bool) -> None:
    google = Google()
    sites = await start_sites(google)
    await sites.promote()
    await sites.london.ask("update", "gcp/config", {"ttl": "1h"})
    await sites.london.ask("update", PATH, ROLESET)
    await sites.london.ask("delete", PATH)
    if is_disabled:
        await sites.london.ask("delete", "sys/mounts/gcp")
    await sites.unsent.apply("" if is_disabled else "gcp/obligations", force=True)
    google.can_delete = True
    await work_for(sites.paris, 2)
    assert google.created() == []


async def test_unsent_obligation_waits_while_the_primary_has_the_roleset() -> None:
    google = Google()
    sites = await start_sites(google)
    await sites.london.ask("update", PATH, ROLESET)
    await sites.promote()
    await sites.london.ask("delete", PATH)
    await sites.unsent.apply("gcp/obligations", force=True)
    google.can_delete = True
    await work_for(sites.paris, 1)
    assert [item["detail"] for item in await attention_items(sites.paris)] == google.created() != []


async def test_unsent_obligation_of_a_skipped_removal_spares_the_account_of_the_primary() -> None:
    google = Google()
    sites = await start_sites(google)
    await sites.london.ask("update", PATH, ROLESET)
    await sites.promote()
    for path in (PATH, "sys/mounts/gcp"):
        await sites.london.ask("delete", path)
    await sites.unsent.apply()
    google.can_delete = True
    await work_for(sites.paris, 2)
    assert google.created() == [(await sites.paris.ask("read", PATH))["service_account_email"]]


async def test_unsent_obligation_names_its_object_if_the_primary_has_disabled_the_mount() -> None:
    google = Google()
    sites = await start_sites(google)
    await sites.promote()
    await sites.london.ask("update", PATH, ROLESET)
    await sites.london.ask("delete", PATH)
    await sites.paris.ask("delete", "sys/mounts/gcp")
    await work_for(sites.paris, 1)
    (email,) = google.created()
    assert any(email in change["reason"] for change in (await sites.unsent.apply()).skipped)


@pytest.mark.parametrize("writes_in_snapshot", [0, 2, 3])
def test_restore_of_legacy_queues_leaves_nothing_unlisted(writes_in_snapshot: int) -> None:
    google = Google()
    writes = [("sys/mounts/gcp", {"type": "gcp"}), ("gcp/config", {"credentials": credentials()}), (PATH, ROLESET)]

    async def test(site: Site) -> None:
        with legacy_obligations():
            for path, data in writes[:writes_in_snapshot]:
                await site.write(path, **data)
            snapshot = await save(site)
            for path, data in writes[writes_in_snapshot:]:
                await site.write(path, **data)
            (replaced,) = google.created()
            await site.write(f"{PATH}/rotate")
        await restore(site, snapshot)
        google.can_delete = True
        await repair(site)
        await asyncio.sleep(100)
        assert replaced not in google.created() or replaced in str(await read(site, OBLIGATIONS))

    run_with_plugins(test, lambda: GcpEngine(google, one_key))
