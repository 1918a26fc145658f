"""Named records, such as roles or connections, with standard list, read and delete operations."""

from typing import Any

import msgspec

from holdfast.core.plugin.declared import with_nulls
from holdfast.core.plugin.internal.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.names import PAGING, names_in
from holdfast.core.plugin.presentation import Capture, Reference
from holdfast.core.plugin.records import Record, find, save
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import InvalidArgument, NotFound


class Folder[R: Record]:
    """The records at <path>/<name>. Subclass it to customize an operation.

    one: the noun for one record in errors.
    name: the help for the name capture.
    tree: whether names may have several segments.
    capture: the name of the path capture.
    """

    label = ""
    """The title of the list; see `PathSpec.label`."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if "shown" in vars(cls):  # ignoring it would disclose the fields that it hides
            raise TypeError(f"{cls.__name__}.shown would never be called: rename it to to_response")

    def __init__(
        self,
        path: str,
        kind: type[R],
        one: str = "role",
        name: str = "Name of the role.",
        *,
        tree: bool = False,
        capture: str = "name",
    ) -> None:
        self.path = path
        self.kind = kind
        self.captures: dict[str, str] = {capture: Capture(name, Reference(one, path))}
        self._capture = capture
        self._one = one
        self._tree = tree

    def record_paths(
        self,
        write: OperationSpec,
        about: str,
        *,
        several: str = "The roles.",
        reading: str = "",
        deletion: str = "",
        patch: OperationSpec | None = None,
    ) -> tuple[PathSpec, ...]:
        """Return the API paths that list the records and that read, write and delete one record.

        about, several: the help for the path of one record and for the list path.
        reading, deletion: replace the default help of the read and delete operations.
        """
        operations = {
            Operation.READ: OperationSpec(self.read, reading or f"Read the {self._one}."),
            Operation.UPDATE: write,
            Operation.DELETE: OperationSpec(self.delete, deletion or f"Delete the {self._one}."),
        }
        if patch is not None:
            operations[Operation.PATCH] = patch
        if self._tree:
            operations[Operation.LIST] = OperationSpec(self.names, f"List the {self._one} names.", PAGING)
            return (
                PathSpec(
                    f"{self.path}/{{{self._capture}...}}", operations, about, captures=self.captures, null_clears=True
                ),
            )
        return (
            self.list_path(self.path, several),
            PathSpec(f"{self.path}/{{{self._capture}}}", operations, about, captures=self.captures, null_clears=True),
        )

    def list_path(self, path: str, several: str) -> PathSpec:
        """Return an API path that lists the records. several: the help for that path."""
        listing = OperationSpec(self.names, f"List the {self._one} names.", PAGING)
        return PathSpec(path, {Operation.LIST: listing}, several, label=self.label)

    async def names(self, ctx: HandlerContext, view: StorageView) -> Response:
        """List the record names."""
        names, warnings = await names_in(ctx, view, ctx.path if self._tree else self.path)
        return Response(data={"keys": names}, warnings=warnings)

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Read a record, in the format of `to_response`."""
        record = await self.existing(ctx, view)
        data = self.to_response(ctx.fields[self._capture], record)
        return Response(data=with_nulls(data, record, vault_api=ctx.vault_api))

    def to_response(self, name: str, record: R) -> dict[str, Any]:  # noqa: ARG002
        """Return the response data for a record: by default, all its fields."""
        return record_fields(record)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a record if it exists. Secrets issued from it remain until their leases end."""
        view.delete(self._record_path(ctx))
        return Response()

    def save(self, ctx: HandlerContext, view: StorageView, record: R) -> None:
        """Store a record under the request's name."""
        save(view, self._record_path(ctx), record)

    async def find(self, ctx: HandlerContext, view: StorageView) -> R | None:
        """Return the record that the request names, or None."""
        return await find(view, self._record_path(ctx), self.kind)

    async def existing(self, ctx: HandlerContext, view: StorageView) -> R:
        """Return the record that is the request's target. Raises NotFound."""
        record = await self.find(ctx, view)
        if record is None:
            raise NotFound(f"there is no such {self._one}")
        return record

    async def load(self, ctx: HandlerContext, view: StorageView) -> R:
        """Return the record that the request depends on. Raises InvalidArgument, as Vault's clients expect."""
        record = await self.find(ctx, view)
        if record is None:
            noun = self._one.rpartition(" ")[2]  # Vault's clients match "unknown role" for static roles too
            raise InvalidArgument(f"unknown {noun}: create it at {self.path}/<name>", field=self._capture)
        return record

    def _record_path(self, ctx: HandlerContext) -> str:
        return f"{self.path}/{ctx.fields[self._capture]}"


def record_fields(record: Any) -> dict[str, Any]:
    """Return a record's fields by name, without `format`."""
    fields = msgspec.structs.asdict(record)
    del fields["format"]
    return {key: list(value) if isinstance(value, tuple) else value for key, value in fields.items()}
