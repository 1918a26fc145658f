"""A limit that applies separately to each of many keys, and is reported as one."""

from collections.abc import Hashable, Iterator
from typing import NamedTuple
from weakref import WeakValueDictionary

from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import Consumer
from holdfast.core.fairness.share import FairShare

WAITING_MAX = 2048
"""The queue length of one lane."""


class LaneKey(NamedTuple):
    """What calls must have in common to share a concurrency limit and, at one address, a breaker."""

    mount_uuid: str
    name: str = ""
    """May be a URL with a password, so it is never reported."""
    is_revocation: bool = False


class Lanes(Limit):
    """Gives each key its own `FairShare` of `capacity` slots."""

    def __init__(self, name: str, capacity: int) -> None:
        lanes = self._lanes = WeakValueDictionary[Hashable, FairShare]()

        def consumers() -> Iterator[Consumer]:
            for lane in lanes.values():
                yield from lane.consumers()

        super().__init__(
            name,
            capacity,
            in_use=lambda: max((lane.in_use() for lane in lanes.values()), default=0),
            waiting=lambda: sum(lane.waiting() for lane in lanes.values()),
            consumers=consumers,
        )

    def lane(self, key: Hashable) -> FairShare:
        """Return a key's lane. It exists for as long as a caller refers to it."""
        if (lane := self._lanes.get(key)) is None:
            lane = self._lanes[key] = _Lane(self)
        return lane


class _Lane(FairShare):
    def __init__(self, lanes: Lanes) -> None:
        super().__init__(lanes.name, capacity=lanes.capacity, waiting_max=WAITING_MAX)
        self._lanes = lanes

    def note_reached(self) -> None:
        self._lanes.note_reached()
