"""The policy mappings of LDAP users and groups, whose names may contain "/" and may be case-sensitive."""

import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

import msgspec

from holdfast.auth.common.policy_mappings import Entries, Entry
from holdfast.auth.common.records import RecordWithWarnings
from holdfast.core.plugin import Field, HandlerContext, PathSpec, Response, StorageView
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import InvalidArgument


class LdapEntries(Entries):
    """The mappings of one kind. is_case_sensitive: returns the mount's `case_sensitive_names`.

    flattens: whether the list has whole names, instead of their first segments.
    """

    def __init__(
        self,
        kind: str,
        fields: Mapping[str, Field],
        about: str,
        is_case_sensitive: Callable[[StorageView], Awaitable[bool]],
        *,
        flattens: bool,
    ) -> None:
        super().__init__(kind, fields, about)
        self.captures = {
            "name": f"Name of the {self._singular}. It is case-insensitive unless case_sensitive_names is set."
        }
        self._is_case_sensitive, self._flattens = is_case_sensitive, flattens

    def paths(self) -> Sequence[PathSpec]:
        """Return the list path and the path of a single mapping."""
        listing, record = super().paths()
        operations = {
            verb: dataclasses.replace(spec, handler=partial(self._with_stored_name, spec.handler))
            for verb, spec in record.operations.items()
        }
        return listing, dataclasses.replace(record, pattern=f"{self.folder}/{{name...}}", operations=operations)

    def named(self, ctx: HandlerContext) -> str:
        """Return the name that `_with_stored_name` has chosen."""
        return ctx.fields["name"]

    async def _with_stored_name(self, handler: Handler, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["name"]
        if not name:
            raise InvalidArgument(f"the name is missing: use {self.folder}/NAME", field="name")
        name = name if await self._is_case_sensitive(view) else name.lower()
        return await handler(msgspec.structs.replace(ctx, fields={"name": name}), view)

    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: Entry | None
    ) -> RecordWithWarnings[Entry]:
        """Build a mapping. A user's groups keep their letter case if names are case-sensitive."""
        entry, warnings = await super().build_record(ctx, view, before)
        groups = ctx.data.get("groups", ()) if await self._is_case_sensitive(view) else sorted(entry.groups)
        return msgspec.structs.replace(entry, groups=tuple(groups)), warnings

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        listed = await super()._list(ctx, view)
        if not self._flattens or listed.data is None or ctx.data["limit"] is not None or ctx.data["after"]:
            return listed  # a page's last key is the next page's cursor, which has one segment
        keys = []
        for key in listed.data["keys"]:
            is_folder = key.endswith("/")
            keys += [key + name async for name in scan_tree(view, f"{self.folder}/{key}")] if is_folder else [key]
        return msgspec.structs.replace(listed, data={"keys": sorted(keys)})
