"""A node's machine, whose disk can be saved as an image, restored, wiped, and recovered from a lost quorum."""

import asyncio
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.replication_sim.cluster import Cluster

from holdfast.cluster.raft import recovery
from holdfast.cluster.raft.entries import Entry, Position, decode_entry
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lineage import ID_BYTES
from holdfast.cluster.raft.snapshot_install import reconcile
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.config import ConfigError
from holdfast.server.process import identity


@dataclass(frozen=True)
class Image:
    """What a machine's disk would hold after a power loss.

    own_write: the end of the log after a write that the node acknowledged apart from its cluster, if it did.
    """

    description: str
    journal: dict[bytes, bytes]
    state: dict[bytes, bytes]
    files: dict[Path, bytes]
    own_write: Position | None = None


_EMPTY = Image("empty", {}, {}, {})

_ENTRY_PREFIX = b"l"


class _JournalStore(MemoryStore):
    """Reports each log entry that is written to it."""

    on_entry: Callable[[Entry], None]

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        super().write(puts, deletes)
        for key, value in puts:
            if key.startswith(_ENTRY_PREFIX):
                self.on_entry(decode_entry(value))


class Machine(Cluster):
    """One node, with the images of its disk.

    is_healthy: whether it is a member that nothing may stop.
    cluster_digests: the digests of all entries that it has stored as such a member, including the trimmed ones.
    """

    def __init__(self, name: str, **options: Any) -> None:
        super().__init__(name, **options)
        self.images: list[Image] = []
        self.own_write: Position | None = None
        self.is_healthy = False
        self.cluster_digests: set[bytes] = set()

    def runs_job(self, name: str) -> bool:
        return name == "clock" or super().runs_job(name)

    async def wait_until_leading(self) -> None:
        """Do not wait: the founder need not be alone any more."""

    def report_fatal(self, error: Fatal) -> None:
        self._trace.add(f"      {self} exits with {type(error).__name__}: {error}")
        if self.is_healthy:
            self._trace.violations.append(f"majority: {self} exits with {type(error).__name__}: {error}")
        asyncio.get_running_loop().call_soon(self.crash)

    async def start(self) -> None:
        """Start the node, unless its data directory forbids that."""
        await self.wait_until_stopped()
        try:
            identity.claim(self.folder, node_id=self.name, cluster_name=self.members[0])
        except ConfigError as error:
            self._trace.add(f"      {self} does not start: {error}")
        else:
            self.journal = _JournalStore.of(self.journal.durable)
            self.journal.on_entry = self._note_entry
            await super().start()

    def _note_entry(self, entry: Entry) -> None:
        if self.is_healthy:
            self.cluster_digests.add(entry.digest)

    async def stop(self) -> None:
        self.crash()
        await self.wait_until_stopped()

    async def try_to_unseal(self) -> None:
        """Enter the unseal key, which a node without data or in doubt about its data may reject."""
        if not self.unsealed:
            with suppress(HoldfastError):
                await self.request("update", "sys/unseal", {"key": self.shares[0]})

    async def read_status(self) -> dict[str, Any]:
        return (await self.request("read", "sys/seal-status")).data

    def read_log(self) -> Journal:
        """Return a copy of the log on the disk."""
        return Journal(MemoryStore.of(self.journal.durable), initial=None)

    def take_image(self) -> None:
        members = self.read_log().configurations.current.members
        names = [member.node_id if member.voter else f"({member.node_id})" for member in members]
        files = {path: path.read_bytes() for path in self.folder.rglob("*") if path.is_file()}
        description = f"image {len(self.images)}, which lists {' '.join(names) or 'no members'}"
        self.images.append(Image(description, self.journal.durable, self.home.store.durable, files, self.own_write))

    async def restore(self, image: Image) -> None:
        """Stop the node, and replace its disk."""
        await self.stop()
        self.journal = MemoryStore.of(dict(image.journal))
        self.home = MemoryHome(MemoryStore.of(dict(image.state)))
        self.own_write = image.own_write
        shutil.rmtree(self.folder)
        self.folder.mkdir()
        for path, content in image.files.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)

    async def wipe(self) -> None:
        await self.restore(_EMPTY)
        self.joins = True

    async def recover(self) -> None:
        """Stop the node, and make it the only member, as `raft recover apply` does."""
        await self.stop()
        log, state = Journal(self.journal, initial=None), StateMachine(self.home.store)
        reconcile(log, state)
        plan = recovery.plan([recovery.survey(log, state, node_id=self.name, cluster_name=self.members[0])])
        member = log.configurations.current.member(self.name)
        recovery.recover(log, member=member, term=plan.term, recovery_id=self._rng.randbytes(ID_BYTES))
