"""What an auth method keeps under names, such as roles and users: a record each in a folder of its view, and the paths
that list, read, write and delete them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, Generic, TypeVar

import msgspec

from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.names import PAGING, all_names, names_in
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

NAME_BYTES_MAX = 256

T = TypeVar("T", bound=msgspec.Struct)

Made = tuple[T, Sequence[str]]
"""A record, and what to warn of."""


class Records(ABC, Generic[T]):
    """kind: the Struct that is stored, which has `format`. folder: where. members: what a write may say.

    at: below which path each one is. lists: where they are listed, if not there. one, many: what they are called;
    about: what one is, for help. capture: how paths call the name, whose upper case counts as lower case unless
    `exact`. creates: whether a policy has to allow "create" for those that are not there. count_max: how many there may
    be; 0 for no limit. asks_outside: see OperationSpec."""

    def __init__(
        self, kind: type[T], folder: str, members: Mapping[str, Field], *, at: str, one: str, many: str,
        about: str = "", lists: Sequence[str] = (), capture: str = "name", exact: bool = False, creates: bool = False,
        count_max: int = 0, asks_outside: bool = False,
    ) -> None:  # fmt: skip
        self.kind = kind
        self.folder = folder
        self.members = members
        self.captures = {capture: "Its name." if exact else "Its name; upper case counts as lower case."}
        self._at, self._lists = at, lists or (at,)
        self._one, self._many, self._about = one, many, about or f"One of the {many}."
        self._capture, self._exact, self._creates = capture, exact, creates
        self._count_max, self._asks_outside = count_max, asks_outside

    @abstractmethod
    async def made(self, ctx: HandlerContext, view: StorageView, before: T | None) -> Made[T]:
        """The record that a request asks for, given the one before. Raises InvalidArgument."""

    @abstractmethod
    async def shown(self, ctx: HandlerContext, view: StorageView, record: T) -> dict[str, Any]:
        """What is answered about one: nothing that is secret."""

    async def forget(self, ctx: HandlerContext, view: StorageView, record: T) -> None:
        """Remove what else is kept of one that is deleted."""

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        listing = OperationSpec(self._list, f"List the {self._many}.", PAGING)
        operations = {
            Operation.READ: OperationSpec(self._read, f"Read the {self._one}, without what is secret."),
            Operation.UPDATE: OperationSpec(
                self._write, f"Make or change the {self._one}.", self.members, asks_outside=self._asks_outside
            ),
            Operation.DELETE: OperationSpec(self._delete, f"Delete the {self._one}."),
        }
        lists = {Operation.LIST: listing, Operation.READ: listing}
        return (
            *(PathSpec(path, lists, f"All {self._many}.") for path in self._lists),
            PathSpec(
                f"{self._at}/{{{self._capture}}}", operations, self._about, captures=self.captures,
                caseless=not self._exact, exists=self._exists if self._creates else None,
            ),
        )  # fmt: skip

    def named(self, ctx: HandlerContext) -> str:
        """Which one a path names."""
        name = ctx.fields[self._capture]
        return name if self._exact else name.lower()

    async def load(self, view: StorageView, name: str) -> T | None:
        """One by its name; None, too, for a name that no path can have. Raises Corruption."""
        try:
            return await find(view, f"{self.folder}/{name}", self.kind) if name else None
        except InvalidArgument:
            return None

    async def names(self, view: StorageView, limit: int | None = None) -> Sequence[str]:
        """The names in alphabetical order: all of them, or an arbitrary `limit`."""
        if limit is None:
            return await all_names(view, self.folder)
        return sorted(await view.list(self.folder, limit=limit))

    async def known(self, ctx: HandlerContext, view: StorageView) -> T:
        """The one that a path names. Raises NotFound."""
        if (found := await self.load(view, self.named(ctx))) is None:
            raise NotFound(f"there is no {self._one} of this name")
        return found

    def put(self, view: StorageView, name: str, record: T) -> None:
        """Store one."""
        view.put(f"{self.folder}/{name}", msgspec.msgpack.encode(record))

    async def _exists(self, ctx: HandlerContext, view: StorageView) -> bool:
        return await view.get(f"{self.folder}/{self.named(ctx)}") is not None

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        names, warnings = await names_in(ctx, view, self.folder)
        return Response(data={"keys": names}, warnings=warnings)

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data=await self.shown(ctx, view, await self.known(ctx, view)))

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = self.named(ctx)
        if len(name.encode()) > NAME_BYTES_MAX:
            raise InvalidArgument(f"a name is at most {NAME_BYTES_MAX} bytes long", field=self._capture)
        before = await self.load(view, name)
        full = before is None and self._count_max and len(await view.list(self.folder, limit=self._count_max))
        if full and full >= self._count_max:
            raise FailedPrecondition(f"there are {self._count_max} {self._many}, the most allowed: delete one")
        record, warnings = await self.made(ctx, view, before)
        self.put(view, name, record)
        return Response(warnings=tuple(warnings))

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        if (found := await self.load(view, self.named(ctx))) is not None:
            view.delete(f"{self.folder}/{self.named(ctx)}")
            await self.forget(ctx, view, found)
        return Response()
