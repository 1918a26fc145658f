"""A PKI mount on a performance secondary, and after a restore or a promotion."""

import asyncio

import pytest
from cryptography.x509.ocsp import OCSPCertStatus, OCSPResponseStatus
from support.ca_histories.material import DAY_S, Party, name_of
from support.ca_histories.verifiers import query_ocsp
from support.node.pki import WEB, crl, crl_number, import_ca, issued, run_periodic_work
from support.virtual.clusters import primary_and_secondary
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import Unavailable


async def enable_pki(primary, secondary):
    ca = Party(name_of("Root"), primary.time)
    await primary.ask("update", "sys/mounts/pki", {"type": "pki"})
    await import_ca(primary, ca.bundle)
    await advance(primary, secondary)
    await secondary.catch_up(primary)
    return ca


async def advance(primary, secondary):
    await run_periodic_work(primary)
    primary.time += 60
    secondary.time = primary.time


@pytest.mark.parametrize("event", ["restore", "promotion"])
@virtual
async def test_crl_number_rises_although_a_revocation_is_lost(event):
    async with primary_and_secondary(PkiEngine()) as (primary, secondary):
        ca = await enable_pki(primary, secondary)
        assert crl_number(await crl(secondary)) == crl_number(await crl(primary))
        snapshot = await primary.cluster.snapshot()
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        await primary.ask("update", "pki/revoke", {"certificate": ca.issue().pem})
        numbers = [crl_number(await crl(primary))]
        if event == "restore":
            survivor = primary
            await primary.cluster.restore(snapshot)
        else:
            survivor = secondary
            await secondary.cluster.promote(Mode.PERFORMANCE, force=True)
            secondary.time += 1
        assert len(await crl(survivor)) == 0
        for _ in range(3):
            numbers.append(crl_number(await crl(survivor)))
            await asyncio.sleep(10)  # re-encrypting the records raises the number once more
            await advance(survivor, secondary)
        assert numbers[0] < numbers[1] < numbers[2] == numbers[3]


@virtual
async def test_stale_secondary_vouches_for_no_certificate():
    async with primary_and_secondary(PkiEngine()) as (primary, secondary):
        ca = await enable_pki(primary, secondary)
        revoked = ca.issue()
        await primary.ask("update", "pki/revoke", {"certificate": revoked.pem})
        await primary.ask("update", "pki/config/crl", {"max_staleness": "5m"})
        await secondary.catch_up(primary)
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        for _ in range(4):
            await crl(secondary)
            await advance(primary, secondary)
        with pytest.raises(Unavailable, match="max_staleness"):
            await crl(secondary)
        root = ca.root.certificate
        assert (
            await query_ocsp(secondary, ca.issue().certificate, root)
        ).response_status is OCSPResponseStatus.TRY_LATER
        assert (await query_ocsp(secondary, revoked.certificate, root)).certificate_status is OCSPCertStatus.REVOKED
        secondary.reconnect(primary)
        await secondary.catch_up(primary)
        assert len(await crl(secondary)) == 1
        primary.time += DAY_S
        assert len(await crl(primary)) == 1


@virtual
async def test_secondary_is_stale_after_a_day_unless_the_limit_is_lifted():
    async with primary_and_secondary(PkiEngine()) as (primary, secondary):
        await enable_pki(primary, secondary)
        assert (await primary.ask("read", "pki/config/crl"))["max_staleness"] == DAY_S
        secondary.time += DAY_S
        await crl(secondary)
        secondary.time += 3600
        with pytest.raises(Unavailable, match="max_staleness"):
            await crl(secondary)
        assert (await primary.ask("update", "pki/config/crl", {"max_staleness": 0}))["max_staleness"] == 0
        await secondary.catch_up(primary)
        await crl(secondary)


@virtual
async def test_secondary_overrides_the_shared_cluster_urls():
    async with primary_and_secondary(PkiEngine()) as (primary, secondary):
        await enable_pki(primary, secondary)
        path = "pki/config/cluster"
        shared = {"path": "https://a.test", "aia_path": "http://a.test"}
        await primary.ask("update", path, shared)
        assert await secondary.ask("update", path, {"path": "https://b.test"}) == shared | {"path": "https://b.test"}
        assert await primary.ask("read", path) == shared
        await secondary.ask("update", "pki/roles/r", WEB)
        await secondary.ask(
            "update", "pki/config/urls", {"ocsp_servers": "{{cluster_path}}", "enable_templating": True}
        )
        assert b"https://b.test" in (await issued(secondary)).tbs_certificate_bytes
        assert await secondary.ask("update", path, {"path": ""}) == shared
