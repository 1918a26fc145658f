"""The entries of the KV cache and their ages. Times are monotonic seconds and are passed in."""

import math
from collections import OrderedDict
from collections.abc import Container
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holdfast.client.local_errors import LocalError
from holdfast.client.results import KvSecret
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated

AGE_MAX_S = 86_400.0

_REJECTIONS = (FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated)


class Key(NamedTuple):
    """The key of a cached KV secret."""

    mount: str
    path: str
    version: int

    @classmethod
    def of(cls, mount: str, path: str, version: int) -> Key:
        """Build a key, normalized as watches report it. Non-strings are left for the client to reject."""
        if type(mount) is str and type(path) is str:
            return cls(mount.strip("/") or "secret", path.strip("/"), version)
        return cls(mount, path, version)


@dataclass(slots=True)
class Entry:
    """A cached secret.

    as_of_s: the latest time at which it is known to have been current: when its request was sent, or a later watch
        heartbeat.
    flat: its data has no nested objects or lists, so a shallow copy suffices.
    watched: a watch reports every change since `as_of_s`.
    deleted_s: when the version reaches its `deletion_time`.
    """

    as_of_s: float
    secret: KvSecret = field(repr=False)
    flat: bool = False
    watched: bool = False
    deleted_s: float = math.inf


@dataclass
class Entries:
    """The LRU map of cached secrets. Not thread-safe."""

    max_age_s: float
    stale_if_unavailable_s: float
    entries_max: int
    _token: str = field(default="", repr=False)
    _kept: OrderedDict[Key, Entry] = field(default_factory=OrderedDict, repr=False)
    generation: int = 0
    """Incremented on each token change and invalidation. A response from an earlier generation is not cached."""

    def __post_init__(self) -> None:
        for name in ("max_age_s", "stale_if_unavailable_s"):
            if not 0 <= getattr(self, name) <= AGE_MAX_S:
                raise LocalError(f"{name} must be from 0 to {AGE_MAX_S:,.0f} seconds.", field=name)
        if self.entries_max < 1:
            raise LocalError("entries_max must be at least 1.", field="entries_max")

    def of_token(self, token: str) -> bool:
        """Set the current token, clearing the cache if it changed. Return whether it changed."""
        if token == self._token:
            return False
        self._token = token
        self._kept.clear()
        self.generation += 1
        return True

    def fresh(self, key: Key, now: float) -> KvSecret | None:
        """Return the cached secret if it is younger than `max_age_s`."""
        return self._within(key, now, self.max_age_s)

    def old(self, key: Key, now: float) -> KvSecret | None:
        """Return the cached secret if it may be served while the cluster is unavailable."""
        if not self.stale_if_unavailable_s:
            return None
        return self._within(key, now, self.max_age_s + self.stale_if_unavailable_s)

    def keep(self, key: Key, secret: KvSecret, asked_at: float, generation: int) -> bool:
        """Cache a secret that was requested at `asked_at`, and return whether it was cached.

        It is not cached if the generation has changed or caching is disabled.
        """
        if generation != self.generation or not self.max_age_s + self.stale_if_unavailable_s:
            return False
        flat = secret.data is not None and not any(type(member) in (dict, list) for member in secret.data.values())
        entry = self._kept[key] = Entry(asked_at, secret, flat)
        if secret.deletion_time is not None and secret.data is not None:
            entry.deleted_s = asked_at + (secret.deletion_time - datetime.now(UTC)).total_seconds()
        self._kept.move_to_end(key)
        while len(self._kept) > self.entries_max:
            self._kept.popitem(last=False)
        return True

    def evict(self, path: str | None, mount: str) -> None:
        """Evict every version of a secret, or everything if `path` is None. Reads in flight will not be cached."""
        self.generation += 1
        if path is None:
            self._kept.clear()
            return
        mount, path, _ = Key.of(mount, path, 0)
        for key in [key for key in self._kept if key.path == path and key.mount == mount]:
            del self._kept[key]

    def note_failure(self, key: Key, error: Exception) -> None:
        """Drop an entry whose read was rejected, so that a later outage does not bring it back."""
        if isinstance(error, _REJECTIONS):
            self._kept.pop(key, None)

    def confirm(self, mount: str, paths: Container[str], from_s: float, current_s: float) -> None:
        """Record that a watch has reported every change to `paths` between the times `from_s` and `current_s`.

        Cached secrets that were known to be current at or after `from_s` then count as current at `current_s`.
        """
        for key, entry in self._kept.items():
            # A watch checks access to the current version. Another version may have another transit key.
            if key.mount == mount and key.path in paths and not key.version:
                entry.watched |= entry.as_of_s >= from_s
                # A version with a scheduled deletion expires without a change event.
                if entry.watched and (entry.secret.deletion_time is None or entry.secret.data is None):
                    entry.as_of_s = max(entry.as_of_s, current_s)

    def doubt(self, mount: str, paths: Container[str]) -> None:
        """Mark cached secrets as no longer covered by a change notification stream, so that they expire by age."""
        for key, entry in self._kept.items():
            if key.mount == mount and key.path in paths:
                entry.watched = False

    def _within(self, key: Key, now: float, age_s: float) -> KvSecret | None:
        entry = self._kept.get(key)
        if entry is None or now - entry.as_of_s >= age_s or now >= entry.deleted_s:
            return None
        self._kept.move_to_end(key)
        return own(entry.secret, flat=entry.flat)


def own(secret: KvSecret, *, flat: bool = False) -> KvSecret:
    """Return a copy of a cached secret that the caller may modify.

    flat: the data has no nested objects or lists, so a shallow copy suffices.
    """
    copy = object.__new__(KvSecret)  # bypass the constructor, half the cost of a cache hit
    copy.__dict__.update(secret.__dict__, data=dict(secret.data or ()) if flat else _copied(secret.data))
    return copy


def _copied(value: Any) -> Any:
    """Deep-copy a JSON value, ten times faster than `copy.deepcopy`."""
    if type(value) is dict:
        return {name: _copied(member) if type(member) in (dict, list) else member for name, member in value.items()}
    if type(value) is list:
        return [_copied(member) if type(member) in (dict, list) else member for member in value]
    return value
