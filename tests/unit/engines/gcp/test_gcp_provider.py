"""Bindings in each style of Google's APIs, keys that Google creates, and Google's reasons for errors."""

import copy
import json
from base64 import b64decode
from collections.abc import Iterator
from typing import Any

import pytest
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.samples.gcp import BINDINGS, ENGINE

from holdfast.engines.gcp import GcpEngine
from holdfast.engines.gcp.keys import fingerprint
from holdfast.proto.errors import FailedPrecondition, Unavailable

pytestmark = pytest.mark.loopback_only

APP = "app@shop.iam.gserviceaccount.com"
STATIC = {"service_account_email": APP, "secret_type": "service_account_key"}
DATASET = "projects/shop/datasets/d"


@pytest.fixture
def cloud() -> Iterator[GoogleCloud]:
    with google_cloud() as cloud:
        cloud.add_account(APP)
        yield cloud


async def started(cloud: GoogleCloud) -> CoreNode:
    node = await mounted_node(GcpEngine(), {"config": cloud.config(), "static-account/app": STATIC})
    cloud.clock = lambda: node.time
    return node


async def bind(node: CoreNode, role: str, *resources: str) -> None:
    text = "\n".join(f'resource "{resource}" {{ roles = ["{role}"] }}' for resource in resources)
    await node.ask("update", "gcp/static-account/app", {"bindings": text})


async def run_removals(node: CoreNode) -> None:
    for _ in range(4):
        node.jobs.advance(3600)
        await node.jobs.expire_leases()
        await node.jobs.run_periodic()


async def test_roles_are_granted_and_revoked_in_each_style_of_api(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    resources = (
        "//run.googleapis.com/projects/shop/locations/eu/services/s",
        "//artifactregistry.googleapis.com/projects/shop/locations/eu/repositories/r",
        "https://www.googleapis.com/compute/v1/projects/shop/zones/z/instances/i",
        f"{DATASET}/tables/t",
        "buckets/b/objects/o",
    )
    await bind(node, "roles/viewer", *resources)
    assert len(cloud.grants()) == len(resources)
    await node.ask("delete", "gcp/static-account/app")
    await run_removals(node)
    assert cloud.grants() == set()


async def test_dataset_keeps_its_other_entries(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    others = [
        {"role": "OWNER", "specialGroup": "projectOwners"},
        {"role": "READER", "userByEmail": "ada@example.com"},
        {"role": "READER", "userByEmail": APP, "condition": {"expression": "false"}},
        {"view": {"projectId": "shop", "datasetId": "e", "tableId": "v"}},
    ]
    cloud.policies[DATASET] = {"etag": "0", "access": copy.deepcopy(others)}
    cloud.conflicts = 1
    await bind(node, "roles/bigquery.dataViewer", DATASET)
    assert cloud.policies[DATASET]["access"] == [*others, {"role": "READER", "userByEmail": APP}]
    await node.ask("delete", "gcp/static-account/app")
    await run_removals(node)
    assert cloud.policies[DATASET]["access"] == others


@pytest.mark.parametrize("is_revocation", [False, True])
async def test_policy_write_is_repeated_if_another_member_was_just_deleted(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch, *, is_revocation: bool
) -> None:
    node = await started(cloud)
    await bind(node, "roles/viewer", "projects/shop")
    other = "other@shop.iam.gserviceaccount.com"
    cloud.add_account(other)
    cloud.policies["shop"]["bindings"].append({"role": "roles/owner", "members": [f"serviceAccount:{other}"]})
    answer = cloud.answer

    def delete_before_write(method: str, path: str, *request: Any) -> tuple[int, Any]:
        if path.endswith(":setIamPolicy") and other in cloud.accounts:
            cloud.delete_account(other)
        return answer(method, path, *request)

    monkeypatch.setattr(cloud, "answer", delete_before_write)
    if is_revocation:
        await node.ask("delete", "gcp/static-account/app")
        await node.ask("delete", "sys/mounts/gcp")
        assert {role for _, role, _ in cloud.grants()} == {"roles/owner"}
    else:
        await bind(node, "roles/editor", "projects/shop")
        assert ("shop", "roles/editor", f"serviceAccount:{APP}") in cloud.grants()
    assert other not in cloud.accounts


async def test_google_creates_every_kind_of_key_where_uploads_are_forbidden(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    cloud.allows_upload = False
    secret = await node.ask("update", "gcp/static-account/app/key", {"ttl": 60})
    key = json.loads(b64decode(secret["private_key_data"]))
    assert fingerprint(cloud.accounts[APP][key["private_key_id"]]) == fingerprint(key["private_key"])
    await node.ask("update", "gcp/config/rotate-root")
    await run_removals(node)
    assert cloud.accounts[APP] == {}
    assert "first" not in cloud.accounts[ENGINE]
    await node.ask("update", "gcp/roleset/ci", {"project": "shop", "bindings": BINDINGS})
    assert cloud.who((await node.ask("read", "gcp/roleset/ci/token"))["token"])


async def test_created_key_is_reported_if_its_response_was_lost(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    cloud.allows_upload = False
    await node.ask("read", "gcp/static-account/app/key")
    cloud.lost_responses["iam.projects.serviceAccounts.keys.create"] = 1
    with pytest.raises(Unavailable):
        await node.ask("read", "gcp/static-account/app/key")
    await run_removals(node)
    leased, lost = cloud.accounts[APP]
    report = str(await node.ask("read", "sys/leases/obligations"))
    assert lost in report
    assert leased not in report


async def test_rejected_root_key_has_googles_reason(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    cloud.accounts[ENGINE].clear()
    with pytest.raises(FailedPrecondition, match="invalid_grant: Invalid JWT Signature"):
        await node.ask("read", "gcp/static-account/app/key")


async def test_lease_ends_when_google_expires_its_key(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    cloud.allows_upload = False
    cloud.key_lifetime_s = 3600
    lease = await node.respond("update", "gcp/static-account/app/key", {"ttl": "8h"})
    renewed = await node.respond("update", "sys/leases/renew", {"lease_id": lease.lease_id, "increment": "8h"})
    assert lease.lease_duration_s == renewed.lease_duration_s == 3600


async def test_disk_snapshot_is_not_taken_for_one_of_pubsub(cloud: GoogleCloud) -> None:
    node = await started(cloud)
    await bind(node, "roles/viewer", "//compute.googleapis.com/projects/shop/snapshots/s")
    assert cloud.calls["compute.snapshots.setIamPolicy"] == 1
    await node.ask("delete", "gcp/static-account/app")
    await run_removals(node)
    assert cloud.grants() == set()
