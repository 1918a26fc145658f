"""Runs a rollback from a Holdfast snapshot to a real Vault: as a command, or in this process."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.processes.command import CommandResult, Holdfast
from support.processes.running import Running
from support.vault.vault_snapshots import Api, RaftVault

from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Unavailable
from holdfast.server.rollback.backup import Backup, default_file
from holdfast.server.rollback.offline import begin_run, list_losses
from holdfast.server.rollback.recovery import check_recovery_access, store_renewals
from holdfast.server.rollback.report import Report
from holdfast.server.rollback.runner import Rollback
from holdfast.server.rollback.snapshot import Snapshot, root_key_from_shares
from holdfast.server.rollback.target import verify_target
from holdfast.server.rollback.vault import Vault
from holdfast.server.snapshots.loaded import LoadedFile


class InterruptedVault(Vault):
    """Loses the response to one write, and the connection with it."""

    def __init__(self, vault: Api, writes: float, seen: set[str] | None = None) -> None:
        super().__init__(vault.url, vault.token, None)
        self._writes, self._seen = writes, seen

    async def send(self, method: str, path: str, data: Mapping[str, Any] | None = None, **options: Any) -> Any:
        response = await super().send(method, path, data, **options)
        if method != "GET" and "lookup" not in path and "/hmac/" not in path:
            self._writes -= 1
            if self._seen is not None and (write := f"{method} {path} {sorted(data or ())}") not in self._seen:
                self._seen.add(write)
                self._writes = -1
        if self._writes < 0:
            raise Unavailable("the connection was lost")
        return response


@dataclass(frozen=True)
class SavedCluster:
    """A snapshot of a Holdfast cluster with its key shares."""

    file: Path
    shares: tuple[str, ...]

    @classmethod
    def of(cls, running: Running, file: Path) -> SavedCluster:
        Holdfast(running)("operator raft snapshot save", str(file))
        return cls(file, tuple(running.shares))

    def command(self, vault: Api, *flags: str, stdin: str | None = None, **variables: str) -> CommandResult:
        """Run `holdfast migrate rollback` in a directory of its own, which must stay empty."""
        home = self.file.parent / "home"
        home.mkdir(exist_ok=True)
        environment = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home)}
        environment |= {"VAULT_ADDR": vault.url, "VAULT_TOKEN": vault.token, **variables}
        command = [str(Path(sys.executable).with_name("holdfast")), "migrate", "rollback", *flags, str(self.file)]
        keys = "\n".join(self.shares) if stdin is None else stdin
        done = subprocess.run(command, input=keys, capture_output=True, text=True, env=environment, cwd=home)
        assert not list(home.iterdir())
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def accept_flags(self, vault: RaftVault, *, is_empty: bool = False) -> list[str]:
        """Return the flags that accept every finding of the preview."""
        cases = self.run(vault, is_empty=is_empty, dry_run=True).unaccepted
        return ["-accept-findings", *(f"-accept={case}" for case in cases)]

    def run(
        self,
        vault: RaftVault,
        *,
        is_empty: bool = False,
        dry_run: bool = False,
        writes: float = float("inf"),
        accepted: Iterable[str] = (),
        seen: set[str] | None = None,
        backup: Path | None = None,
    ) -> Report:
        """Run one pass in this process. Raises Unavailable after `writes` writes, or one that is not in `seen`."""

        async def run() -> Report:
            client = InterruptedVault(vault, writes, seen)
            snapshot = self._open()
            try:
                target = await verify_target(snapshot, client, is_empty=is_empty)
                saved = Backup(client, backup or await default_file(self.file, snapshot, client))
                rollback = Rollback(snapshot, client, target, saved, accepted=frozenset(accepted))
                return await (rollback.preview() if dry_run else rollback.apply())
            finally:
                await asyncio.get_running_loop().shutdown_default_executor()
                client.close()

        return asyncio.run(run())

    def list_losses(self) -> Report:
        """Run `-offline` in this process."""

        async def run() -> Report:
            client = Vault("", "", None)
            return await list_losses(await begin_run(self._open(), client, Backup(client, Path()), dry_run=True))

        return asyncio.run(run())

    def store_renewals(
        self, vault: Api, backup: Path, *, dry_run: bool = False, writes: float = float("inf")
    ) -> Report:
        """Run `-recovery-mode` in this process."""

        async def run() -> Report:
            client = InterruptedVault(vault, writes)
            try:
                await check_recovery_access(client)
                return await store_renewals(
                    await begin_run(self._open(), client, Backup(client, backup), dry_run=dry_run)
                )
            finally:
                await asyncio.get_running_loop().shutdown_default_executor()
                client.close()

        return asyncio.run(run())

    def _open(self) -> Snapshot:
        file = LoadedFile.load(self.file)
        return Snapshot(file, root_key_from_shares(file, self.shares), Runtime())


def cut_over(vault: RaftVault, running: Running, file: Path, code: int = 0) -> str:
    """Import a Vault into a cluster, stop it, and activate the cluster. Return the import's report."""
    holdfast, snapshot = Holdfast(running), str(vault.save_snapshot(file))
    report = holdfast("migrate vault-snapshot", snapshot, stdin="\n".join(vault.keys[:2]), code=code)
    vault.stop()
    holdfast("migrate activate -yes -accept-withheld")
    return report
