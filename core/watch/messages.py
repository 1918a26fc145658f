"""What a watch receives. `revision`: the position up to which it has seen every change, the same on all nodes; for a
change the one before it, since others may have been applied together with it."""

from __future__ import annotations

from typing import Any

import msgspec


class Standing(msgspec.Struct, frozen=True):
    """The first message: every change from now on will be reported, and before that those after `revision`."""

    revision: int


class Changed(msgspec.Struct, frozen=True):
    """Something that is watched has changed. what: as the subject describes it."""

    revision: int
    what: Any

    def __repr__(self) -> str:
        return f"<Changed revision={self.revision}>"


class Heartbeat(msgspec.Struct, frozen=True):
    """Every write that was acknowledged up to `current_ms` milliseconds after the watch was asked for has been
    reported."""

    revision: int
    current_ms: int


class Resynchronize(msgspec.Struct, frozen=True):
    """Changes up to `revision` were left out: anything watched may have changed."""

    revision: int


Message = Standing | Changed | Heartbeat | Resynchronize
