"""Stores Holdfast's renewals in a Vault that runs in recovery mode, where it serves `sys/raw` and expires nothing.

A Vault that starts normally revokes what is overdue by its old data before any request can renew it.
"""

import hashlib
import hmac
import json
import posixpath
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from holdfast.common.migration.terms import Terms
from holdfast.common.migration.versions import ENTERPRISE_FOLDERS, VAULT, Version
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.area import Area, Run, for_each
from holdfast.server.rollback.copiers import tokens
from holdfast.server.rollback.offline import source_version
from holdfast.server.rollback.report import Report, Severity
from holdfast.server.rollback.snapshot import parse_time
from holdfast.server.rollback.target import check_activated
from holdfast.server.rollback.vault import Rejected, Vault

_RAW = "sys/raw/"
_LEASES = "sys/expire/id/"
_TOKENS = "sys/token/"
_MOUNT_TABLES = ("core/mounts", "core/auth", "core/local-mounts", "core/local-auth")
_BATCH_TOKEN = 2
_ROUNDING = timedelta(seconds=2)
_GONE = "Vault has revoked it, or has begun to: its holder needs a new one"


async def check_recovery_access(vault: Vault) -> None:
    """Raise FailedPrecondition unless a tested version of Vault runs in recovery mode, and accepts the token."""
    try:
        await vault.send("GET", "sys/generate-recovery-token/attempt")
    except Rejected:
        raise FailedPrecondition(
            f"{vault.address} is not in recovery mode: start one node with `vault server -recovery`"
        ) from None
    try:
        history = await vault.names(f"{_RAW}core/versions")
        mounts = json.loads(await _read(vault, "core/mounts") or "{}").get("entries") or ()
        replication = [await vault.names(_RAW + folder) for folder in ENTERPRISE_FOLDERS]
    except Rejected as error:
        raise FailedPrecondition(
            f"cannot read Vault's storage ({error}): set VAULT_TOKEN to the token from"
            " `vault operator generate-root -recovery-token`"
        ) from None
    # Recovery mode does not report a version. This is the newest one that has served the data.
    _check_version(Version.from_storage(history, mounts, is_enterprise=any(replication)))


def _check_version(version: Version) -> None:
    if obstacle := raw_storage.find_version_obstacle(version):
        raise FailedPrecondition(f"{obstacle}: skip this step, and see with -offline which credentials are lost")


async def store_renewals(run: Run) -> Report:
    """Give the imported tokens and leases Holdfast's expirations, uses and parents. It can be repeated.

    Raises FailedPrecondition before the first write, and Rejected or Unavailable.
    """
    await check_activated(run.snapshot)
    if (source := source_version(run.baseline)) and source.product != VAULT:
        _check_version(source)
    if not (run.report.dry_run or run.backup.exists):
        raise FailedPrecondition(
            "Vault's storage is written only after a backup, and recovery mode cannot take one: pass the cutover's"
            " snapshot, or an archive of the stopped node's data, with -vault-backup"
        )
    root = run.root  # no tested version has namespaces
    storage = _Storage(root, (await _read(run.vault, f"{_TOKENS}salt")).encode())
    if not await storage.is_source():
        raise FailedPrecondition(f"{run.vault.address} has no imported mount or token: use the original Vault")
    await for_each((await tokens.valid_tokens(run.snapshot, root.scope)).values(), storage.update_token)
    jobs = await tokens.load_jobs(run.snapshot)

    async def update_lease(lease_id: str) -> None:
        ours, is_valid = await tokens.load_lease(root, jobs, lease_id)
        if ours is not None and is_valid and tokens.was_renewed(run, ours):
            with root.carrying("lease", lease_id):
                await storage.renew("lease", lease_id, _LEASES + lease_id, ours)

    await for_each(root.imported(tokens.LEASES), update_lease)
    run.report.conclusion = _conclude(run.report)
    return run.report


def _conclude(report: Report) -> str:
    if report.dry_run:
        return "Preview: nothing was changed."
    if report.is_incomplete:
        return "Some renewals are not stored. Correct what failed, and run the command again before you restart Vault."
    return "The renewals are stored. Restart Vault without -recovery, and run the rollback without -recovery-mode."


async def _read(vault: Vault, key: str) -> str:
    # By default, Vault guesses the compression from the first byte, and takes a salt that begins with "4" for LZ4.
    compressed = "true" if key in _MOUNT_TABLES else "false"
    return str((await vault.read(_RAW + key, compressed=compressed) or {}).get("value") or "")


@dataclass(frozen=True)
class _Storage:
    """Vault's records of tokens and leases. None is ever created, so nothing that Vault has revoked returns."""

    root: Area
    salt: bytes

    async def is_source(self) -> bool:
        """Return whether the import was from this Vault. `sys/raw` does not reveal the cluster ID."""
        for table in _MOUNT_TABLES:
            entries = (await self._load(table)).get("entries") or ()
            if any(entry["uuid"] in self.root.run.baseline.mounts for entry in entries):
                return True
        accessors = set(await self.root.run.vault.names(f"{_RAW}{_TOKENS}accessor"))
        return not accessors.isdisjoint(map(self._hash, self.root.imported(tokens.ACCESSORS)))

    async def update_token(self, ours: TokenEntry) -> None:
        root = self.root
        path = tokens.ACCESSORS + ours.accessor
        if not root.was_imported(path):
            return
        was_renewed = tokens.was_renewed(root.run, ours)
        terms = Terms.decode(root.imported_detail(path))
        if terms and not was_renewed and (terms.uses, terms.has_parent) == (ours.num_uses, not ours.orphan):
            return
        with root.carrying("token", ours.accessor):
            index = await _read(root.run.vault, f"{_TOKENS}accessor/{self._hash(ours.accessor)}")
            name = self._hash(json.loads(index)["token_id"] if index.startswith("{") else index)
            record = await self._load(f"{_TOKENS}id/{name}")
            if not record or record["num_uses"] < 0:
                root.add(Severity.NOT_CARRIED, "token", ours.accessor, _GONE)
                return
            await self._update_entry(name, record, ours)
            if was_renewed:
                await self.renew("token", ours.accessor, posixpath.normpath(f"{_LEASES}{record['path']}/{name}"), ours)

    async def _update_entry(self, name: str, record: dict[str, Any], ours: TokenEntry) -> None:
        changes: dict[str, Any] = {}
        if 0 < ours.num_uses < record["num_uses"]:
            changes["num_uses"] = ours.num_uses
        if ours.orphan and record["parent"]:  # the index goes first, because only the record leads to it
            await self.root.run.change("DELETE", f"{_RAW}{_TOKENS}parent/{self._hash(record['parent'])}/{name}")
            changes["parent"] = ""
        if changes:
            self.root.changed("update", "token", ours.accessor)
            await self._store(f"{_TOKENS}id/{name}", record | changes)

    async def renew(self, kind: str, name: str, key: str, ours: TokenEntry | LeaseEntry) -> None:
        """Repeat Holdfast's last renewal in a lease's record, unless Vault has a later one."""
        if ours.renewed is None or ours.expires is None:
            return
        record = await self._load(key)
        if record.get("token_type") == _BATCH_TOKEN:  # its lease ends early too, but Holdfast does not extend it
            return
        if not record or _is_being_revoked(record):
            self.root.add(Severity.NOT_CARRIED, kind, name, _GONE)
        elif parse_time(record["last_renewal_time"]) < ours.renewed:
            record["last_renewal_time"] = ours.renewed.isoformat()
            record["expire_time"] = ours.expires.isoformat()
            (record["auth"] or record["secret"])["lease"] = ours.ttl_s * 10**9
            self.root.changed("renew", kind, name)
            await self._store(key, record)

    async def _load(self, key: str) -> dict[str, Any]:
        return dict(json.loads(await _read(self.root.run.vault, key) or "{}"))

    async def _store(self, key: str, record: dict[str, Any]) -> None:
        await self.root.run.change("POST", _RAW + key, {"value": json.dumps(record)}, secret=True)

    def _hash(self, identifier: str) -> str:
        """Return the name of the record of a token or an accessor."""
        if "." in identifier:
            return "h" + hmac.digest(self.salt, identifier.encode(), "sha256").hex()
        return hashlib.sha1(self.salt + identifier.encode(), usedforsecurity=False).hexdigest()


def _is_being_revoked(lease: dict[str, Any]) -> bool:
    """Return whether a revocation has failed, or is queued. Vault queues one by making the lease expire early."""
    start = max(parse_time(lease["issue_time"]), parse_time(lease["last_renewal_time"]))
    granted = start + timedelta(seconds=(lease["auth"] or lease["secret"])["lease"] / 10**9)
    return bool(lease.get("revokeErr")) or parse_time(lease["expire_time"]) < granted - _ROUNDING
