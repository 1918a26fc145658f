"""The backup of Vault that precedes the first write to its storage. It is encrypted with Vault's keys."""

import asyncio
import os
import tarfile
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import IO

from holdfast.common.content_digest import content_digest
from holdfast.common.file_kinds import exists, is_file
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.rollback.snapshot import Snapshot
from holdfast.server.rollback.vault import Rejected, Vault

_LAST_MEMBER = "SHA256SUMS.sealed"


async def default_file(path: Path, snapshot: Snapshot, vault: Vault) -> Path:
    """Return a file beside Holdfast's snapshot. Its name is the same only for the same snapshot and target."""
    identity = [snapshot.metadata.cluster_id, snapshot.metadata.index, (await vault.status()).get("cluster_id")]
    return path.with_name(f"vault-before-rollback-{content_digest(identity)[:8]}.snap")


class Backup:
    """A file that exists already, or that receives a Raft snapshot. It is never overwritten."""

    def __init__(self, vault: Vault, file: Path) -> None:
        self.file = file
        self._vault = vault
        self._lock = asyncio.Lock()

    @property
    def exists(self) -> bool:
        """Whether the operator or an earlier run has saved the backup."""
        return os.path.isfile(self.file) and self.file.stat().st_size > 0

    async def find_obstacle(self) -> str:
        """Return why there can be no backup and what to do about it, or ""."""
        if self.exists:
            return ""
        if (await self._vault.status()).get("storage_type") != "raft":
            return (
                "Vault has no Raft snapshots: back up its storage, for example with `consul snapshot save`, and pass"
                " that file with -vault-backup"
            )
        if not os.access(self.file.parent, os.W_OK) or (exists(self.file) and not is_file(self.file)):
            return f"{self.file} cannot be created: pass another file with -vault-backup"
        return ""

    async def save(self) -> None:
        """Save a snapshot unless the backup exists. Raises FailedPrecondition and Unavailable."""
        async with self._lock:
            try:
                if not self.exists:
                    await self._download()
            except (OSError, Rejected) as error:
                raise FailedPrecondition(
                    f"cannot save a backup of Vault to {self.file} ({error}): pass another file with -vault-backup"
                ) from None

    async def _download(self) -> None:
        descriptor, partial = tempfile.mkstemp(dir=self.file.parent, prefix=f".{self.file.name}.")
        try:
            with os.fdopen(descriptor, "w+b") as output:
                await self._vault.download("sys/storage/raft/snapshot", output)
                output.seek(0)
                if not await asyncio.to_thread(_is_complete, output):
                    raise FailedPrecondition(
                        "Vault's snapshot for the backup is incomplete: check its log and its seal"
                    )
                os.fsync(descriptor)
            await asyncio.to_thread(os.replace, partial, self.file)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(partial)


def _is_complete(snapshot: IO[bytes]) -> bool:
    """Return whether a snapshot has its last member. Vault sends the status before it knows that it will succeed."""
    try:
        with tarfile.open(fileobj=snapshot, mode="r|gz") as archive:
            return _LAST_MEMBER in [member.name for member in archive if member.size]
    except tarfile.TarError, EOFError, zlib.error:
        return False
