"""`sys/internal/stored-name`: finds how an object's name is spelled in storage, for case-insensitive APIs.

The caller describes the requests that it wants to send. A spelling is revealed only if the caller's policies allow one
of those requests under that spelling, so every token may use the path. The path grants nothing: the caller then sends
the requests with the stored name, and they are authorized as usual.
"""

import contextlib
import re
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from holdfast.core.mounts.router import MatchedPath, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Engine,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.fields import Texts
from holdfast.core.plugin.helpers.spellings import find_spellings
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.names import all_names
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.policy_names import policy_prefix
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction

STORED_NAME_PATH = "sys/internal/stored-name"

REQUESTS_MAX = 8

NAME_TAKEN = {"kind": "name_taken"}
"""The error details for a creation whose name is stored in a spelling that the caller may not write."""

OTHER_SPELLING = {"kind": "other_spelling"}
"""The error details for a write with `Request.unique_name` whose name is stored in another letter case."""

_FIELDS = {
    "requests": Texts(
        'Requests for one object, each an operation and a path, such as "read secret/data/dbpassword". Use the'
        " operation create for a write that would create the object.",
        required=True,
        count_max=REQUESTS_MAX,
        if_empty=IfEmpty.NOTHING,
    )
}
_CAPTURE = re.compile(r"\{(\w+)(?:\.\.\.)?\}")


class _Lookup(NamedTuple):
    """One request, the name in its path, and the stored spellings of that name."""

    operation: Operation
    route: MatchedPath
    capture: str
    spellings: Sequence[str]

    @property
    def name(self) -> str:
        return self.route.fields[self.capture]

    def path(self, name: str) -> str:
        """Return the request's path with another name."""
        fields = {**self.route.fields, self.capture: name}
        return self.route.mount_path + _CAPTURE.sub(lambda capture: fields[capture[1]], self.route.spec.pattern)

    async def is_visible(self, ctx: HandlerContext) -> bool:
        """Return whether the caller may send the request with a stored spelling."""
        return any([await self.is_allowed(ctx, name) for name in self.spellings])

    async def is_allowed(self, ctx: HandlerContext, name: str) -> bool:
        """Return whether the caller may send the request with another name."""
        operation, path = self.operation, self.path(name)
        if operation is Operation.CREATE and (name in self.spellings or self.route.spec.exists is None):
            operation = Operation.UPDATE
        if operation is not Operation.LIST:
            return await ctx.allows(operation, f"/{path}")
        return await ctx.allows(operation, f"/{path}/") and not await _is_hidden(ctx, path)


async def _is_hidden(ctx: HandlerContext, path: str) -> bool:
    """Return whether the list of a path is filtered, and that of its folder does not show it."""
    if await ctx.find_list_filter(f"/{path}/") is None:
        return False
    folder, _, name = path.rpartition("/")
    shows = await ctx.find_list_filter(f"/{folder}/")
    return shows is not None and not await shows(name)


class StoredNames:
    """Serves `sys/internal/stored-name`. engines: the secrets engines by type. find: `Router.find`."""

    type = "stored-name"
    help = "The stored spelling of a name, for APIs whose names are case-insensitive."
    sole_routes = ("",)

    def __init__(
        self, engines: Mapping[str, Engine], find: Callable[[MountTable, str, Operation, Scope], MatchedPath]
    ) -> None:
        self._hooks = hooks_by_type(engines)
        self._find = find
        self._policies = StoredPolicies()

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount for `sys/internal/stored-name`."""
        return [SystemMount(f"{STORED_NAME_PATH}/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the path. It receives the whole storage tree, because it reads other mounts."""
        read = OperationSpec(self._read, "Find the stored name of a secret, key or certificate.", _FIELDS)
        return (PathSpec("", {Operation.READ: read}, self.help, tree=True, every_token=True),)

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the stored `name`; "" if the requests need no other name, or if the caller may not learn it.

        `occupied` is added if the object to create does not exist, and another request finds one with its name.
        """
        assert isinstance(view, Transaction)
        lookups = [found for request in ctx.data["requests"] if (found := await self._look_up(ctx, view, request))]
        # Only requests that the caller may send affect the result. Others would reveal which names exist.
        visible = [lookup for lookup in lookups if await lookup.is_visible(ctx)]
        for lookup in lookups:
            is_taken = lookup.operation is Operation.CREATE and lookup.spellings and lookup not in visible
            if is_taken and await lookup.is_allowed(ctx, lookup.name):
                # A second object would take over the requests of clients that use this spelling for the first.
                raise PermissionDenied(
                    "permission denied: the name is stored in another letter case, which the token's policies do not"
                    " allow writing",
                    details=NAME_TAKEN,
                )
        new = [lookup for lookup in lookups if lookup.operation is Operation.CREATE and not lookup.spellings]
        is_occupied = visible and any([await lookup.is_allowed(ctx, lookup.name) for lookup in new])
        occupied = {"occupied": True} if is_occupied else {}
        lookups = [lookup for lookup in visible if lookup.operation is Operation.CREATE] or visible
        if not lookups or any(lookup.name in lookup.spellings for lookup in lookups):
            return Response(data={"name": "", **occupied})
        stored, *others = {name for lookup in lookups for name in lookup.spellings}
        if others:
            raise AlreadyExists(
                "the name is ambiguous, because several stored names differ from it only in letter case: use the"
                " exact name"
            )
        if await self._escapes_deny_rule(ctx.scope, view, [(one.path(one.name), one.path(stored)) for one in lookups]):
            raise AlreadyExists(
                "the name is stored in another letter case, and a policy has a deny rule that covers the requested"
                " spelling but not the stored one: use the stored name, or extend the rule to it"
            )
        return Response(data={"name": stored, **occupied})

    async def _escapes_deny_rule(self, scope: Scope, txn: Transaction, paths: Sequence[tuple[str, str]]) -> bool:
        """Return whether a deny rule of any policy matches a requested path, but not the path with the stored name.

        A token that such a rule excludes could create the other spelling, and then read or supply the secrets of
        clients that use the protected spelling.
        """
        for ancestor in (await stored_namespaces(txn)).from_root(scope):
            acl = await self._policies.acl(txn, ancestor, await all_names(txn.view(policy_prefix(ancestor)), ""))
            prefix = scope.path.removeprefix(ancestor.path)
            for pair in paths:
                requested, stored = [await self._policies.ask(acl, _deny_patterns, acl, prefix + path) for path in pair]
                if requested - stored:
                    return True
        return False

    async def _look_up(self, ctx: HandlerContext, txn: Transaction, request: str) -> _Lookup | None:
        """Return the stored spellings of a request's object; None if its path does not name a supported object."""
        verb, _, path = request.partition(" ")
        try:
            operation = Operation(verb)
        except ValueError:
            raise InvalidArgument("each request must be an operation, a space and a path", field="requests") from None
        try:
            route = self._find(await mount_table(txn, ctx.scope), path, operation, ctx.scope)
        except InvalidArgument, NotFound, Unimplemented:
            return None
        capture = "path" if "path" in route.fields else "name"
        if route.mount is None or route.mount.kind is not Kind.SECRET or not route.fields.get(capture):
            return None
        name_folders = self._hooks[route.mount.type].name_folders
        view, spellings = txn.view(route.view_prefix), list[str]()
        for folder in name_folders(route.spec.pattern) if name_folders else ():
            with contextlib.suppress(InvalidArgument):  # too long to be stored; the error would reveal the mount
                spellings += await find_spellings(view, folder, route.fields[capture])
        return _Lookup(operation, route, capture, spellings)


def _deny_patterns(acl: Acl, path: str) -> set[str]:
    """Return the patterns of all deny rules that match a path, including those that a more specific rule overrides."""
    matching = acl.decide(AccessRequest(path, Operation.READ)).considered
    return {rules.pattern for rules in matching if Capability.DENY in rules.capabilities}
