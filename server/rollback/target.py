"""Verifies that a Vault is the intended target, and records the rollback in it."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.common.content_digest import content_digest
from holdfast.core.imports.findings import stored_findings
from holdfast.core.imports.manifest import Manifest, stored_manifest
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.scope import ROOT
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.rollback.area import for_each
from holdfast.server.rollback.baseline import Baseline
from holdfast.server.rollback.copiers import policies, tokens
from holdfast.server.rollback.copiers.mounts import BUILT_IN_TYPES
from holdfast.server.rollback.snapshot import Snapshot
from holdfast.server.rollback.vault import Rejected, Vault

_MARKER_PATH = policies.FOLDER + policies.MARKER
_COMPLETE = "# complete"
_LEFT_OUT_TOKEN = re.compile(r"\(accessor (\S+)\)$")


@dataclass(frozen=True)
class Target:
    """A verified target."""

    baseline: Baseline
    is_complete: bool
    """Whether a rollback from this snapshot has finished, so that the target may be serving clients again."""
    has_begun: bool = False
    """Whether a rollback from this snapshot has written to the target."""
    signs_of_age: Sequence[str] = ()
    """Why the target may be a copy from before the import's snapshot."""


async def check_access(vault: Vault) -> str:
    """Check that the address is a Vault's, and the token an orphan root token. Return the token's accessor."""
    try:
        if "holdfast" in str((await vault.status()).get("version")):
            raise FailedPrecondition(f"{vault.address} is Holdfast: use Vault's own address, not the load balancer's")
        version = await vault.version()
        if version.number and version.rollback_refusal:  # a listener can redact the version
            raise FailedPrecondition(version.rollback_refusal)
        token = await vault.read("auth/token/lookup-self") or {}
    except Rejected as error:
        raise FailedPrecondition(f"cannot use the token at {vault.address}: {error}") from None
    if "root" not in token.get("policies", ()) or not token.get("orphan"):
        raise FailedPrecondition("the rollback needs a root token without a parent: run `vault token create -orphan`")
    return str(token["accessor"])


async def check_snapshot(snapshot: Snapshot) -> None:
    """Raise FailedPrecondition unless the snapshot has all of a cluster's data."""
    if (await import_state(snapshot.transaction())).phase is Phase.IMPORTING:
        raise FailedPrecondition("the snapshot was taken during an import, so it is incomplete: use a later one")
    if snapshot.is_of_secondary:  # what it lacks would count as deleted
        raise FailedPrecondition(
            "the snapshot is from a replication secondary, which may lack tokens or mounts: take it at the primary,"
            " or promote a DR secondary first"
        )


async def check_activated(snapshot: Snapshot) -> None:
    """Raise FailedPrecondition if the snapshot may be that of a rehearsal."""
    state = await import_state(snapshot.transaction())
    if state.awaits_activation and not state.deactivated:
        raise FailedPrecondition(
            "the snapshot's cluster was never activated, so it may be a rehearsal whose old data would overwrite"
            " Vault's: if clients did write to it, run `holdfast migrate deactivate` and take another snapshot"
        )


async def verify_target(snapshot: Snapshot, vault: Vault, *, is_empty: bool) -> Target:
    """Raise FailedPrecondition unless the snapshot belongs into this Vault."""
    accessor, txn = await check_access(vault), snapshot.transaction()
    await check_snapshot(snapshot)
    manifest, cluster_id = await stored_manifest(txn), (await vault.status()).get("cluster_id")
    marker_text = (await vault.read(_MARKER_PATH) or {}).get("policy", "").strip()
    marker = marker_text.splitlines()
    if _cluster_line(snapshot) not in marker:
        if marker and not is_empty and manifest.objects.get(_MARKER_PATH) != content_digest(marker_text):
            raise FailedPrecondition(
                "a rollback from another Holdfast cluster has changed this Vault since the import: start again with"
                " Vault's data from the cutover or with an empty Vault"
            )
        marker = []  # from an earlier migration
    elif _snapshot_line(snapshot) not in marker:
        raise FailedPrecondition(
            "a rollback from another snapshot of this cluster has already changed this Vault: use that snapshot, or"
            " start again with Vault's data from the cutover or with an empty Vault"
        )
    if is_empty:
        if cluster_id == manifest.source_cluster_id:
            raise FailedPrecondition("this is the Vault that the cluster was imported from: omit -empty")
        if not marker and (content := await _find_content(vault)):
            raise FailedPrecondition(f"-empty needs a new Vault, but {vault.address} has {content}")
        return Target(Baseline({}, ()), _COMPLETE in marker, bool(marker))
    if not manifest.source_cluster_id or cluster_id != manifest.source_cluster_id:
        origin = (
            f"the Vault cluster {manifest.source_cluster_id}" if manifest.source_cluster_id else "no recorded Vault"
        )
        raise FailedPrecondition(
            f"the snapshot's cluster was imported from {origin}, but {vault.address} is the cluster {cluster_id}: use"
            " the original Vault, or a new one with -empty"
        )
    await check_activated(snapshot)
    if tokens.ACCESSORS + accessor in manifest.objects and accessor not in await tokens.valid_tokens(snapshot, ROOT):
        raise FailedPrecondition(
            "this token was revoked in Holdfast, so the rollback revokes it too: use a new one from"
            " `vault token create -orphan`"
        )
    baseline = Baseline(manifest.objects, (finding.name for finding in await stored_findings(txn)))
    index = (await vault.send("GET", "sys/leader")).get("raft_committed_index")  # only Raft storage has it
    if index and index < manifest.source_index:
        raise FailedPrecondition(
            f"{vault.address} has an older copy of Vault's data (Raft index {index}, but {manifest.source_index} was"
            " imported), so revoked credentials would work again: restore the snapshot that was imported, or use a new"
            " Vault with -empty"
        )
    signs = [
        *await _find_revoked_tokens(vault, manifest, baseline),
        *([] if marker else await _find_lost(vault, baseline)),
    ]
    return Target(baseline, _COMPLETE in marker, bool(marker), signs)


async def _find_revoked_tokens(vault: Vault, manifest: Manifest, baseline: Baseline) -> list[str]:
    """Describe the tokens that are older than the import's snapshot, but not in it. A restore raises the Raft index."""
    left_out = {accessor for name in baseline.left_out for accessor in _LEFT_OUT_TOKEN.findall(name)}
    revoked = []

    async def check(accessor: str) -> None:
        try:
            token = (await vault.send("POST", "auth/token/lookup-accessor", {"accessor": accessor}))["data"]
        except Rejected as error:
            if error.status not in (400, 403, 404):
                raise
            return
        # One that has expired by now may have been in the snapshot, because the import skips those.
        is_live = token["ttl"] > 0 or not token.get("expire_time")
        if is_live and token["creation_time"] < manifest.source_time - 1:  # the archive's time is rounded
            revoked.append(accessor)

    await for_each({*await vault.names(tokens.ACCESSORS)} - {*baseline.below(tokens.ACCESSORS)} - left_out, check)
    return [f"has tokens that were revoked before it ({len(revoked):,}, such as {min(revoked)})"] if revoked else []


async def _find_lost(vault: Vault, baseline: Baseline) -> list[str]:
    """Describe the imported mounts of the root namespace that Vault lacks. Only a rollback should disable one."""
    entries = [entry for path in ("sys/mounts", "sys/auth") for entry in (await vault.read(path) or {}).values()]
    present = {entry["uuid"] for entry in entries}
    namespaces = tuple(f"{name}/" for name in baseline.below("sys/namespaces/"))
    lost = sorted(
        path for uuid, path in baseline.mounts.items() if uuid not in present and not path.startswith(namespaces)
    )
    return [f"lacks the imported mounts {', '.join(lost)}"] if lost else []


async def mark(snapshot: Snapshot, vault: Vault, *, is_complete: bool) -> None:
    """Record in the target that a rollback from this snapshot has begun or is complete."""
    lines = [_cluster_line(snapshot), _snapshot_line(snapshot), _COMPLETE if is_complete else "# begun"]
    await vault.send("POST", _MARKER_PATH, {"policy": "\n".join(lines) + "\n"})


def _cluster_line(snapshot: Snapshot) -> str:
    return f"# Rollback from the Holdfast cluster {snapshot.metadata.cluster_id}"


def _snapshot_line(snapshot: Snapshot) -> str:
    return f"# Snapshot {snapshot.metadata.index} of {snapshot.metadata.created}"


async def _find_content(vault: Vault) -> str:
    for path in ("sys/mounts", "sys/auth"):
        entries = (await vault.read(path) or {}).values()
        if any(entry["type"].removeprefix("ns_") not in BUILT_IN_TYPES for entry in entries):
            return "secrets engines or auth methods"
    if set(await vault.names(policies.FOLDER)) - policies.BUILT_IN - {"default"}:
        return "policies"
    for path, content in (("identity/entity/id", "entities"), ("identity/group/id", "groups")):
        if await vault.names(path):
            return content
    return ""
