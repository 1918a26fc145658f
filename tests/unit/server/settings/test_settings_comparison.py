"""Members and clusters whose settings differ, on whole nodes in virtual time."""

import asyncio
from typing import Any

import pytest
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, create_members, run_sites

from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.server.config import AuditDeviceSettings, AuditSettings
from holdfast.server.settings.comparison import EVERY_S

UNAUDITED = ["replication.audit (the secondary paris has no audit device)"]


async def restart(site: Site, **settings: Any) -> None:
    site.cluster.settings = settings
    site.cluster.crash()
    await site.cluster.start()
    await asyncio.sleep(3)
    await site.cluster.unseal()
    await asyncio.sleep(3)


async def read(site: Site, path: str) -> dict[str, Any]:
    return (await site.cluster.request("read", path, token=site.token, timeout_s=30)).data


async def differences(*sites: Site) -> list[list[str]]:
    await asyncio.sleep(3 * EVERY_S)
    statuses = [await read(site, "sys/service-status") for site in sites]
    assert all(status["ready"] for status in statuses)
    return [status.get("differing_settings", []) for status in statuses]


async def invite(primary: Site, base: str = PERFORMANCE) -> str:
    await primary.write(f"{base}/primary/enable")
    return (await primary.write(f"{base}/primary/secondary-token", id="paris"))["token"]


async def activate(site: Site, token: str, base: str = PERFORMANCE, **data: Any) -> str:
    """Enable a secondary, and return the warnings."""
    data["token"] = token
    response = await site.cluster.request("update", f"{base}/secondary/enable", data, token=site.token, timeout_s=30)
    await site.until(lambda status: status["whole"], base)
    return " ".join(response.warnings)


def test_rolling_change_is_reported_until_it_ends_and_leaders_ttl_applies() -> None:
    async def token_ttl(site: Site) -> int:
        created = await site.cluster.request("update", "auth/token/create", {"policies": ["p"]}, token=site.token)
        return created.auth["lease_duration"]

    async def scenario(first: Site, second: Site) -> None:
        await restart(second, max_lease_ttl="1h")
        assert await differences(first, second) == [[f"max_lease_ttl (on {site.cluster})"] for site in (second, first)]
        public = (await first.cluster.request("read", "sys/seal-status")).data
        assert public["differing_settings"] == ["max_lease_ttl"]
        for _ in range(3):
            await first.write("sys/step-down")
            ttls_s = [await token_ttl(site) for site in (first, second)]
            assert ttls_s == [3600 if second.cluster.running_node().consensus.raft.leads() else 768 * 3600] * 2
            await asyncio.sleep(3)
        await restart(first, max_lease_ttl=3600)
        assert await differences(first, second) == [[], []]

    run_sites(scenario, create=create_members)


def test_secondary_inherits_devices_that_are_not_local_and_keeps_its_own() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        receiver = await london.enable_audit("first")
        await london.write("sys/audit/second", type="second", local=True)
        await london.enable_audit("third")
        await paris.write("sys/audit/own", type="third")
        assert "audit" not in await activate(paris, await invite(london))
        assert set(await read(paris, "sys/audit")) == {"first/", "own/"}
        await paris.put("a")
        assert "secret/data/x" in str(receiver.entries)
        assert await differences(london, paris) == [[], []]

    run_sites(scenario)


def test_unusable_device_stops_activation_before_data_and_token_are_spent() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await london.enable_audit("first")
        receiver = await london.enable_audit("second")
        await london.put("london")
        await paris.put("paris")
        token = await invite(london)
        receiver.lost = True
        with pytest.raises(FailedPrecondition, match=r"audit device second/.*skip_audit_devices"):
            await activate(paris, token, confirm="paris")
        assert (await paris.get(), await read(paris, "sys/audit")) == ("paris", {})
        receiver.lost = False
        await activate(paris, token, confirm="paris")
        assert (await paris.get(), len(await read(paris, "sys/audit"))) == ("london", 2)

    run_sites(scenario)


def test_revoked_token_obtains_no_devices() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await london.enable_audit("first")
        token = await invite(london)
        await london.write(f"{PERFORMANCE}/primary/revoke-secondary", id="paris")
        with pytest.raises(PermissionDenied):
            await activate(paris, token)
        assert await read(paris, "sys/audit") == {}

    run_sites(scenario)


def test_unaudited_secondary_is_reported_on_both_sides_until_it_has_a_device() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await london.enable_audit("first")
        assert "has no audit device" in await activate(paris, await invite(london), skip_audit_devices=True)
        assert await differences(london, paris) == [UNAUDITED, UNAUDITED]
        metrics = paris.cluster.running_node().base.metrics.exposition()
        assert b'holdfast_replication_secondary_unaudited{secondary="paris"} 1.0' in metrics
        await paris.enable_audit("second")
        assert await differences(london, paris) == [[], []]

    run_sites(scenario)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_activation_names_what_only_the_primarys_file_has(base: str) -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await restart(london, max_lease_ttl="1h", audit=AuditSettings(devices=(AuditDeviceSettings(type="first"),)))
        warnings = await activate(paris, await invite(london, base), base)
        assert "differs from the primary's in max_lease_ttl:" in warnings
        assert "has no audit device" in warnings
        assert await differences(london) == [UNAUDITED]

    run_sites(scenario)
