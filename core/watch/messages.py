"""The messages of a watch.

`revision` is the position up to which the watch has received every change, and is the same on all nodes. A `Changed`
message carries the position just before its change, because other changes that were applied in the same batch may not
have been delivered yet.
"""

from typing import Any

import msgspec


class Established(msgspec.Struct, frozen=True):
    """The first message: the watch is established, and all changes after `revision` will be reported."""

    revision: int


class Changed(msgspec.Struct, frozen=True):
    """A watched object has changed. what: the secrets engine's description of the change."""

    revision: int
    what: Any

    def __repr__(self) -> str:
        return f"<Changed revision={self.revision}>"


class Heartbeat(msgspec.Struct, frozen=True):
    """All writes acknowledged up to `current_ms` milliseconds after the watch was requested have been reported."""

    revision: int
    current_ms: int


class Resynchronize(msgspec.Struct, frozen=True):
    """Changes up to `revision` were dropped, so any watched object may have changed."""

    revision: int


Message = Established | Changed | Heartbeat | Resynchronize
