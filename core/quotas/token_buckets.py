"""Token buckets in bounded memory. Time is passed in.

A bucket holds up to `rate` tokens and refills evenly over `interval_s`; a request takes one token. A bucket that is
unused for an interval is full again and can be evicted without loss. If all buckets are in use, new clients share a
fixed number of buckets by keyed hash, so memory is bounded and no client's usage is forgotten.
"""

from collections import OrderedDict
from collections.abc import Hashable, Sequence
from typing import NamedTuple

SHARED = 1024
SHARED_MAX = 16 * SHARED
"""The number of shared overflow buckets, per limit and in total."""


class Limit(NamedTuple):
    """The rate limit of a token bucket.

    rate: tokens per interval, greater than 0.
    block_s: how long a rejected client stays blocked; 0 for no blocking.
    """

    rate: float
    interval_s: float
    block_s: float = 0.0


class _Bucket:
    __slots__ = ("blocked_until", "limit", "tokens", "used_at")

    def __init__(self, limit: Limit, now: float) -> None:
        self.limit = limit
        self.tokens = limit.rate if limit.rate > 1.0 else 1.0
        self.used_at = now
        self.blocked_until = 0.0

    def refill(self, limit: Limit, now: float) -> None:
        capacity = limit.rate if limit.rate > 1.0 else 1.0
        self.tokens = min(capacity, self.tokens + (now - self.used_at) * limit.rate / limit.interval_s)
        self.used_at = now
        self.limit = limit

    def wait_s(self, now: float) -> float:
        """Return the seconds until a token is available, or 0."""
        missing = 1.0 - self.tokens
        wait = missing * self.limit.interval_s / self.limit.rate if missing > 1e-9 else 0.0
        return max(wait, self.blocked_until - now, 0.0)

    def is_evictable(self, now: float) -> bool:
        """Return whether the bucket is equivalent to a new one."""
        full_s = max(1.0, self.limit.rate) * self.limit.interval_s / self.limit.rate
        return now - self.used_at >= full_s and now >= self.blocked_until


class Exhausted(NamedTuple):
    """A rejection: the index of the bucket that rejected the request, and the seconds until it has a token."""

    place: int
    wait_s: float


class Buckets:
    """A bounded set of token buckets. kept_max: the maximum number of buckets besides the shared ones."""

    def __init__(self, kept_max: int = 65_536) -> None:
        self._kept_max = kept_max
        self._kept: OrderedDict[Hashable, _Bucket] = OrderedDict()  # least recently used first
        self._shared: dict[Hashable, _Bucket] = {}

    def clear(self) -> None:
        """Drop all buckets, so that each is full at its next use."""
        self._kept.clear()
        self._shared.clear()

    def take(self, limits: Sequence[tuple[Hashable, Limit]], now: float) -> Exhausted | None:
        """Take a token from all given buckets or from none. On rejection, return the bucket with the longest wait.

        now: monotonic seconds.
        """
        buckets = [self._bucket(key, limit, now) for key, limit in limits]
        waits = [bucket.wait_s(now) for bucket in buckets]
        longest = max(waits, default=0.0)
        if longest > 0.0:
            place = waits.index(longest)
            rejecting = buckets[place]
            if rejecting.limit.block_s and now >= rejecting.blocked_until:
                rejecting.blocked_until = now + rejecting.limit.block_s
                longest = max(longest, rejecting.limit.block_s)
            return Exhausted(place, longest)
        for bucket in buckets:
            bucket.tokens -= 1.0
        return None

    def drop(self) -> None:
        """Delete all buckets."""
        self._kept.clear()
        self._shared.clear()

    def __len__(self) -> int:
        return len(self._kept) + len(self._shared)

    def _bucket(self, key: Hashable, limit: Limit, now: float) -> _Bucket:
        bucket = self._kept.get(key)
        if bucket is None and len(self._kept) >= self._kept_max:
            oldest = next(iter(self._kept.values()))
            if oldest.is_evictable(now):
                self._kept.popitem(last=False)
            else:
                return self._shared_bucket(key, limit, now)
        if bucket is None:
            bucket = self._kept[key] = _Bucket(limit, now)
            return bucket
        self._kept.move_to_end(key)
        bucket.refill(limit, now)
        return bucket

    def _shared_bucket(self, key: Hashable, limit: Limit, now: float) -> _Bucket:
        place = (hash(key) % SHARED, limit)
        bucket = self._shared.get(place)
        if bucket is not None:
            bucket.refill(limit, now)
        elif len(self._shared) < SHARED_MAX:
            bucket = self._shared[place] = _Bucket(limit, now)
        else:  # an implausible number of limits: use any bucket
            bucket = next(iter(self._shared.values()))
            bucket.refill(bucket.limit, now)
        return bucket
