"""The leader's in-memory queue of pending revocations, per mount, with rate and concurrency limits.

Namespaces and their mounts have fair shares, so a hanging external system delays no other mount. Time is passed in.
A mount's explicit revocations and its expiries are scheduled like two mounts that take turns in one share.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.core.fairness.queue import FairQueue, Tenant

TOGETHER_MAX = 25
"""The maximum number of leases in one revocation batch."""

PAGE_S = 1.0
"""The target duration of one batch of revocations, in seconds.

A slower batch halves the next batch's size, because the external system may be blocked for other work, such as creating
a user for a waiting client.
"""

RUNNING_MAX, CALLS_MAX_MOUNT, PAGES_MAX_MOUNT = 256, 32, 2
"""Concurrency limits: revocations in total, single revocations per mount, and batches per mount."""

BURST_MAX, BURST_S = 25, 0.1
"""The burst size after an idle period: this many revocations, or this many seconds' worth if that is more. It spreads
out leases that expired together.
"""

RATE_MIN_PER_S = 10
"""The minimum rate under load, unless the configured limit is lower."""

_WEIGHT = 0.2
"""The weight of the latest sample in the moving average of event loop lag."""

QUEUED_MAX = 500
"""The maximum number of queued leases per mount. The rest wait in storage."""


@dataclass
class _Mount:
    tenant: Tenant
    batchable: bool
    queued: deque[str] = field(default_factory=deque)
    running: int = 0
    page: int = TOGETHER_MAX

    @property
    def is_ready(self) -> bool:
        """Whether the mount's own limit allows another revocation."""
        return bool(self.queued) and self.running < (PAGES_MAX_MOUNT if self.batchable else CALLS_MAX_MOUNT)


class RevocationQueue:
    """Schedules revocations fairly across namespaces and mounts.

    rate_per_s: the limit on leases started per second. See BURST_MAX for bursts and `adapt` for the rate under load.
    clock_s: the monotonic time.
    """

    def __init__(self, rate_per_s: float, clock_s: float) -> None:
        self._rate_per_s = self._rate_max_per_s = rate_per_s
        self._late_s = 0.0
        self._burst = max(min(rate_per_s, BURST_MAX), rate_per_s * BURST_S)
        self._budget, self._budget_at_s = self._burst, clock_s
        self._mounts: dict[str, _Mount] = {}
        self._known: dict[str, str] = {}
        """The mount of each queued or running lease."""
        self._put_off: dict[str, float] = {}
        self.slots = FairQueue[str](RUNNING_MAX)
        """Each running revocation holds a slot, and each mount that is ready waits for one."""
        self._chosen: str | None = None
        """The mount that has a slot and waits for the rate limit."""

    def capacity(self, mount: str) -> int:
        """Return how many of a mount's leases to fetch, or 0 if enough are queued.

        The number includes running and postponed leases, because a scan returns those too.
        """
        state = self._mounts.get(mount)
        postponed = len(self._put_off)
        if state is None:
            return QUEUED_MAX + postponed
        return QUEUED_MAX + postponed + state.running * TOGETHER_MAX if len(state.queued) < QUEUED_MAX // 2 else 0

    def add(
        self, mount: str, ids: Sequence[str], clock_s: float, *, batchable: bool, tenant: Tenant | None = None
    ) -> None:
        """Queue a mount's pending leases, oldest first. Queued, running and postponed leases are skipped."""
        self._put_off = {lease_id: at_s for lease_id, at_s in self._put_off.items() if at_s > clock_s}
        for lease_id in ids:
            if self._known.get(lease_id, mount) != mount:
                self._withdraw(lease_id)
        new_ids = [lease_id for lease_id in ids if lease_id not in self._known and lease_id not in self._put_off]
        if new_ids:
            state = self._mounts.setdefault(mount, _Mount(tenant or Tenant(mount=mount), batchable))
            state.batchable = batchable
            state.queued.extend(new_ids)
            self._known.update(dict.fromkeys(new_ids, mount))
            self._request_slot(mount)

    def _withdraw(self, lease_id: str) -> None:
        """Take a lease out of its former queue, unless it is running or next."""
        queued = self._mounts[self._known[lease_id]].queued
        if lease_id in queued and lease_id != queued[0]:
            queued.remove(lease_id)
            self._forget([lease_id])

    def _forget(self, ids: Sequence[str]) -> None:
        for lease_id in ids:
            self._known.pop(lease_id, None)

    def next(self, clock_s: float) -> tuple[str, list[str]] | None:
        """Return the next mount and the leases to revoke, or None if none may start. Call `ended` afterwards."""
        gained = (clock_s - self._budget_at_s) * self._rate_per_s
        self._budget, self._budget_at_s = min(self._burst, self._budget + gained), clock_s
        if self._budget < 1:
            return None
        name = self._chosen = self._chosen or self.slots.pop()
        if name is None:
            return None
        mount = self._mounts[name]
        page = max(1, min(mount.page, int(self._rate_max_per_s / 10)))
        if mount.batchable and self._budget < min(page, len(mount.queued)):
            return None  # a batch costs little more than one lease, so wait for a full one
        count = min(mount.page if mount.batchable else 1, int(self._budget), len(mount.queued))
        ids = [mount.queued.popleft() for _ in range(count)]
        mount.running += 1
        self._budget -= count
        self._chosen = None
        self._request_slot(name)
        return name, ids

    def _request_slot(self, name: str) -> None:
        mount = self._mounts[name]
        if mount.is_ready and name not in self.slots and name != self._chosen:
            self.slots.push(mount.tenant, name)

    @property
    def lacks_slots(self) -> bool:
        """Whether `next` has just returned None for lack of a slot, and not because of the rate limit."""
        return bool(self.slots) and self._chosen is None and self._budget >= 1

    def adapt(self, late_s: float) -> None:
        """Lower the rate as event loop lag grows: 100 per second at an average lag of 10 ms, and 10 at 100 ms."""
        self._late_s += (late_s - self._late_s) * _WEIGHT
        self._rate_per_s = min(self._rate_max_per_s, max(RATE_MIN_PER_S, 1 / max(self._late_s, 1e-6)))

    def put_off(self, ids: Sequence[str], until_s: float) -> None:
        """Postpone these leases until `until_s`, even if a scan finds them again."""
        self._put_off.update(dict.fromkeys(ids, until_s))

    def ended(self, mount: str, ids: Sequence[str], took_s: float = 0.0) -> None:
        """Record that a batch from `next` has finished, successfully or not, after `took_s` seconds."""
        self._forget(ids)
        state = self._mounts[mount]
        state.running -= 1
        self.slots.release(state.tenant)
        self._request_slot(mount)
        state.page = max(1, len(ids) // 2) if took_s > PAGE_S else min(TOGETHER_MAX, state.page + 1)
        if not state.running and not state.queued:
            del self._mounts[mount]

    def clear(self) -> None:
        """Drop all queued leases that are not running."""
        self.slots.clear()
        if self._chosen is not None:
            self.slots.release(self._mounts[self._chosen].tenant)
            self._chosen = None
        for name, mount in list(self._mounts.items()):
            self._forget(mount.queued)
            mount.queued.clear()
            if not mount.running:
                del self._mounts[name]

    @property
    def rate_per_s(self) -> float:
        """The current limit on leases started per second."""
        return self._rate_per_s

    @property
    def busy(self) -> bool:
        """Whether any revocation is queued or running."""
        return bool(self._mounts)

    def queued(self, mount: str) -> int:
        """Return the number of queued leases of a mount."""
        return len(self._mounts[mount].queued) if mount in self._mounts else 0
