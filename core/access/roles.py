"""Finds the objects of an auth method that grant policies at login: roles, users, certificates, group mappings.

Each method stores these in its own way, so they are found through the paths that it declares and read with its own
handlers. That covers plug-ins too.
"""

from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Any, NamedTuple

from holdfast.core.mounts.router import MountedEngine
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.forms import Policies
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.proto.errors import NotFound, Unimplemented

_GROUP_PATTERNS = ("groups/{name}", "groups/{name...}")


class Role(NamedTuple):
    """An object that grants policies. path: relative to the mount."""

    path: str
    name: str
    policies: tuple[str, ...]


async def list_roles(
    ctx: HandlerContext, view: StorageView, scope: Scope, mount: MountedEngine
) -> AsyncGenerator[Role]:
    """Yield the objects of an auth mount that have a parameter of the type `Policies`.

    view: the mount's storage. Raises the handlers' errors, and Unimplemented if such objects cannot be listed.
    """

    async def call(spec: PathSpec, operation: Operation, path: str, captures: Mapping[str, str]) -> Mapping[str, Any]:
        declared = spec.operations[operation]
        context = HandlerContext(
            operation=operation,
            path=path,
            fields=captures,
            data=parse({}, declared.fields),
            now=ctx.now,
            random_bytes=ctx.random_bytes,
            options=mount.options,
            scope=scope,
        )
        try:
            return (await declared.handler(context, view)).data or {}
        except NotFound:
            return {}

    async def of_groups(data: Mapping[str, Any]) -> set[str]:
        """Return the policies that a user gets from the `groups/` entries that its own entry names."""
        spec = next((spec for spec in mount.specs if spec.pattern in _GROUP_PATTERNS), None)
        if spec is None:
            return set()
        policies: set[str] = set()
        for name in _names(data.get("groups")):
            group = await call(spec, Operation.READ, f"groups/{name}", {"name": name})
            policies.update(_granted(group, _policy_parameters(spec)))
        return policies

    for spec in mount.specs:
        folder, _, last = spec.pattern.rpartition("/")
        parameters = _policy_parameters(spec)
        if not parameters or not _only_reads(spec.operations.get(Operation.READ)) or "{" in folder:
            continue  # a path below an object, such as role/{name}/policies, repeats the object's parameter
        if "{" not in last:
            if data := await call(spec, Operation.READ, spec.pattern, {}):
                yield Role(spec.pattern, last, _granted(data, parameters))
            continue
        listing = _find_listing(mount.specs, folder)
        for name in (await call(listing, Operation.LIST, listing.pattern, {})).get("keys") or ():
            if name.endswith("/"):
                raise Unimplemented('the auth method cannot list its roles whose names contain "/"')
            path = f"{folder}/{name}".removeprefix("/")
            if data := await call(spec, Operation.READ, path, {last.strip("{.}"): name}):
                yield Role(path, name, tuple(sorted({*_granted(data, parameters), *await of_groups(data)})))


def _policy_parameters(spec: PathSpec) -> list[str]:
    write = spec.operations.get(Operation.UPDATE) or spec.operations.get(Operation.CREATE)
    return [] if write is None else [name for name, field in write.fields.items() if isinstance(field, Policies)]


def _only_reads(operation: OperationSpec | None) -> bool:
    return operation is not None and not operation.writes


def _find_listing(specs: Sequence[PathSpec], folder: str) -> PathSpec:
    for spec in specs:
        if spec.pattern in (folder, f"{folder}s") and _only_reads(spec.operations.get(Operation.LIST)):
            return spec
    raise Unimplemented("the auth method cannot list its roles")


def _names(value: str | Sequence[str] | None) -> Sequence[str]:
    return value.split(",") if isinstance(value, str) and value else value or ()


def _granted(data: Mapping[str, Any], parameters: Sequence[str]) -> tuple[str, ...]:
    names: set[str] = set()
    for parameter in parameters:
        names.update(name.strip().lower() for name in _names(data.get(parameter)) if name)  # a read has the spelling
    if "token_policies" in parameters and not data.get("token_no_default_policy"):
        names.add(DEFAULT_POLICY)
    return tuple(sorted(names))
