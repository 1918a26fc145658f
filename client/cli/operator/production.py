"""Checks a running cluster against docs/operations/production-checklist.md, with read requests only.

An item fails if the cluster is unprotected against a common loss, or if it could not be checked. It warns if another
arrangement can be valid. `server/diagnose/production.py` checks the items in a node's own configuration.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.sync import Client
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied

_SCHEDULES = "sys/storage/raft/snapshot-auto"
_CLOCK_SKEW_S_MAX = 60


class Verdict(NamedTuple):
    """The result of one item. detail: what was observed. remedy: None for a pass."""

    result: Literal["pass", "warn", "fail"]
    detail: str
    remedy: str | None = None


@dataclass(frozen=True)
class Cluster:
    """The input of every check. now_s: Unix time."""

    client: Client
    now_s: float

    def read(self, path: str) -> dict[str, Any]:
        """Return a path's data."""
        return self.client.logical.read(path).data or {}


def check_production(cluster: Cluster) -> Iterator[tuple[str, Verdict]]:
    """Yield each item's name and verdict. A request that fails does not hide the other items."""
    for name, check in CHECKS.items():
        try:
            verdict = check(cluster)
        except HoldfastError as error:
            remedy = "correct that error; docs/operations/production-checklist.md#permissions has the token's policy"
            verdict = Verdict("fail", f"not checked: {error.message}", remedy)
        yield name, verdict


def _check_quorum(cluster: Cluster) -> Verdict:
    state = cluster.read("sys/storage/raft/autopilot/state")
    detail = f"voters: {len(state['voters'])}; failures tolerated: {state['failure_tolerance']}"
    if len(state["voters"]) == 1:
        remedy = "if it must stay available while this machine is down, add two nodes: see docs/operations/members.md"
        return Verdict("fail", detail, remedy)
    if state["failure_tolerance"] < 1:
        return Verdict("fail", detail, "run three or five healthy voters; see `holdfast operator raft autopilot state`")
    return Verdict("pass", detail)


def _check_unseal_keys(cluster: Cluster) -> Verdict:
    status = read_cluster_status(cluster.client)
    return _check_stored_keys(cluster) or judge_unseal_keys(status.threshold, status.shares)


def _check_stored_keys(cluster: Cluster) -> Verdict | None:
    """Warn if the stored unseal keys are outdated, or a holder has several."""
    remedy = "holdfast operator rekey -init -pgp-keys=FILES, with a different holder for each key"
    try:
        holders = cluster.read("sys/init/keys")["fingerprints"]
    except (NotFound, PermissionDenied) as error:  # a release without the route applies the policies to it
        if "outdated_set_id" in error.details:
            return Verdict("warn", "the stored unseal keys are outdated, so new backups contain none that work", remedy)
        return None
    if repeated := sorted({holder for holder in holders if holders.count(holder) > 1}):
        return Verdict("warn", f"several unseal keys are encrypted to {', '.join(repeated)}", remedy)
    return None


def judge_unseal_keys(threshold: int, count: int) -> Verdict:
    """Warn if a single key holder can unseal the cluster, or can prevent that."""
    detail = f"threshold: {threshold} of {count}"
    remedy = "holdfast operator rekey -init -key-shares=5 -key-threshold=3"
    if threshold == 1:
        return Verdict("warn", f"{detail}, so one key holder can generate a root token", remedy)
    if threshold == count:
        return Verdict("warn", f"{detail}, so losing one key makes the others useless", remedy)
    return Verdict("pass", detail)


def _check_seal_provider(cluster: Cluster) -> Verdict:
    listing = cluster.read("sys/seal-provider")
    providers = listing["providers"]
    if not providers:
        detail = "no auto-unseal provider, so a restart of all nodes needs the key holders"
        return Verdict("warn", detail, "see docs/operations/auto-unseal.md")
    if names := [provider["name"] for provider in providers if provider["development"]]:
        remedy = "its key is on the same machine as the data: see docs/operations/auto-unseal.md#seal-migration"
        return Verdict("warn", f"for development only: {', '.join(names)}", remedy)
    if node_ids := [member["node_id"] for member in listing["members"] if not _has_healthy_provider(member)]:
        detail = f"no provider is known to be healthy on {', '.join(node_ids)}"
        return Verdict("warn", detail, "see `holdfast operator seal-provider list`")
    return Verdict("pass", f"auto-unseal providers: {len(providers)}")


def _has_healthy_provider(member: Mapping[str, Any]) -> bool:
    return any(provider["health"] == "healthy" for provider in member["providers"])


def _check_login(cluster: Cluster) -> Verdict:
    if "root" in cluster.read("auth/token/lookup-self")["policies"]:
        return Verdict("warn", "this is a root token", "log in through an auth method, then revoke the root token")
    return Verdict("pass", "this is not a root token; other tokens were not checked")


def _discards(device: Mapping[str, Any]) -> bool:
    options = device.get("options") or {}
    return device.get("type") == "file" and str(options.get("file_path") or options.get("path")).lower() == "discard"


def _check_audit(cluster: Cluster) -> Verdict:
    count = sum(not _discards(device) for device in cluster.read("sys/audit").values())
    if count == 0:
        return Verdict("fail", "no audit device, so no request is recorded", "see docs/operations/audit.md")
    if count == 1:
        return Verdict("warn", "one audit device, so requests fail if it does", "add one with another destination")
    return Verdict("pass", f"audit devices: {count}")


def _check_backup(cluster: Cluster) -> Verdict:
    try:
        names = (cluster.client.logical.list(f"{_SCHEDULES}/config").data or {}).get("keys")
    except NotFound:
        names = None
    if not names:
        remedy = "set `snapshots` in every node.yaml, unless another job saves snapshots"
        return Verdict("warn", "the leader has no snapshot schedule", remedy)
    interval_s = cluster.read(f"{_SCHEDULES}/config/{names[0]}")["interval"]
    snapshots = cluster.read(f"{_SCHEDULES}/status/{names[0]}")["snapshots"]
    remedy = "look for scheduled_snapshot_failed in the leader's log"
    if not snapshots:
        return Verdict("fail", "the schedule's target has no snapshot", f"wait for the first one, or {remedy}")
    newest = snapshots[0]
    if newest["size"] == 0:
        return Verdict("fail", f"the newest snapshot, {newest['name']}, is empty", "check the target's storage")
    if newest["created"] > cluster.now_s + _CLOCK_SKEW_S_MAX:
        detail = f"{newest['name']} is dated in the future, so its age is unknown"
        return Verdict("warn", detail, "check the clocks of this machine and of the nodes")
    age_s = max(0, cluster.now_s - newest["created"])
    detail = f"the newest snapshot is {age_s:.0f} s old; the interval is {interval_s} s"
    return Verdict("fail", detail, remedy) if age_s > 2 * interval_s else Verdict("pass", detail)


CHECKS: Mapping[str, Callable[[Cluster], Verdict]] = {
    "production.quorum": _check_quorum,
    "production.unseal_keys": _check_unseal_keys,
    "production.seal_provider": _check_seal_provider,
    "production.login": _check_login,
    "production.audit": _check_audit,
    "production.backup": _check_backup,
}
"""The items by name, in report order. The checklist names each one."""
