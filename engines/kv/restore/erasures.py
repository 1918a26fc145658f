"""A bounded log of the values that were destroyed or purged, so that a restore from a snapshot does not revive them.

A version that is pruned while it is deleted or disabled counts as destroyed.

retained/erased/<hash>   a `_Bucket`: the latest erasures of the paths whose hash begins with this byte
restored-to              below a disabled mount's `retained_prefix`: the mounts that its values were restored into

A secret's metadata cannot hold this: it forgets a destroyed version when that is pruned, and goes with a purge. The
folder `retained` also outlives the mount. The buckets keep concurrent purges from conflicting. An answer is never a
false "no": when a bucket has dropped an entry, all of its paths count as erased at that entry's time.
"""

import hashlib
from collections.abc import Callable, Sequence
from datetime import datetime

import msgspec

from holdfast.core.mounts.scope import RETAINED, Scope, retained_prefix
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.records import decoded, find, save

ENTRIES_MAX = 32
"""The number of paths in one bucket. The 256 buckets remember about 8,000 paths."""

_RESTORED_TO = "restored-to"


class _Erasure(msgspec.Struct, frozen=True, array_like=True):
    """A path's erasures. time: when the latest happened. written: when the newest erased value had been written."""

    time: datetime
    written: datetime


class _Bucket(msgspec.Struct, frozen=True, kw_only=True):
    """erasures: by the hash of the path, oldest first. pruned_until: the time of the latest pruned erasure."""

    format: int = 1
    erasures: dict[str, _Erasure] = {}
    pruned_until: datetime | None = msgspec.field(default=None, name="forgotten")


class _Successors(msgspec.Struct, frozen=True, kw_only=True):
    """prefixes: the storage prefixes of the mounts that values of a disabled mount were restored into."""

    format: int = 1
    prefixes: tuple[str, ...] = ()


async def record_erasure(view: StorageView, path: str, written: datetime, now: datetime) -> None:
    """Record that values of a secret were permanently removed. written: when the newest of them had been written."""
    key, name = _locate(path)
    bucket = await find(view, key, _Bucket) or _Bucket()
    erasures, pruned_until = dict(bucket.erasures), bucket.pruned_until
    earlier = erasures.pop(name, _Erasure(now, written))
    erasures[name] = _Erasure(max(now, earlier.time), max(written, earlier.written))
    if len(erasures) > ENTRIES_MAX:
        dropped = erasures.pop(next(iter(erasures))).time
        pruned_until = max(dropped, pruned_until or dropped)
    save(view, key, _Bucket(erasures=erasures, pruned_until=pruned_until))


async def copy_erasure(read: Callable[[str], bytes | None], view: StorageView, path: str) -> None:
    """Record a path's erasures from another copy of the mount. read: returns that copy's record under a storage key."""
    key, name = _locate(path)
    if (erasure := (decoded(_Bucket, read(key)) or _Bucket()).erasures.get(name)) is not None:
        await record_erasure(view, path, erasure.written, erasure.time)


async def may_be_erased(
    views: Sequence[StorageView], path: str, *, existed: datetime, written: datetime | None
) -> bool:
    """Return whether a value that existed at a given time may have been destroyed or purged since.

    views: the storage of the mounts that have held the secret.
    written: when the value was written, or None to ask about any value at this path.
    """
    key, name = _locate(path)
    for view in views:
        bucket = await find(view, key, _Bucket) or _Bucket()
        if bucket.pruned_until is not None and bucket.pruned_until >= existed:
            return True
        erasure = bucket.erasures.get(name)
        if erasure is not None and (erasure.time >= existed if written is None else erasure.written >= written):
            return True
    return False


async def is_erased_since(view: StorageView, path: str, at: datetime) -> bool:
    """Return whether the log still has an erasure of this very path at or after a time."""
    key, name = _locate(path)
    erasure = (await find(view, key, _Bucket) or _Bucket()).erasures.get(name)
    return erasure is not None and erasure.time >= at


async def record_successor(view_of: Callable[[str], StorageView], scope: Scope, disabled: str, successor: str) -> None:
    """Record that a disabled mount's values were restored into another mount. Mounts are given by storage prefix."""
    view = view_of(retained_prefix(scope, disabled))
    known = (await find(view, _RESTORED_TO, _Successors) or _Successors()).prefixes
    if successor not in known:
        save(view, _RESTORED_TO, _Successors(prefixes=(*known, successor)))


async def find_logs(view_of: Callable[[str], StorageView], scope: Scope, disabled: str) -> list[StorageView]:
    """Return the places of the logs of a disabled mount, and of all mounts that its values were restored into."""
    prefixes, views = [disabled], []
    for prefix in prefixes:  # grows
        retained = view_of(retained_prefix(scope, prefix))  # garbage collection moves the log of a disabled mount here
        views += [view_of(prefix), retained]
        successors = await find(retained, _RESTORED_TO, _Successors) or _Successors()
        prefixes += [successor for successor in successors.prefixes if successor not in prefixes]
    return views


def bucket_path(path: str) -> str:
    """Return the storage key of the record that has a path's erasures."""
    return _locate(path)[0]


def _locate(path: str) -> tuple[str, str]:
    """Return the storage key of a path's bucket, and the path's name in it."""
    digest = hashlib.sha256(path.encode()).hexdigest()
    return f"{RETAINED}/erased/{digest[:2]}", digest[2:10]
