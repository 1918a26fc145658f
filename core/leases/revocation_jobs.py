"""Revocation jobs, for more leases than one transaction can mark. They are stored, so the next leader continues them.

A job must not revoke leases issued after it. Timestamps cannot decide that, because a previous leader's clock may have
been ahead. Instead each job increments a generation counter, each lease stores the generation in which it was issued,
and the counter is a precondition of issuing a lease.
"""

from collections.abc import Callable, Sequence
from datetime import datetime

import msgspec

from holdfast.core.leases import expiration, store
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import Overloaded
from holdfast.storage.bad_records import undecodable
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.inconsistency import (
    isolated,
)
from holdfast.storage.transaction import Transaction

JOBS_MAX = 1000
"""The maximum number of pending bulk revocation jobs."""


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """A stored revocation job.

    before: only leases of earlier generations are affected; None for all.
    prefix: the prefix of the lease IDs, in whole segments; "" for all.
    mount: instead of a prefix, the UUID of the issuing mount or of the auth method of the owning tokens.
    mounts: the mounts that the prefix reached (`prefixes.mounts_under`), for their leases from before a move.
    force: remove the leases even if their engines fail.
    tidy: revoke only leases that have already ended.
    """

    before: int | None = None
    prefix: str = ""
    mount: str = ""
    mounts: dict[str, str] = {}
    force: bool = False
    tidy: bool = False
    format: int = FORMAT

    def covers(self, lease: LeaseEntry) -> bool:
        """Return whether this is a revocation by prefix that includes a lease of the same history."""
        if self.mount or self.before is None or lease.generation >= self.before:
            return False
        if not self.prefix or lease.id.startswith(f"{self.prefix}/"):
            return True
        return lease.mount in self.mounts and lease.was_issued_under(self.mounts[lease.mount])

    def __repr__(self) -> str:
        return f"<Job force={self.force} tidy={self.tidy}>"


async def generation(view: StorageView) -> int:
    """Return the generation counter, which each bulk revocation increments.

    A new lease stores the current value, so that revocation jobs that were created before the lease skip it.
    """
    record = await view.get("generation") or b"0"
    if not record.isdigit():
        raise undecodable("the counter of prefix revocations", record)
    return int(record)


async def add(view: StorageView, job: Job, random_bytes: Callable[[int], bytes]) -> None:
    """Store a job for the leases issued so far. Raises Overloaded if there are too many jobs."""
    if await view.is_full("job", JOBS_MAX):
        raise Overloaded(f"the limit of {JOBS_MAX} pending prefix revocations is reached: wait for some to finish")
    if not job.tidy:
        before = await generation(view) + 1
        job = msgspec.structs.replace(job, before=before)
        view.put("generation", b"%d" % before)
    view.put(f"job/{random_bytes(12).hex()}", msgspec.msgpack.encode(job))


async def end_mount(txn: Transaction, uuid: str) -> bool:
    """Add a job that revokes all leases of a disabled secrets engine or auth method.

    Return whether it already existed.
    """
    view, name = txn.view(LEASES_PREFIX), f"job/mount-{uuid}"
    if await view.get(name) is not None:
        return True
    view.put(name, msgspec.msgpack.encode(Job(mount=uuid)))
    return False


async def first(view: StorageView) -> tuple[str, Job] | None:
    """Return the name and content of a pending job, or None."""
    name = ""
    while names := await view.list("job", after=name, limit=1):
        name = names[0]
        async with isolated(view):
            if (record := await view.get(f"job/{name}")) is not None:
                return name, decode(record)
    return None


def decode(record: bytes) -> Job:
    """Decode a stored job. Raises BadRecord."""
    return decode_record(record, Job, "a lease job's record")


class Walk:
    """Walks the leaves of storage trees a page at a time. It holds only a cursor, so each page can use a new
    transaction.
    """

    def __init__(self, *roots: str) -> None:
        self._open = [(root, "") for root in roots]

    async def page(self, view: StorageView, limit: int) -> list[str]:
        """Return up to `limit` + 1 record paths; empty at the end."""
        while self._open:
            path, after = self._open.pop()
            names = await view.list(path, after=after, limit=limit)
            if not names:
                continue
            self._open.append((path, names[-1]))
            self._open.extend((f"{path}/{name.removesuffix('/')}", "") for name in names if name.endswith("/"))
            if leaves := [f"{path}/{name}" for name in names if not name.endswith("/")]:
                return leaves
        return []


class RunningJob:
    """A job in progress on this leader. After a conflict it restarts and skips the leases that are already marked."""

    def __init__(self, name: str, job: Job) -> None:
        self.name = name
        self._job = job
        self._walk = Walk(*roots(job))

    async def run_step(self, txn: Transaction, now: datetime) -> bool:
        """Mark one page of leases, or delete the finished job. Return whether the job continues."""
        view = txn.view(LEASES_PREFIX)
        paths = await self._walk.page(view, expiration.PAGE)
        if not paths:
            view.delete(f"job/{self.name}")
            return False
        ids = [path.removeprefix("entry/") for path in paths]
        if self._job.mount:
            ids = await expiration.ids_to_mark(txn, paths)
        elif paths[0].startswith("mount/"):
            ids = await txn.unchecked(self._select_moved(view, paths))
        if self._job.tidy:
            await expiration.check_due(txn, ids, now)
        else:
            again = not self._job.mount
            await expiration.mark(txn, ids, now, before=self._job.before, again=again, force=self._job.force)
        return True

    async def _select_moved(self, view: StorageView, paths: Sequence[str]) -> list[str]:
        """Return the leases in a page of a mount's index that the prefix covers, but not by their IDs."""
        ids = []
        for path in paths:
            inner = self._job.mounts[path.split("/")[1]]
            async with isolated(view):
                lease_id = await store.read_index(view, path)
                if lease_id is None or inner not in lease_id or lease_id.startswith(f"{self._job.prefix}/"):
                    continue
                if not inner or ((entry := await store.load(view, lease_id)) and entry.was_issued_under(inner)):
                    ids.append(lease_id)
        return ids


def roots(job: Job) -> tuple[str, ...]:
    """Return the folders of leases and of index entries in which a job searches."""
    if job.mount:
        return f"mount/{job.mount}", f"auth/{job.mount}"
    return *(f"mount/{uuid}" for uuid in job.mounts), f"entry/{job.prefix}" if job.prefix else "entry"
