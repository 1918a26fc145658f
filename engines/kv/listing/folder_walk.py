"""Resumable walks through the part of a folder tree that the caller may list, and their cursors.

A walk never enters a folder that the caller may not list, and skips what a list filter hides. Every name that it yields
is therefore one that the caller could find with LIST requests, and is safe to return as a cursor.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import NamedTuple

from holdfast.core.plugin import StorageView, Text
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.proto.errors import InvalidArgument

AFTER = Text("The value of `next` in the previous response.", bytes_max=2048)

_BATCH = 500
"""How many names are read at once. The caller yields to the event loop."""


class Cursor(NamedTuple):
    """A position in a sequence of walks. stage: the index of the walk. name: its last name, or "" at its start."""

    stage: int = 0
    name: str = ""

    @classmethod
    def parse(cls, text: str, stages: int) -> Cursor:
        """Parse a request's `after`. Raise InvalidArgument unless it is a position in one of `stages` walks."""
        stage, separator, name = (text or "0:").partition(":")
        if not separator or stage not in map(str, range(stages)):
            raise InvalidArgument("after must be the value of next in the previous response", field="after")
        return cls(int(stage), name)

    def __str__(self) -> str:
        return f"{self.stage}:{self.name}"

    def __repr__(self) -> str:
        return "<Cursor>"


def walk_folder(
    view: StorageView,
    folder: str,
    after: str,
    may_list: Callable[[str], Awaitable[bool]],
    find_filter: Callable[[str], Awaitable[EntryFilter | None]],
) -> AsyncGenerator[str]:
    """Yield, in storage order, the secrets at any depth below a folder and the subfolders that cannot be listed.

    folder: relative to the mount; "" or ending in "/". Names are relative to it, and a subfolder's name ends in "/".
    after: the last name that an earlier walk yielded, or "". It need not exist any more.
    may_list: returns whether the caller may list a subfolder.
    find_filter: returns the list filter of a subfolder that the caller may list, or of the folder itself for "".
    """

    async def enter(subfolder: str, after: str) -> AsyncGenerator[str]:
        if subfolder and not await may_list(subfolder):
            yield subfolder
            return
        stored = f"meta/{folder}{subfolder}".removesuffix("/")
        shows = await find_filter(subfolder)
        if shows is not None:
            await asyncio.sleep(0)  # the caller gets no turn while all names are hidden
        head, slash, rest = after.partition("/")
        # A secret "a" and a folder "a/" share one position in storage order, and the secret comes first.
        is_resumed = head and (rest or not slash) and await view.list(f"{stored}/{head}", limit=1)
        if is_resumed and (shows is None or await shows(f"{head}/")):
            async for path in enter(f"{subfolder}{head}/", rest):
                yield path
        while names := await view.list(stored, after=head, limit=_BATCH):
            for name in names:
                if shows is not None and not await shows(name):
                    continue
                if name.endswith("/"):
                    async for path in enter(subfolder + name, ""):
                        yield path
                else:
                    yield subfolder + name
            if len(names) < _BATCH:
                return
            head = names[-1]

    return enter("", after)
