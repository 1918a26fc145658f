"""Records by name, as most engines have them: roles, connections, libraries. How they are listed, read and deleted."""

from __future__ import annotations

from typing import Any, Generic, TypeVar

import msgspec

from holdfast.core.plugin.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.names import PAGING, names_in
from holdfast.core.plugin.records import Record, find, save
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import InvalidArgument, NotFound

R = TypeVar("R", bound=Record)


class Folder(Generic[R]):
    """The records at <path>/<name>. An engine that does one of these things in a way of its own has a subclass.

    one: what an error calls one of them. name: what the help calls its name. tree: whether names may have several
    segments. capture: what paths call the name."""

    def __init__(
        self,
        path: str,
        kind: type[R],
        one: str = "role",
        name: str = "The role's name.",
        *,
        tree: bool = False,
        capture: str = "name",
    ) -> None:
        self.path = path
        self.kind = kind
        self.captures = {capture: name}
        self._capture = capture
        self._one = one
        self._tree = tree

    def record_paths(
        self,
        write: OperationSpec,
        about: str,
        *,
        several: str = "The roles.",
        reading: str = "Read it.",
        deletion: str = "Delete it.",
        patch: OperationSpec | None = None,
    ) -> tuple[PathSpec, ...]:
        """The path of all, and that of each. The texts are their help."""
        operations = {
            Operation.READ: OperationSpec(self.read, reading),
            Operation.UPDATE: write,
            Operation.DELETE: OperationSpec(self.delete, deletion),
        }
        if patch is not None:
            operations[Operation.PATCH] = patch
        if self._tree:
            operations[Operation.LIST] = OperationSpec(self.names, "List them.", PAGING)
            return (PathSpec(f"{self.path}/{{{self._capture}...}}", operations, about, captures=self.captures),)
        return (
            self.list_path(self.path, several),
            PathSpec(f"{self.path}/{{{self._capture}}}", operations, about, captures=self.captures),
        )

    def list_path(self, path: str, several: str) -> PathSpec:
        """A path that lists them."""
        return PathSpec(path, {Operation.LIST: OperationSpec(self.names, "List them.", PAGING)}, several)

    async def names(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Their names."""
        names, warnings = await names_in(ctx, view, ctx.path if self._tree else self.path)
        return Response(data={"keys": names}, warnings=warnings)

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """One of them, as `shown`."""
        return Response(data=self.shown(ctx.fields[self._capture], await self.existing(ctx, view)))

    def shown(self, name: str, record: R) -> dict[str, Any]:  # noqa: ARG002
        """What a READ answers: the record as it was written."""
        return members(record)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete one, if it is there. What was given by it stays until its leases end."""
        view.delete(self._at(ctx))
        return Response()

    def save(self, ctx: HandlerContext, view: StorageView, record: R) -> None:
        """Store the one that a request names."""
        save(view, self._at(ctx), record)

    async def find(self, ctx: HandlerContext, view: StorageView) -> R | None:
        """The one that a request names."""
        return await find(view, self._at(ctx), self.kind)

    async def existing(self, ctx: HandlerContext, view: StorageView) -> R:
        """The same for a request that is about it. Raises NotFound."""
        record = await self.find(ctx, view)
        if record is None:
            raise NotFound(f"there is no such {self._one}")
        return record

    async def load(self, ctx: HandlerContext, view: StorageView) -> R:
        """The same for a request that needs it. Raises InvalidArgument, which is how Vault's clients know it."""
        record = await self.find(ctx, view)
        if record is None:
            raise InvalidArgument(f"there is no such {self._one}: make it at {self.path}/<name>", field=self._capture)
        return record

    def _at(self, ctx: HandlerContext) -> str:
        return f"{self.path}/{ctx.fields[self._capture]}"


def members(record: Any) -> dict[str, Any]:
    """What a record holds, by name."""
    shown = msgspec.structs.asdict(record)
    del shown["format"]
    return {key: list(value) if isinstance(value, tuple) else value for key, value in shown.items()}
