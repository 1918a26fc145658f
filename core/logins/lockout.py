"""User lockout after repeated failed logins.

Failures are counted in the leader's memory, because unauthenticated clients must not be able to cause a write per
attempt. Reaching the threshold stores a lock, which all nodes and later leaders see. Names are counted and locked
whether or not the user exists, so a lockout does not reveal which users exist.

locks/<accessor>/<SHA-256 of the name>   a lock, per namespace

By default (`LockoutConfig`), five consecutive failures lock a name on a mount for 15 minutes. A new leader starts from
zero, which gives an attacker four more guesses. A failure counts however its request ends, or the client could evade it
with a short deadline, and a retry with the same request id counts once.

Rejected: stored counters (a write per guess); locking addresses (an office shares one; rate limits cover that).

AppRole's lockout applies only to mounts with a `user_lockout_config`, which an import sets: a role ID is not secret, so
anyone could lock machines out, and a generated secret ID cannot be guessed. These logins are not serialized
(`OperationSpec.optional_lockout`), because a fleet shares one role ID, so guesses that are already in flight can exceed
the threshold.
"""

import hashlib
import math
from collections import OrderedDict
from datetime import datetime, timedelta

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import LockoutConfig
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record

DEFAULTS = LockoutConfig()
"""The user lockout settings of a mount that has no `user_lockout_config`."""

THRESHOLD, LOCKED_S = DEFAULTS.threshold, DEFAULTS.duration_s

NAMES_MAX = 65_536
"""The maximum number of names tracked. The one with the oldest last failure is evicted first."""


def lockout_prefix(scope: Scope) -> str:
    """Return the storage prefix of a namespace's lockouts."""
    return scope.local("lockout")


class FailedLogins:
    """Counts failed logins per name in memory. Names are stored as hashes; times are Unix seconds."""

    def __init__(self, names_max: int = NAMES_MAX) -> None:
        self._names_max = names_max
        self._counts: OrderedDict[bytes, tuple[int, float]] = OrderedDict()
        self._guesses: OrderedDict[bytes, None] = OrderedDict()

    def reached(self, accessor: str, alias: str, now_s: float, config: LockoutConfig = DEFAULTS) -> bool:
        """Return whether the threshold is reached and no lock has been stored since."""
        count, last_s = self._counts.get(_key(accessor, alias), (0, now_s))
        return count >= config.threshold and now_s - last_s < config.duration_s

    def failed(
        self, accessor: str, alias: str, now_s: float, guess: bytes = b"", config: LockoutConfig = DEFAULTS
    ) -> None:
        """Count a failed login. guess: identifies the request, if it has an id, so that a retry counts only once."""
        if guess:
            if guess in self._guesses:
                return
            self._guesses[guess] = None
            if len(self._guesses) > self._names_max:
                self._guesses.popitem(last=False)
        key = _key(accessor, alias)
        count, last_s = self._counts.pop(key, (0, now_s))
        self._counts[key] = (1 if now_s - last_s >= config.counter_reset_s else count + 1), now_s
        if len(self._counts) > self._names_max:
            self._counts.popitem(last=False)

    def clear(self, accessor: str, alias: str) -> None:
        """Reset a name's count, after a successful login or a stored lock."""
        self._counts.pop(_key(accessor, alias), None)

    def clear_all(self) -> None:
        """Reset all counts of failed logins."""
        self._counts.clear()
        self._guesses.clear()

    def __repr__(self) -> str:
        return f"<FailedLogins of {len(self._counts)}>"


class Lock(msgspec.Struct, frozen=True, kw_only=True):
    """A stored lockout. alias: the username."""

    alias: str
    locked: datetime
    duration_s: int = DEFAULTS.duration_s
    format: int = FORMAT

    def ended(self, now: datetime) -> bool:
        """Return whether the lockout has expired."""
        return now >= self.locked + timedelta(seconds=self.duration_s)

    def __repr__(self) -> str:
        return f"<Lock locked={self.locked}>"


def lock_path(accessor: str, alias: str) -> str:
    """Return the storage path of a name's lock."""
    return f"locks/{accessor}/{hashlib.sha256(alias.encode(errors='surrogatepass')).hexdigest()}"


async def load(view: StorageView, path: str) -> Lock | None:
    """Return the lock at a path, or None. Raises BadRecord."""
    return decode_record(await view.get(path), Lock, "a user lockout record")


async def check(
    view: StorageView, accessor: str, alias: str, now: datetime, counted: FailedLogins, config: LockoutConfig
) -> None:
    """Raise PermissionDenied if a user is locked out.

    accessor, alias: the auth method's mount accessor and the username.
    counted: this node's in-memory counts of failed logins.
    """
    if counted.reached(accessor, alias, now.timestamp(), config):
        raise _locked_error(config.duration_s)
    lock = await load(view, lock_path(accessor, alias))
    if lock is not None and not lock.ended(now):
        raise _locked_error(lock.duration_s)


def _locked_error(duration_s: int) -> PermissionDenied:
    return PermissionDenied(
        f"too many logins have failed for this user, who is locked for up to {math.ceil(duration_s / 60)} minutes:"
        " retry later, or ask an operator to unlock the user (sys/locked-users)"
    )


def record(view: StorageView, accessor: str, alias: str, now: datetime, config: LockoutConfig) -> None:
    """Store a lockout for a user."""
    lock = Lock(alias=alias, locked=now, duration_s=config.duration_s)
    view.put(lock_path(accessor, alias), msgspec.msgpack.encode(lock))


async def sweep(view: StorageView, now: datetime, *, limit: int) -> int:
    """Delete up to `limit` expired locks and return the number deleted."""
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
