"""What an auth method is configured with: one record, which is written whole at one path."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Generic, TypeVar

import msgspec

from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.helpers.partial_updates import changes, completed
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition, NotFound

T = TypeVar("T")


class Settings(Generic[T]):
    """kind: the Struct that is stored, which has `format`. members: what requests may set.

    make: the record that a request asks for, given the one before; raises InvalidArgument. show: what is answered, so
    without secrets. path: where it is written and stored. default: stands for one that nobody has written. deletes:
    whether it can be deleted, as in Vault. stays: what is left as it was when a request does not name it, by members;
    None for a configuration that is written whole, as Vault has some."""

    def __init__(
        self,
        kind: type[T],
        members: Mapping[str, Field],
        make: Callable[[HandlerContext, StorageView, T | None], Awaitable[T]],
        show: Callable[[T], dict[str, Any]],
        *,
        help: str,  # noqa: A002  (as a path's)
        path: str = "config",
        default: T | None = None,
        deletes: bool = False,
        asks_outside: bool = False,
        stays: Callable[[T], Mapping[str, Any]] | None = None,
    ) -> None:
        self._kind = kind
        self._members = members
        self._make = make
        self._show = show
        self._help = help
        self._path = path
        self._default = default
        self._deletes = deletes
        self._asks_outside = asks_outside
        self._stays = stays

    def spec(self) -> PathSpec:
        """See Engine.paths."""
        help_, members = "Write it.", self._members
        if self._stays is not None:
            help_, members = "Write it, or change what is sent.", changes(members)
        operations = {
            Operation.READ: OperationSpec(self._read, "Read it, without secrets."),
            Operation.UPDATE: OperationSpec(self._write, help_, members, asks_outside=self._asks_outside),
        }
        if self._deletes:
            operations[Operation.DELETE] = OperationSpec(self._delete, "Delete it.")
        return PathSpec(self._path, operations, self._help)

    async def find(self, view: StorageView) -> T | None:
        """The record, or its default."""
        return await find(view, self._path, self._kind) or self._default

    async def load(self, view: StorageView) -> T:
        """The record. Raises FailedPrecondition when there is none."""
        found = await self.find(view)
        if found is None:
            raise FailedPrecondition(f"the auth method has no configuration: write to its path {self._path}")
        return found

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (the contract's form)
        found = await self.find(view)
        if found is None:
            raise NotFound("the auth method has no configuration")
        return Response(data=self._show(found))

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        before = await self.find(view)
        if self._stays is not None:
            ctx = completed(ctx, self._members, None if before is None else self._stays(before))
        made = await self._make(ctx, view, before)
        view.put(self._path, msgspec.msgpack.encode(made))
        return Response()

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        view.delete(self._path)
        return Response()
