"""Replica regions. A region is a secondary cluster, identified by its name in sys/replication."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_REQUEST, aws_error
from holdfast.gateways.aws.forms import ById, Form

STATUS_PATH = "sys/replication/status"
RECIPIENTS_PATH = "sys/replication/recipients"

_REGION = r"^([a-z]+-)+\d+$"
Region = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=_REGION)]


class Replica(Form, frozen=True, kw_only=True):
    """A region to replicate a secret to."""

    region: Region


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
    return await _changed(account, path, list(regions))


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
    if any(one.get("mode") == "secondary" for one in await _replication_status(account)):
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


async def _changed(account: Account, path: str, regions: list[str]) -> dict[str, Any]:
    given = {"replicas": regions, "exists": True, "details": True}
    changed = await account.send(Operation.UPDATE, f"metadata/{path}", given)
    response = account.identity_fields(path, changed)
    return {"ARN": response["ARN"], "ReplicationStatus": await statuses(account, changed)}


async def statuses(account: Account, secret: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the secret's replication status in each region."""
    regions = [one for one in secret["replicas"] if one != account.places.region]  # this region may have been a replica
    if not regions or account.is_replica:
        return []
    known = {one["node_id"]: one for kind in await _replication_status(account) for one in kind.get("secondaries", ())}
    sent_to = (await account.read_root_path(f"{RECIPIENTS_PATH}/{account.mount}"))["keys"] if known else ()
    return [{"Region": one, **_status(secret, known.get(one), left_out=one not in sent_to)} for one in regions]


async def _replication_status(account: Account) -> list[dict[str, Any]]:
    """Return this cluster's DR and performance replication status."""
    status = await account.read_root_path(STATUS_PATH)
    return [status["dr"], status["performance"]]


def _status(secret: dict[str, Any], secondary: dict[str, Any] | None, *, left_out: bool) -> dict[str, str]:
    if secondary is None:
        return {"Status": "Failed", "StatusMessage": "No secondary cluster has this region's name"}
    if left_out:
        return {
            "Status": "Failed",
            "StatusMessage": "The mount is not replicated to the cluster of this region: check its path filter",
        }
    if secondary["connection_status"] != "connected":
        return {"Status": "Failed", "StatusMessage": "The cluster of this region does not respond"}
    changed = datetime.fromisoformat(secret["changed_time"])
    behind_ms = secondary["lag_ms"]
    if behind_ms is None:  # the initial sync is not complete
        return {"Status": "InProgress"}
    # The report may be a second old, and does not cover later writes.
    has_it = changed < datetime.fromisoformat(secondary["last_heartbeat"]) - timedelta(milliseconds=behind_ms)
    return {"Status": "InSync" if has_it or secondary["lag_entries"] == 0 else "InProgress"}
