"""What a comparison knows of earlier restores, and what it leaves for the next one."""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import msgspec
from msgspec.structs import replace

from holdfast.core.recovery.restore.dropped import DROPPED_PATH, DroppedRecords
from holdfast.core.recovery.restore.lineage import LINEAGE_PATH, Lineage, Order, Position, descend, load_lineage, relate
from holdfast.core.recovery.restore.rewound import RewoundRecords
from holdfast.storage.transaction import Transaction


class Past:
    """The order stays unknown unless `load` succeeds. is_noted: False if the comparison cannot see every record."""

    def __init__(self, position: Position, restore: Lineage, *, is_noted: bool) -> None:
        self.order = Order.UNKNOWN
        self.forked = position.saved
        self.rewound = RewoundRecords()
        self.dropped = DroppedRecords(None)
        self._position = position
        self._restored = restore
        self._noted_branches: tuple[bytes, ...] = ()
        self._is_noted = is_noted

    async def load(
        self, replaced: Callable[[], Transaction], snapshot: Callable[[], Transaction], *, may_be_ahead: bool
    ) -> None:
        """Read both states. Raises BadRecord."""
        self._restored = descend(await load_lineage(snapshot()), self._position, self._restored)
        lineage = await load_lineage(replaced())
        dropped = await replaced().get(DROPPED_PATH)
        self.dropped = DroppedRecords(dropped)
        if lineage.dropped_digest != _digest(dropped):  # release 0.7.0 has adopted records without noting that
            lineage = replace(lineage, noted_branches=())
        order, self.forked = relate(lineage, self._restored, may_be_ahead=may_be_ahead)
        if order is not Order.UNKNOWN:
            # A snapshot from after the last restore makes the history since then the real one.
            earlier = () if order is Order.SAME_BRANCH else lineage.noted_branches
            if earlier:
                await self.rewound.load(replaced)
            self._noted_branches = (*earlier, lineage.branch)
        self.order = order

    @contextmanager
    def noting(self) -> Iterator[None]:
        """Surround the reading of records. If that fails, the next restore cannot rely on the notes."""
        try:
            yield
        except Exception:
            self._is_noted = False
            raise

    def encode(self) -> dict[str, bytes | None]:
        """Return the changes to the snapshot, by storage path."""
        noted = self._noted_branches if self._is_noted else ()
        lineage = replace(self._restored, noted_branches=noted)
        notes = self.rewound.encode() if noted else {}
        return {LINEAGE_PATH: msgspec.msgpack.encode(lineage), DROPPED_PATH: None, **notes}


def _digest(record: bytes | None) -> bytes:
    return b"" if record is None else hashlib.sha256(record).digest()
