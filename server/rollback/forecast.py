"""The preview for `holdfast migrate preflight`: a rollback from a fresh import, and what later changes would lose."""

from collections.abc import AsyncIterator, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from holdfast.cluster.runtime import Runtime
from holdfast.common.migration.version_table import FIELDS, find_missing_restrictions
from holdfast.core.mounts.table import AUTH_PREFIX, Kind
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.rollback.backup import Backup, default_file
from holdfast.server.rollback.raw_storage import DISABLED, find_version_obstacle
from holdfast.server.rollback.report import Finding, Report, Severity
from holdfast.server.rollback.runner import Rollback
from holdfast.server.rollback.snapshot import Snapshot, root_key_from_shares
from holdfast.server.rollback.target import verify_target
from holdfast.server.rollback.vault import Rejected, Vault
from holdfast.server.snapshots.loaded import LoadedFile

_IN_STORAGE = "new secret IDs, rotated signing keys and changed plugin records"
_TRAFFIC = ("token", "tokens", "lease", "secret ID")
"""The kinds that differ because Vault still serves."""


async def forecast(path: Path, shares: Sequence[str], vault: Vault) -> Report:
    """Return the preview, with what a rollback would lose once Holdfast has served. Vault is only read."""
    file = LoadedFile.load(path)
    with closing(Snapshot(file, root_key_from_shares(file, shares), Runtime())) as snapshot:
        try:
            target = await verify_target(snapshot, vault, is_empty=False)
            backup = Backup(vault, await default_file(path, snapshot, vault))
            return await _preview(Rollback(snapshot, vault, target, backup))
        except Rejected as error:
            raise FailedPrecondition(f"cannot compare Vault with the snapshot: {error}") from None


async def _preview(plan: Rollback) -> Report:
    report = await plan.preview()
    findings = {item for item in report.findings if item.severity is not Severity.NOTE and item.kind not in _TRAFFIC}
    findings |= {Finding(Severity.NOT_CARRIED, kind, "", reason) async for kind, reason in _find_later_losses(plan)}
    findings |= {finding async for finding in _find_missing_restrictions(plan)}
    return replace(report, findings=findings, changes={item for item in report.changes if item.kind not in _TRAFFIC})


async def _find_later_losses(plan: Rollback) -> AsyncIterator[tuple[str, str]]:
    yield "new tokens, leases, user passwords, MFA secrets and ACME accounts", "Vault cannot import them"
    if obstacle := find_version_obstacle(await plan.vault.version()):
        yield _IN_STORAGE, obstacle
    elif obstacle := await plan.backup.find_obstacle():
        yield _IN_STORAGE, f"they need a backup, but {obstacle}"
    if not await plan.vault.has_raw_storage():
        yield f"rotated static passwords, {_IN_STORAGE}", f"{DISABLED}: enable it when you restart Vault"


async def _find_missing_restrictions(plan: Rollback) -> AsyncIterator[Finding]:
    """Yield the restrictions that Holdfast has for the imported types, and that Vault's version lacks."""
    version = await plan.vault.version()
    types = set[str]()
    for scope in (await stored_namespaces(plan.snapshot.transaction())).scopes():
        for mount in (await plan.snapshot.mounts(scope)).mounts.values():
            types.add(f"{AUTH_PREFIX if mount.kind is Kind.AUTH else ''}{mount.type}/")
    for route in FIELDS:
        names = find_missing_restrictions(route, version)
        if names and route.startswith(tuple(types)):
            reason = f"{version} lacks {', '.join(names)}: an object that gains such a restriction is disabled there"
            yield Finding(Severity.WITHHELD, "new restrictions in", route, reason)
