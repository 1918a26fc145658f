"""The GCP engine with a fake Google Cloud on loopback, written from Google's discovery documents."""

import asyncio
import base64
import copy
import json
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key, pkcs12
from support.fakes.google_cloud import UNIQUE_ID, GoogleCloud, google_cloud
from support.node.core_node import CoreNode
from support.node.engines import engine_node, mount_engine, mounted_node
from support.processes.interrupted import check_no_orphaned_credentials
from support.samples.gcp import BINDINGS, ENGINE

from holdfast.common import insecure
from holdfast.engines.gcp import GcpEngine, credential_issuer, provisioning
from holdfast.engines.gcp import client as google
from holdfast.engines.gcp.records import CONSISTENT_AFTER_S, PROPAGATION_S
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

pytestmark = pytest.mark.loopback_only

APP = "app@shop.iam.gserviceaccount.com"
ROLESET = {"project": "shop", "bindings": BINDINGS}
KEYS = {**ROLESET, "secret_type": "service_account_key"}


@pytest.fixture
def cloud(monkeypatch: pytest.MonkeyPatch) -> Iterator[GoogleCloud]:
    monkeypatch.setattr(google, "_PAUSE_S", 0.01)
    with google_cloud() as cloud:
        cloud.accounts[APP] = {}
        yield cloud


async def started(cloud: GoogleCloud, **written: dict[str, Any]) -> CoreNode:
    return await mounted_node(GcpEngine(), {"config": cloud.config(), **written})


async def test_roleset_creates_service_account_issues_tokens_and_is_deleted(cloud: GoogleCloud) -> None:
    cloud.slow_to_know = 2
    before = cloud.everything()
    rig = await started(cloud)
    await rig.ask("update", "gcp/roleset/ci", ROLESET)
    [email] = cloud.accounts.keys() - {ENGINE, APP}
    assert cloud.policies["shop"]["bindings"] == [{"role": "roles/viewer", "members": [f"serviceAccount:{email}"]}]
    cloud.slow_keys = 2
    given = await rig.ask("read", "gcp/roleset/ci/token")
    assert cloud.who(given["token"]) == email
    await rig.ask("update", "gcp/roleset/ci/rotate")
    rig.jobs.advance(20)
    await rig.jobs.run_periodic()
    [another] = cloud.accounts.keys() - {ENGINE, APP}
    assert another != email
    assert cloud.policies["shop"]["bindings"] == [{"role": "roles/viewer", "members": [f"serviceAccount:{another}"]}]
    assert cloud.who((await rig.ask("read", "gcp/roleset/ci/token"))["token"]) == another
    await rig.ask("delete", "gcp/roleset/ci")
    rig.jobs.advance(20)
    await rig.jobs.run_periodic()
    assert cloud.everything() == before | {"policies": {"shop": []}}


async def test_foreign_iam_conditions_are_preserved(cloud: GoogleCloud) -> None:
    condition = {"title": "this year", "expression": "request.time < timestamp('2030-01-01T00:00:00Z')"}
    theirs = {"role": "roles/viewer", "members": ["user:ada@example.com"], "condition": condition}
    cloud.policies["shop"] = {"version": 3, "etag": "0", "bindings": [theirs]}
    rig = await started(cloud)
    await rig.ask("update", "gcp/roleset/ci", KEYS)
    assert len(cloud.policies["shop"]["bindings"]) == 2
    await rig.ask("delete", "gcp/roleset/ci")
    rig.jobs.advance(20)
    await rig.jobs.run_periodic()
    assert cloud.policies["shop"] == {"version": 3, "etag": "2", "bindings": [theirs]}


async def test_service_account_key_expires_with_lease(cloud: GoogleCloud) -> None:
    rig = await started(cloud)
    await rig.ask("update", "gcp/roleset/ci", KEYS)
    given = await rig.respond("read", "gcp/roleset/ci/key", {"ttl": "30m"})
    assert given.lease_duration_s == 1800
    [email] = cloud.accounts.keys() - {ENGINE, APP}
    shown = json.loads(base64.b64decode(given.data["private_key_data"]))
    assert (shown["type"], shown["client_email"], shown["project_id"]) == ("service_account", email, "shop")
    assert set(cloud.accounts[email]) == {shown["private_key_id"]}
    other = engine_node(GcpEngine())  # authenticates to Google with the issued key
    await mount_engine(other, {"config": {**cloud.config(), "credentials": json.dumps(shown)}})
    await other.ask("update", "gcp/impersonated-account/app", {"service_account_email": APP})
    assert cloud.who((await other.ask("read", "gcp/impersonated-account/app/token"))["token"]) == APP
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert cloud.accounts[email] == {}
    with pytest.raises(FailedPrecondition):
        await other.ask("read", "gcp/impersonated-account/app/token")


async def test_root_rotation_waits_for_key_propagation(cloud: GoogleCloud) -> None:
    rig = await started(cloud, **{"static-account/app": {"service_account_email": APP}})
    assert cloud.who((await rig.ask("read", "gcp/static-account/app/token"))["token"]) == APP
    await rig.ask("update", "gcp/config/rotate-root")
    assert len(cloud.accounts[ENGINE]) == 2
    rig.jobs.advance(2 * PROPAGATION_S + 10)
    await rig.jobs.run_periodic()
    assert len(cloud.accounts[ENGINE]) == 1
    assert "first" not in cloud.accounts[ENGINE]
    await rig.ask("update", "gcp/static-account/app/rotate-key")
    rig.jobs.advance(20)
    await rig.jobs.run_periodic()
    assert len(cloud.accounts[APP]) == 1


async def test_partially_created_account_is_deleted(cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(provisioning, "SETBACKS_MAX", 1)
    rig, before = await started(cloud), cloud.everything()
    cloud.slow_to_know = 10_000
    with pytest.raises(Unavailable, match="not propagated"):
        await rig.ask("update", "gcp/roleset/ci", ROLESET)
    with pytest.raises(FailedPrecondition, match="check the roles"):
        await rig.ask("update", "gcp/roleset/ci", {**ROLESET, "bindings": BINDINGS.replace("viewer", "mistyped")})
    rig.jobs.advance(CONSISTENT_AFTER_S + 10)
    await rig.jobs.run_periodic()
    assert cloud.everything()["accounts"] == before["accounts"]
    await rig.ask("update", "gcp/config", {**cloud.config(), "endpoint": "http://127.0.0.1:1/{service}"})
    with pytest.raises(Unavailable, match="cannot be reached"):
        await rig.ask("update", "gcp/roleset/ci", ROLESET)


STATIC = {"service_account_email": APP, "secret_type": "service_account_key", "bindings": BINDINGS}
GRANTED = [{"role": "roles/viewer", "members": [f"serviceAccount:{APP}"]}]


async def work_for(rig: CoreNode, minutes: int) -> None:
    for _ in range(minutes):
        rig.jobs.advance(70)
        await rig.jobs.run_periodic()


async def test_a_key_file_has_the_fields_that_googles_libraries_require(cloud: GoogleCloud) -> None:
    rig = await started(cloud, **{"static-account/app": STATIC})
    key_file = json.loads(base64.b64decode((await rig.ask("read", "gcp/static-account/app/key"))["private_key_data"]))
    assert key_file["client_id"] == UNIQUE_ID


@pytest.mark.parametrize(
    ("algorithm", "key_type", "bits"),
    [
        ("KEY_ALG_RSA_1024", "TYPE_GOOGLE_CREDENTIALS_FILE", 1024),
        ("KEY_ALG_RSA_1024", "TYPE_PKCS12_FILE", 1024),
        ("KEY_ALG_UNSPECIFIED", "TYPE_UNSPECIFIED", 2048),
    ],
)
async def test_a_key_has_the_requested_algorithm_and_type(
    cloud: GoogleCloud, algorithm: str, key_type: str, bits: int
) -> None:
    rig = await started(cloud, **{"static-account/app": STATIC})
    response = await rig.respond(
        "update", "gcp/static-account/app/key", {"key_algorithm": algorithm, "key_type": key_type}
    )
    content = base64.b64decode(response.data["private_key_data"])
    if key_type == "TYPE_PKCS12_FILE":
        key = pkcs12.load_key_and_certificates(content, b"notasecret")[0]
    else:
        key = load_pem_private_key(json.loads(content)["private_key"].encode(), None)
    assert (key.key_size, response.data["key_algorithm"]) == (bits, f"KEY_ALG_RSA_{bits}")
    assert response.data["key_type"] == key_type.replace("UNSPECIFIED", "GOOGLE_CREDENTIALS_FILE")
    assert bool(response.warnings) == (bits == 1024)


async def test_a_weak_key_can_be_forbidden(cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    rig = await started(cloud, **{"static-account/app": STATIC})
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match="too weak"):
        await rig.ask("update", "gcp/static-account/app/key", {"key_algorithm": "KEY_ALG_RSA_1024"})
    assert not cloud.accounts[APP]


async def test_a_repeated_write_continues_with_an_account_that_propagates_slowly(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(provisioning, "SETBACKS_MAX", 1)
    rig, cloud.slow_to_know = await started(cloud), 2 * google._ATTEMPTS
    for _ in range(2):
        with pytest.raises(Unavailable, match="not propagated"):
            await rig.ask("update", "gcp/roleset/ci", ROLESET)
        await work_for(rig, 2)
    await rig.ask("update", "gcp/roleset/ci", ROLESET)
    [email] = cloud.accounts.keys() - {ENGINE, APP}
    await work_for(rig, 10)
    assert cloud.who((await rig.ask("read", "gcp/roleset/ci/token"))["token"]) == email


@pytest.mark.parametrize("response_lost", [False, True])
async def test_a_key_that_has_not_propagated_is_deleted_later(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch, response_lost: bool
) -> None:
    rig = await started(cloud, **{"static-account/app": STATIC})
    if response_lost:
        monkeypatch.setattr(credential_issuer, "key_file", lambda *_: 1 / 0)
        with pytest.raises(Unavailable):
            await rig.ask("read", "gcp/static-account/app/key")
    else:
        lease_id = (await rig.respond("read", "gcp/static-account/app/key")).lease_id
        await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": False})
    cloud.stale_keys = 4
    await rig.jobs.expire_leases()
    assert len(cloud.accounts[APP]) == 1
    await work_for(rig, 4)
    assert cloud.accounts[APP] == {}


async def test_a_cleanup_does_not_revoke_the_roles_of_a_stored_account(cloud: GoogleCloud) -> None:
    rig = await started(cloud, **{"static-account/app": STATIC})
    await rig.ask("delete", "gcp/static-account/app")
    await rig.ask("update", "gcp/static-account/other", STATIC)
    await work_for(rig, 2)
    assert cloud.policies["shop"]["bindings"] == GRANTED
    await rig.ask("delete", "gcp/static-account/other")
    await work_for(rig, 1)
    assert cloud.policies["shop"]["bindings"] == []


@pytest.mark.parametrize("overlapped", ["cleanup", "write"])
async def test_a_cleanup_that_overlaps_with_a_write_leaves_the_roles(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch, overlapped: str
) -> None:
    rig, loop, bind = (
        await started(cloud, **{"static-account/app": STATIC}),
        asyncio.get_running_loop(),
        google.GoogleClient.bind,
    )
    await rig.ask("delete", "gcp/static-account/app")
    rig.jobs.advance(20)
    outer, inner = rig.jobs.run_periodic(), rig.ask("update", "gcp/static-account/app", STATIC)
    if overlapped == "write":
        outer, inner = inner, outer

    def bind_with_overlap(*args: Any, **options: Any) -> None:
        monkeypatch.setattr(google.GoogleClient, "bind", bind)
        if overlapped == "write":
            bind(*args, **options)
        asyncio.run_coroutine_threadsafe(inner, loop).result()
        if overlapped == "cleanup":
            bind(*args, **options)

    monkeypatch.setattr(google.GoogleClient, "bind", bind_with_overlap)
    await outer
    await work_for(rig, 2)
    assert cloud.policies["shop"]["bindings"] == GRANTED


@pytest.mark.parametrize("path", ["static-account/app", "roleset/app"])
async def test_a_renewal_checks_the_account_and_the_maximum_ttl_again(cloud: GoogleCloud, path: str) -> None:
    rig = await started(cloud, **{path: KEYS if path.startswith("roleset") else STATIC})
    renewal = {"lease_id": (await rig.respond("read", f"gcp/{path}/key")).lease_id, "increment": "2h"}
    await rig.ask("update", "gcp/config", {"max_ttl": "10m"})
    assert 590 < (await rig.respond("update", "sys/leases/renew", renewal)).lease_duration_s <= 600
    await rig.ask("update", f"gcp/{path}", {"bindings": BINDINGS.replace("viewer", "editor")})
    with pytest.raises(FailedPrecondition, match="cannot be renewed"):
        await rig.ask("update", "sys/leases/renew", renewal)
    await rig.ask("delete", f"gcp/{path}")
    with pytest.raises(FailedPrecondition, match="deleted"):
        await rig.ask("update", "sys/leases/renew", renewal)


@pytest.mark.slow
async def test_interrupted_creation_leaves_no_key(cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    there = {"service_account_email": APP, "secret_type": "service_account_key"}
    written = {"config": cloud.config(), "static-account/app": there}
    ask = ("update", "static-account/app/key", {})
    assert await check_no_orphaned_credentials(monkeypatch, GcpEngine, written, ask, cloud.everything) >= 2


@pytest.mark.slow
async def test_interrupted_creation_leaves_no_account(cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    cloud.policies["shop"] = {"etag": "0", "bindings": []}
    ask = ("update", "roleset/ci", ROLESET)
    written = {"config": cloud.config()}
    steps = await check_no_orphaned_credentials(monkeypatch, GcpEngine, written, ask, cloud.everything, leased=False)
    assert steps >= 6


async def test_parallel_rolesets_take_turns_at_one_policy(cloud: GoogleCloud) -> None:
    rig = await started(cloud)
    await asyncio.gather(*(rig.ask("update", f"gcp/roleset/r{number}", KEYS, timeout_s=90) for number in range(6)))
    assert len(cloud.grants()) == cloud.calls["cloudresourcemanager.projects.setIamPolicy"] == 6


async def test_a_write_continues_after_conflicts_throttling_and_propagation(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(provisioning, "_THROTTLED_S", 0)
    rig = await started(cloud)
    cloud.conflicts = google._CONFLICT_ATTEMPTS
    cloud.slow_to_know = google._ATTEMPTS
    cloud.errors["cloudresourcemanager.projects.getIamPolicy"] = [429]
    await rig.ask("update", "gcp/roleset/ci", KEYS, timeout_s=90)
    await work_for(rig, 2)
    assert len(cloud.grants()) == cloud.calls["iam.projects.serviceAccounts.create"] == 1


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_a_grant_that_existed_before_stays(cloud: GoogleCloud, is_interrupted: bool) -> None:
    cloud.policies["shop"] = {"etag": "0", "bindings": copy.deepcopy(GRANTED)}
    rig = await started(cloud)
    cloud.lost_responses["cloudresourcemanager.projects.setIamPolicy"] = int(is_interrupted)
    both = STATIC | {"bindings": BINDINGS.replace("]", ', "roles/editor"]')}
    with pytest.raises(Unavailable) if is_interrupted else nullcontext():
        await rig.ask("update", "gcp/static-account/app", both)
    await rig.ask("update", "gcp/static-account/twin", both)
    assert len(cloud.grants()) == 2
    for name in ("app", "twin"):
        await rig.ask("delete", f"gcp/static-account/{name}")
    await work_for(rig, 2)
    assert cloud.policies["shop"]["bindings"] == GRANTED
