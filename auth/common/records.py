"""Named records of an auth method, such as roles and users, with the paths that list, read, write and delete them."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, cast

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import (
    FeatureLevel,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.declared import with_nulls
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.helpers.token_params import token_risks
from holdfast.core.plugin.internal.accounts import Account, AccountId, AccountRecord, account_of
from holdfast.core.plugin.internal.labels import label_of
from holdfast.core.plugin.names import PAGING, all_names, names_in
from holdfast.core.plugin.presentation import Capture, Presentation, Reference
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

NAME_BYTES_MAX = 256

_ACCOUNT_ID_BYTES = 8


type RecordWithWarnings[T: msgspec.Struct] = tuple[T, Sequence[str]]
"""A record, and the warnings for the response."""


class Records[T: msgspec.Struct](ABC):
    """A collection of named records.

    kind: the stored Struct, which has a `format` field. folder: the storage prefix. fields: the write parameters.
    path: the API path under which the records are. lists: the paths that list them, if not `path`.
    singular, plural: the singular and plural noun for help and errors. about: the help of a record's path.
    capture: the name of the path parameter. exact: whether names are case-sensitive.
    creates: whether writing a new record needs the "create" capability. count_max: the record limit, or 0 for none.
    calls_external: whether a write waits for an external server, and so uses a separate pool (see OperationSpec).
    """

    _resets: Sequence[str] = ()
    """The parameters that a write through Vault's API resets if it omits them."""

    _are_accounts = False
    """Whether the records are users or roles, which are `AccountRecord`s."""

    def __init__(
        self,
        kind: type[T],
        folder: str,
        fields: Mapping[str, Field],
        *,
        path: str,
        singular: str,
        plural: str,
        about: str = "",
        lists: Sequence[str] = (),
        capture: str = "name",
        exact: bool = False,
        creates: bool = False,
        count_max: int = 0,
        calls_external: bool = False,
    ) -> None:
        self.kind = kind
        self.folder = folder
        self.fields = fields
        self._path, self._lists = path, lists or (path,)
        name = f"Name of the {singular}." if exact else f"Name of the {singular} (case-insensitive)."
        self.captures: Mapping[str, str] = {
            capture: Capture(name, Reference(singular, self._lists[0], caseless=not exact))
        }
        self._singular, self._plural, self._about = singular, plural, about or f"Manage one of the {plural}."
        self._capture, self._exact, self._creates = capture, exact, creates
        self._count_max, self._calls_external = count_max, calls_external

    @abstractmethod
    async def build_record(self, ctx: HandlerContext, view: StorageView, before: T | None) -> RecordWithWarnings[T]:
        """Build the record that a write requests, given the existing record. Raises InvalidArgument."""

    @abstractmethod
    async def to_response(self, ctx: HandlerContext, view: StorageView, record: T) -> dict[str, Any]:
        """Return the response fields of a record, without secrets."""

    async def delete_dependents(self, ctx: HandlerContext, view: StorageView, record: T) -> None:  # noqa: B027
        """Delete the data that belongs to a deleted record."""

    def grant_risks(self, record: T) -> Sequence[insecure.Risk]:
        """Return what is unwise in the policies that a record grants."""
        return token_risks(record)

    async def diagnose(self, view: StorageView) -> AsyncIterator[Finding]:
        """Report the stored records that grant what no login can get."""
        async for name, record in stored_records(view, self.folder, self.kind):
            for finding in risk_findings(f"{self._path}/{name}", self.grant_risks(record)):
                yield finding

    def paths(self) -> Sequence[PathSpec]:
        """Return the list path and the path of a single record."""
        listing = OperationSpec(self._list, f"List the {self._plural}.", PAGING)
        operations = {
            Operation.READ: OperationSpec(self.read, f"Read the {self._singular}. Secrets are omitted."),
            Operation.UPDATE: OperationSpec(
                self._write,
                f"Create or update the {self._singular}.",
                self.fields,
                calls_external=self._calls_external,
                presentation=Presentation(vault_resets=tuple(self._resets)),
            ),
            Operation.DELETE: OperationSpec(self._delete, f"Delete the {self._singular}."),
        }
        lists = {Operation.LIST: listing, Operation.READ: listing}
        return (
            *(PathSpec(path, lists, f"List all {self._plural}.", label=label_of(self._plural)) for path in self._lists),
            PathSpec(
                f"{self._path}/{{{self._capture}}}",
                operations,
                self._about,
                captures=self.captures,
                caseless=not self._exact,
                exists=self._exists if self._creates else None,
                null_clears=True,
            ),
        )

    def named(self, ctx: HandlerContext) -> str:
        """Return the record name in the request path."""
        name = ctx.fields[self._capture]
        return name if self._exact else name.lower()

    async def load(self, view: StorageView, name: str) -> T | None:
        """Load a record. Returns None if it does not exist or the name is invalid. Raises BadRecord."""
        try:
            return await find(view, f"{self.folder}/{name}", self.kind) if name else None
        except InvalidArgument:
            return None

    async def load_account(self, view: StorageView, name: str) -> Account:
        """Return what identifies a user or a role, for the hook `account_of_login`."""
        return account_of(cast("AccountRecord | None", await self.load(view, name)))

    async def names(self, view: StorageView, limit: int | None = None) -> Sequence[str]:
        """The names in alphabetical order: all of them, or an arbitrary `limit`."""
        if limit is None:
            return await all_names(view, self.folder)
        return sorted(await view.list(self.folder, limit=limit))

    async def require(self, ctx: HandlerContext, view: StorageView) -> T:
        """Load the record that the request path names. Raises NotFound."""
        if (record := await self.load(view, self.named(ctx))) is None:
            raise NotFound(f"no {self._singular} with this name exists")
        return record

    def put(self, view: StorageView, name: str, record: T) -> None:
        view.put(f"{self.folder}/{name}", msgspec.msgpack.encode(record))

    async def _exists(self, ctx: HandlerContext, view: StorageView) -> bool:
        return await view.get(f"{self.folder}/{self.named(ctx)}") is not None

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        names, warnings = await names_in(ctx, view, self.folder)
        return Response(data={"keys": names}, warnings=warnings)

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the record that the request names. Raises NotFound."""
        record = await self.require(ctx, view)
        return Response(data=with_nulls(await self.to_response(ctx, view, record), record, vault_api=ctx.vault_api))

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = self.named(ctx)
        if len(name.encode()) > NAME_BYTES_MAX:
            raise InvalidArgument(f"the name must be at most {NAME_BYTES_MAX} bytes long", field=self._capture)
        before = await self.load(view, name)
        if before is None and self._count_max and await view.is_full(self.folder, self._count_max):
            raise FailedPrecondition(f"the limit of {self._count_max} {self._plural} is reached: delete one first")
        record, warnings = await self.build_record(ctx, view, before)
        if self._are_accounts:
            record = await _with_identity(ctx, view, record, cast("AccountRecord | None", before))
        warnings = (*warnings, *insecure.accept(self.grant_risks(record)))
        self.put(view, name, record)
        return Response(warnings=warnings, status=200 if ctx.vault_api and self.warns_in_vault(record) else 0)

    def warns_in_vault(self, record: T) -> bool:  # noqa: ARG002
        """Return whether Vault answers the write of a record with a warning, and so with status 200."""
        return False

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        if (record := await self.load(view, self.named(ctx))) is not None:
            view.delete(f"{self.folder}/{self.named(ctx)}")
            await self.delete_dependents(ctx, view, record)
        return Response()


async def _with_identity[T: msgspec.Struct](
    ctx: HandlerContext, view: StorageView, record: T, before: AccountRecord | None
) -> T:
    """Return a user or role with the ID and the creation time of the one that it updates, or else with new ones."""
    if before is not None:
        return msgspec.structs.replace(record, account_id=before.account_id, account_created=before.account_created)
    account_id: AccountId = msgspec.UNSET
    if await view.feature_level() >= FeatureLevel.V0_10:
        account_id = ctx.random_bytes(_ACCOUNT_ID_BYTES).hex()
    return msgspec.structs.replace(record, account_id=account_id, account_created=ctx.now)
