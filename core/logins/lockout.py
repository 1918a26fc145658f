"""Names that too many logins have failed under are locked for a while. The counter is pure.

A failed attempt is counted in the memory of the node that decided it, the leader: unauthenticated clients make them, so
none is worth a write. The attempt that reaches the threshold is: a lock is recorded, for every node and the leaders to
come. Names are counted and locked whether anybody has them or not; so a lock reveals nothing of who exists.

locks/<accessor>/<SHA-256 of the name>   a lock, of a namespace
"""

from __future__ import annotations

import hashlib
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime, timedelta

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import Overloaded, PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record

ATTEMPTS_MAX = 512
"""How many attempts under the names of people are under way at once."""

ATTEMPTS_OF_MOUNT_MAX = 128
"""How many of them at one mount, so that a flood at one leaves the others alone."""

NAMELESS_MAX = 4096
"""The same of what names nobody, such as the logins of machines. It is quick: to refuse one costs half as much as to
serve it, and a deployment that starts would come back with all of them."""

NAMELESS_OF_MOUNT_MAX = 2048
"""How many of them at one mount."""


class LoginThrottle:
    """What goes on without a token on this node, login attempts above all: bounded, and one at a time under one name.
    Anybody may try to log in, so what clients without a token can have a node do at once has a bound of its own, by
    mount and for all, apart from the bounds of writes. One at a time under a name, so that guesses made at once count
    as those made one by one."""

    def __init__(self, *, of_mount_max: int = ATTEMPTS_OF_MOUNT_MAX, total_max: int = ATTEMPTS_MAX) -> None:
        self._of_mount_max = of_mount_max
        self._locks = KeyedLocks(waiters_max=of_mount_max, total_max=total_max)
        self._by_mount: Counter[str] = Counter()

    @asynccontextmanager
    async def acquire(self, accessor: str, alias: str) -> AsyncIterator[None]:
        """Hold a name while logging in; without one, a place among the mount's attempts. Raises Overloaded at once when
        too many are under way."""
        if self._by_mount[accessor] >= self._of_mount_max:
            raise Overloaded("too many requests that need no token are under way at this mount: try again in a moment")
        self._by_mount[accessor] += 1
        try:
            if not alias:
                yield
                return
            async with self._locks.hold(f"{accessor}/{alias}"):
                yield
        finally:
            self._by_mount[accessor] -= 1
            if not self._by_mount[accessor]:
                del self._by_mount[accessor]

    def __repr__(self) -> str:
        return f"<LoginThrottle under way={self._by_mount.total()}>"


THRESHOLD = 5
"""How many logins in a row fail under a name before it is locked."""

LOCKED_S = 900
"""How long a name is locked, in seconds."""

COUNTED_S = 900
"""How long a failed login counts, in seconds; so many without another one, and counting begins anew."""

NAMES_MAX = 65_536
"""How many names are counted at once; the one whose last failure is longest ago is forgotten for another."""

_LOCKED = (
    f"too many logins have failed under this name, and it is locked for up to {LOCKED_S // 60} minutes: try again "
    "then, or ask an operator to unlock it (sys/locked-users)"
)


def lockout_prefix(scope: Scope) -> str:
    """Where the locks of a namespace are."""
    return scope.local("lockout")


class FailedLogins:
    """Counts failed logins by name in memory. Names are kept as hashes; time is Unix seconds and passed in."""

    def __init__(self, names_max: int = NAMES_MAX) -> None:
        self._names_max = names_max
        self._counts: OrderedDict[bytes, tuple[int, float]] = OrderedDict()
        self._guesses: OrderedDict[bytes, None] = OrderedDict()

    def reached(self, accessor: str, alias: str, now_s: float) -> bool:
        """Whether the threshold is reached and no lock was recorded since."""
        count, last_s = self._counts.get(_key(accessor, alias), (0, now_s))
        return count >= THRESHOLD and now_s - last_s < LOCKED_S

    def failed(self, accessor: str, alias: str, now_s: float, guess: bytes = b"") -> None:
        """Count one. guess: what names the request, where something does. One that is sent again, its answer being
        late, is the same guess and counts once."""
        if guess:
            if guess in self._guesses:
                return
            self._guesses[guess] = None
            if len(self._guesses) > self._names_max:
                self._guesses.popitem(last=False)
        key = _key(accessor, alias)
        count, last_s = self._counts.pop(key, (0, now_s))
        self._counts[key] = (1 if now_s - last_s >= COUNTED_S else count + 1), now_s
        if len(self._counts) > self._names_max:
            self._counts.popitem(last=False)

    def clear(self, accessor: str, alias: str) -> None:
        """Begin anew: a login succeeded, or a lock was recorded."""
        self._counts.pop(_key(accessor, alias), None)

    def forget(self) -> None:
        """Begin anew with all."""
        self._counts.clear()
        self._guesses.clear()

    def __repr__(self) -> str:
        return f"<FailedLogins of {len(self._counts)}>"


class Lock(msgspec.Struct, frozen=True, kw_only=True):
    """A recorded lock. alias: the name."""

    alias: str
    locked: datetime
    format: int = FORMAT

    def ended(self, now: datetime) -> bool:
        """Whether its time is over."""
        return now >= self.locked + timedelta(seconds=LOCKED_S)

    def __repr__(self) -> str:
        return f"<Lock locked={self.locked}>"


def lock_path(accessor: str, alias: str) -> str:
    """Where the lock of a name is."""
    return f"locks/{accessor}/{hashlib.sha256(alias.encode(errors='surrogatepass')).hexdigest()}"


async def load(view: StorageView, path: str) -> Lock | None:
    """The lock at a path. Raises Corruption."""
    return decode_record(await view.get(path), Lock, "the lock of a name")


async def check(view: StorageView, accessor: str, alias: str, now: datetime, counted: FailedLogins) -> None:
    """Raise PermissionDenied when a name is locked."""
    if counted.reached(accessor, alias, now.timestamp()):
        raise PermissionDenied(_LOCKED)
    lock = await load(view, lock_path(accessor, alias))
    if lock is not None and not lock.ended(now):
        raise PermissionDenied(_LOCKED)


def record(view: StorageView, accessor: str, alias: str, now: datetime) -> None:
    """Lock a name."""
    view.put(lock_path(accessor, alias), msgspec.msgpack.encode(Lock(alias=alias, locked=now)))


async def sweep(view: StorageView, now: datetime, *, limit: int) -> int:
    """Remove up to `limit` locks whose time is over. Returns how many."""
    removed = 0
    for mount in await view.list("locks", limit=1000):
        folder = f"locks/{mount.removesuffix('/')}"
        for name in await view.list(folder, limit=10_000):
            lock = await load(view, f"{folder}/{name}")
            if lock is not None and lock.ended(now):
                view.delete(f"{folder}/{name}")
                removed += 1
                if removed >= limit:
                    return removed
    return removed


def _key(accessor: str, alias: str) -> bytes:
    return hashlib.blake2b(f"{accessor}\0{alias}".encode(errors="surrogatepass"), digest_size=16).digest()
