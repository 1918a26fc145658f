"""Schedules resume after a fast clock has stored their times. The simulation of wrong clocks has further ones."""

import pytest
from cryptography import x509
from support.node.engines import mounted_node

from holdfast.core.background import schedule_review
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine

YEAR_S = 365 * 86400


async def test_new_leader_reviews_every_page_of_an_index(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schedule_review, "PAGE", 2)
    keys = {f"keys/{name}": {"auto_rotate_period": "24h"} for name in "abcde"}
    node = await mounted_node(TransitEngine(), keys)
    await node.jobs.run_periodic(-YEAR_S)
    assert [(await node.ask("read", f"transit/{path}"))["latest_version"] for path in keys] == [2] * 5


async def test_managed_certificate_that_is_not_yet_valid_is_renewed() -> None:
    policy = {"subject": "CN=example.com", "key_type": "ec"}
    node = await mounted_node(PkiEngine(), {"managed/certificates/web": policy})
    await node.jobs.run_periodic(-YEAR_S)
    latest = await node.ask("read", "pki/managed/certificates/web/latest")
    certificate = x509.load_pem_x509_certificate(latest["certificate"].encode())
    assert certificate.not_valid_before_utc.timestamp() <= node.time
    assert latest["version"] == 2


async def test_auto_tidy_runs_although_its_last_run_is_in_the_future() -> None:
    node = await mounted_node(PkiEngine(), {"config/auto-tidy": {"enabled": True, "tidy_cert_store": True}})
    await node.jobs.run_periodic()
    first = (await node.ask("read", "pki/tidy-status"))["time_started"]
    node.jobs.advance(-YEAR_S)
    await node.jobs.run_periodic(60)
    assert (await node.ask("read", "pki/tidy-status"))["time_started"] < first


async def test_oidc_key_rotates_one_period_after_the_correction() -> None:
    node = await mounted_node(TransitEngine(), {})
    await node.ask("update", "identity/oidc/key/app", {"algorithm": "ES256", "rotation_period": "24h"})
    await node.ask("update", "identity/oidc/role/app", {"key": "app"})
    before = await node.respond("read", "identity/oidc/.well-known/keys")
    for step_s in (-YEAR_S, 86400):
        node.jobs.advance(step_s)
        while await node.jobs.housekeeper.step():
            pass
    after = await node.respond("read", "identity/oidc/.well-known/keys")
    assert after.raw != before.raw
