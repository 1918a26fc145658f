"""Schedules resume after a fast clock has stored their times. The simulation of wrong clocks has further ones."""

import os
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest
from cryptography import x509
from support.node.engines import mounted_node

from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.aws.instances import Seen
from holdfast.auth.kerberos import KerberosMethod
from holdfast.core.background import schedule_review
from holdfast.core.plugin import obligations
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.helpers.crypto import hsm
from holdfast.core.plugin.helpers.due_index import DELAY_S_MAX, due_at, review_due
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import save
from holdfast.engines.gcp.engine import GcpEngine
from holdfast.engines.gcp.obligations import OBLIGATIONS, schedule_deletion
from holdfast.engines.gcp.records import CONSISTENT_AFTER_S, PendingDeletion
from holdfast.engines.pki import PkiEngine
from holdfast.engines.pki.acme.challenges import run_acme_step
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine

YEAR_S = 365 * 86400
NOW = datetime(2030, 1, 1, tzinfo=UTC)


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


async def test_retry_is_brought_forward_with_its_last_error() -> None:
    late = due_at(NOW.timestamp() + YEAR_S, "config", "root")
    view = MemoryView()
    view.put(late, b"refused")
    context = PeriodicContext(NOW, os.urandom, review=lambda _view, _folder, correct: correct(late.partition("/")[2]))
    assert await review_due(context, view, {})
    assert await view.get(late) is None
    assert await view.get(due_at(NOW.timestamp() + DELAY_S_MAX, "config", "root")) == b"refused"


@pytest.mark.parametrize("may_purge", [False, True])
@pytest.mark.parametrize(("plugin", "path"), [(KerberosMethod, "used/1-a"), (TransformEngine, "due/1/token:cards/a")])
async def test_expired_entry_is_removed_only_without_a_hold(plugin: type, path: str, may_purge: bool) -> None:
    view = MemoryView()
    view.put(path, b"1")
    view.commit()
    await plugin().periodic(PeriodicContext(NOW, os.urandom, may_purge=may_purge), view)
    assert (await view.get(path) is None) == may_purge


@pytest.mark.parametrize("may_purge", [False, True])
async def test_expired_acme_nonce_is_removed_only_without_a_hold(may_purge: bool) -> None:
    view = MemoryView()
    view.put("acme/used/1/a", b"")
    view.commit()
    await run_acme_step(PeriodicContext(NOW, os.urandom, may_purge=may_purge), view)
    assert (await view.get("acme/used/1/a") is None) == may_purge


@pytest.mark.parametrize("may_purge", [False, True])
async def test_sweep_of_the_aws_access_list_waits_for_a_hold_but_not_for_a_future_time(may_purge: bool) -> None:
    method = AwsMethod()
    view = MemoryView()
    await method.periodic(PeriodicContext(NOW + timedelta(seconds=YEAR_S), os.urandom), view)
    save(view, "instances/i-1", Seen(role="app", nonce=b"", pending_time="", created=1, updated=1, expires_at=2))
    view.commit()
    await method.periodic(PeriodicContext(NOW, os.urandom, may_purge=may_purge), view)
    assert (await view.get("instances/i-1") is None) == may_purge


async def test_gcp_deletion_is_brought_forward() -> None:
    future_s = NOW.timestamp() + YEAR_S
    latest_s = NOW.timestamp() + CONSISTENT_AFTER_S
    view = MemoryView()
    late = due_at(future_s, obligations.FOLDER, "a")
    await schedule_deletion(view, "a", PendingDeletion(email="a@example.com", writing_until=future_s), future_s)
    view.commit()
    context = PeriodicContext(NOW, os.urandom, review=lambda _view, _folder, correct: correct(late.partition("/")[2]))
    await GcpEngine().periodic(context, view)
    view.commit()
    await GcpEngine().periodic(PeriodicContext(NOW + timedelta(seconds=2 * CONSISTENT_AFTER_S), os.urandom), view)
    assert (await OBLIGATIONS.load(view, "a")).writing_until == latest_s + 2 * CONSISTENT_AFTER_S


async def test_unused_hsm_key_is_destroyed_after_the_usual_delay() -> None:
    module = mock.AsyncMock()
    view = MemoryView()
    hsm.mark_for_destruction(view, "label:01", int(NOW.timestamp()) + YEAR_S)
    for after_s, destroyed in ((0, 0), (hsm.TAKEN_S, 1)):
        view.commit()
        await hsm.destroy_leftover(module, PeriodicContext(NOW + timedelta(seconds=after_s), os.urandom), view)
        assert module.destroy.await_count == destroyed
