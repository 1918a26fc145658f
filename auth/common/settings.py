"""An auth method's configuration: one record at one path."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cached_property
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.declared import with_nulls
from holdfast.core.plugin.diagnostics import Finding, risk_findings
from holdfast.core.plugin.helpers.partial_updates import changes, completed
from holdfast.core.plugin.helpers.token_params import token_risks
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.presentation import Presentation
from holdfast.core.plugin.records import decoded, find
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import FailedPrecondition, NotFound


class Settings[T]:
    """A configuration record and its path.

    kind: the stored Struct, which has a `format` field. fields: the write parameters.
    make: builds the record from a request and the existing record; raises InvalidArgument.
    show: returns the response fields, without secrets. path: the API and storage path.
    default: used until a record is written. deletes: whether the path supports delete, as in Vault.
    vault_default: returns what Vault's API shows until a record is written (None for 404), if not `default`.
    stays: returns the values that omitted parameters keep. If None, a write replaces the whole record, as some of
        Vault's do, unless `merges` says that `make` keeps them (`declared.updated`).
    risks: returns a record's insecure settings (`common/insecure.py`).
    cached: whether `load` caches the record. Its callers then share one object, which they must not modify.
    missing: returns what a record still lacks for logins, or "". A write then warns, and logins fail.
    """

    def __init__(
        self,
        kind: type[T],
        fields: Mapping[str, Field],
        make: Callable[[HandlerContext, StorageView, T | None], Awaitable[T]],
        show: Callable[[T], dict[str, Any]],
        *,
        help: str,  # noqa: A002  (as a path's)
        path: str = "config",
        default: T | None = None,
        deletes: bool = False,
        calls_external: bool = False,
        stays: Callable[[T], Mapping[str, Any]] | None = None,
        risks: Callable[[T], Sequence[insecure.Risk]] = lambda _: (),
        missing: Callable[[T], str] = lambda _: "",
        cached: bool = False,
        merges: bool = False,
        vault_default: Callable[[], T | None] | None = None,
        presentation: Presentation | None = None,
    ) -> None:
        self._vault_default = vault_default
        self._is_partial = stays is not None or merges
        self._cached = cached
        self._missing = missing
        self._risks = risks
        self._kind = kind
        self._fields = fields
        self._make = make
        self._show = show
        self._help = help
        self._path = path
        self._default = default
        self._deletes = deletes
        self._calls_external = calls_external
        self._stays = stays
        self._presentation = presentation or Presentation()

    @cached_property
    def _write_fields(self) -> Mapping[str, Field]:
        return changes(self._fields) if self._is_partial else self._fields

    def spec(self) -> PathSpec:
        """Return the configuration's path."""
        help_ = "Replace the auth method's configuration."
        if self._is_partial:
            help_ = "Create or update the configuration. Omitted parameters keep their values."
        fields = self._write_fields
        operations = {
            Operation.READ: OperationSpec(self._read, "Read the configuration. Secrets are omitted."),
            Operation.UPDATE: OperationSpec(
                self._write, help_, fields, calls_external=self._calls_external, presentation=self._presentation
            ),
        }
        if self._deletes:
            operations[Operation.DELETE] = OperationSpec(self._delete, "Delete the auth method's configuration.")
        return PathSpec(self._path, operations, self._help, null_clears=True)

    def probe(self, connect: Callable[[T, Deadline], None]) -> Probe:
        """Return a probe that validates a configuration as a write does, and runs `connect` with it in a thread."""

        async def run(ctx: HandlerContext, view: StorageView, until: Deadline) -> None:
            await self._write(ctx, view)
            await ctx.compute(connect, await self.load(view), until)

        return Probe(self._write_fields, run)

    async def find(self, view: StorageView) -> T | None:
        """Return the auth method's stored configuration, or the default."""
        return await find(view, self._path, self._kind) or self._default

    async def load(self, view: StorageView) -> T:
        """Return the auth method's configuration. Raises FailedPrecondition if it is missing or forbidden."""
        settings = await (view.parsed(self._path, self._decode) if self._cached else self.find(view))
        if settings is None:
            raise FailedPrecondition(
                f"the auth method is not configured: write to its path {self._path}", details=MISSING_PREREQUISITE
            )
        if problem := self._missing(settings):
            raise FailedPrecondition(problem)
        if insecure.is_forbidden():
            insecure.enforce(self._risks(settings))
        return settings

    def _decode(self, record: bytes | None) -> T | None:
        return decoded(self._kind, record) or self._default

    async def diagnose(self, view: StorageView) -> list[Finding]:
        """Return a finding for each insecure or missing setting of the stored configuration."""
        settings = await self.find(view)
        if settings is None:
            return []
        incomplete = (
            [Finding(self._path, problem, "complete the configuration")] if (problem := self._missing(settings)) else []
        )
        return [*incomplete, *risk_findings(self._path, [*self._risks(settings), *token_risks(settings)])]

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        settings = await self.find(view)
        if ctx.vault_api and self._vault_default and await view.get(self._path) is None:
            settings = self._vault_default()
        if settings is None:
            raise NotFound("the auth method is not configured")
        data = with_nulls(self._show(settings), settings, vault_api=ctx.vault_api)
        return Response(data=data)

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        before = await self.find(view)
        if self._stays is not None:
            ctx = completed(ctx, self._fields, None if before is None else self._stays(before))
        settings = await self._make(ctx, view, before)
        return Response(warnings=self.store(view, settings))

    def store(self, view: StorageView, settings: T) -> tuple[str, ...]:
        """Store a configuration and return the warnings about it. Raises an error if it is forbidden as insecure."""
        warnings = insecure.accept([*self._risks(settings), *token_risks(settings)])
        view.put(self._path, msgspec.msgpack.encode(settings))
        return (*warnings, *filter(None, [self._missing(settings)]))

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        view.delete(self._path)
        return Response()
