"""Replica regions. A region is a secondary cluster, identified by its id in sys/replication or its `aws.region`."""

from collections.abc import Container
from datetime import datetime, timedelta
from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_REQUEST, aws_error
from holdfast.gateways.aws.forms import ById, Form, KeyId
from holdfast.gateways.aws.responses import without_none
from holdfast.proto.errors import PermissionDenied

STATUS_PATH = "sys/replication/status"
RECIPIENTS_PATH = "sys/replication/recipients"

_MODES = ("dr", "performance")
_STANDBY = "The cluster of this region is a DR secondary: it serves no requests until it is promoted"

_REGION = r"^([a-z]+-)+\d+$"
Region = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=_REGION)]


class Replica(Form, frozen=True, kw_only=True):
    """A region to replicate a secret to."""

    region: Region
    kms_key_id: KeyId = ""


Replicas = Annotated[tuple[Replica, ...], msgspec.Meta(min_length=1, max_length=32)]


class _Add(ById, frozen=True, kw_only=True):
    add_replica_regions: Replicas


class _Remove(ById, frozen=True, kw_only=True):
    remove_replica_regions: Annotated[tuple[Region, ...], msgspec.Meta(min_length=1, max_length=32)]


async def add(account: Account) -> dict[str, Any]:
    """Serve ReplicateSecretToRegions: add replica regions to a secret."""
    request = account.parameters(_Add)
    path, found = await account.found(request.secret_id, account.described)
    regions = dict.fromkeys([*found["replicas"], *regions_of(account, request.add_replica_regions)])
    return await _changed(account, path, list(regions), key_ids_of(request.add_replica_regions))


async def remove(account: Account) -> dict[str, Any]:
    """Serve RemoveRegionsFromReplication: remove replica regions from a secret."""
    request = account.parameters(_Remove)
    path, found = await account.found(request.secret_id, account.described)
    gone = set(request.remove_replica_regions)
    if not gone <= set(found["replicas"]):
        raise aws_error(INVALID_REQUEST, "the secret has no replica in one of these regions")
    return await _changed(account, path, [one for one in found["replicas"] if one not in gone])


async def stop(account: Account) -> dict[str, Any]:
    """Serve StopReplicationToReplica: remove this cluster's region from a secret's replica regions.

    Clients send this request to the replica's region. It fails while this cluster is a secondary: a single secret
    cannot be detached from the primary, so the whole cluster must be promoted first.
    """
    path, found = await account.found(account.parameters(ById).secret_id, account.described)
    here = account.places.region
    if await _secondary_status(account) is not None:
        raise aws_error(INVALID_REQUEST, "the cluster of this region is a secondary: promote the cluster first")
    if here not in found["replicas"]:
        raise aws_error(
            INVALID_REQUEST, "the secret is not a replica in this region: send the request to the replica's region"
        )
    given = {"replicas": [one for one in found["replicas"] if one != here], "exists": True, "details": True}
    changed = await account.send(Operation.UPDATE, f"metadata/{path}", given)
    return {"ARN": account.identity_fields(path, changed)["ARN"]}


def regions_of(account: Account, replicas: tuple[Replica, ...]) -> list[str]:
    """Return the names of the regions. Raises InvalidArgument if they include this region."""
    names = [one.region for one in replicas]
    if account.places.region in names:
        raise aws_error(
            "InvalidParameterException", "Invalid replica region. A secret cannot be replicated to its own region."
        )
    return names


def key_ids_of(replicas: tuple[Replica, ...]) -> dict[str, str] | None:
    """Return the KmsKeyId of each region that has one, or None if none has."""
    return {replica.region: replica.kms_key_id for replica in replicas if replica.kms_key_id} or None


async def _changed(
    account: Account, path: str, regions: list[str], key_ids: dict[str, str] | None = None
) -> dict[str, Any]:
    fields = {"replicas": regions, "replica_key_ids": key_ids, "exists": True, "details": True}
    changed = await account.send(Operation.UPDATE, f"metadata/{path}", fields)
    response = account.identity_fields(path, changed)
    return {"ARN": response["ARN"], "ReplicationStatus": await statuses(account, changed)}


async def statuses(account: Account, secret: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the secret's replication status in each region."""
    regions = [one for one in secret["replicas"] if one != account.places.region]  # this region may have been a replica
    if not regions or account.is_replica or await _secondary_status(account) is not None:
        return []
    known = _secondaries_by_region(await _replication_status(account))
    sent_to = (await account.read_root_path(f"{RECIPIENTS_PATH}/{account.mount}"))["keys"] if known else ()
    key_ids = secret.get("replica_key_ids", {})
    return [
        without_none(Region=region, KmsKeyId=key_ids.get(region), **_status(secret, known.get(region), sent_to))
        for region in regions
    ]


def _secondaries_by_region(status: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Index the secondaries by their ids and, since a former primary has a generated id, by their own regions."""
    secondaries = [secondary | {"mode": mode} for mode in _MODES for secondary in status[mode].get("secondaries", ())]
    return {secondary[key]: secondary for key in ("region", "node_id") for secondary in secondaries if key in secondary}


async def primary_region(account: Account, secret: dict[str, Any]) -> str | None:
    """Return the region of the primary cluster; None if the secret has no replicas, or the region is unknown."""
    if not secret["replicas"]:
        return None
    try:
        status = await _secondary_status(account)
    except PermissionDenied:  # a network rule may limit the client to the mount
        return None
    if status is None:
        return account.places.region
    return (status["primary"] or {}).get("region") or None


async def _secondary_status(account: Account) -> dict[str, Any] | None:
    """Return this cluster's status as a secondary, or None if it is not one."""
    status = await _replication_status(account)
    return next((status[mode] for mode in _MODES if status[mode].get("mode") == "secondary"), None)


async def _replication_status(account: Account) -> dict[str, Any]:
    if account.replication is None:
        account.replication = await account.read_root_path(STATUS_PATH)
    return account.replication


def _status(secret: dict[str, Any], secondary: dict[str, Any] | None, sent_to: Container[str]) -> dict[str, str]:
    if secondary is None:
        return {"Status": "Failed", "StatusMessage": "No secondary cluster has this region's name"}
    if secondary["node_id"] not in sent_to:
        return {
            "Status": "Failed",
            "StatusMessage": "The mount is not replicated to the cluster of this region: check its path filter",
        }
    if secondary["connection_status"] != "connected":
        return {"Status": "Failed", "StatusMessage": "The cluster of this region does not respond"}
    message = {"StatusMessage": _STANDBY} if secondary["mode"] == "dr" else {}
    changed = datetime.fromisoformat(secret["changed_time"])
    behind_ms = secondary["lag_ms"]
    if behind_ms is None:  # the initial sync is not complete
        return {"Status": "InProgress", **message}
    # The report may be a second old, and does not cover later writes.
    has_it = changed < datetime.fromisoformat(secondary["last_heartbeat"]) - timedelta(milliseconds=behind_ms)
    return {"Status": "InSync" if has_it or secondary["lag_entries"] == 0 else "InProgress", **message}
