"""OpenBao's routes for several CA keys in one mount, so that a CA can be rotated with an overlap."""

import re
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.effects import Effect, Via
from holdfast.core.plugin.names import PAGING, all_names, paced
from holdfast.core.plugin.presentation import EDITS_ONLY, Capture
from holdfast.core.plugin.records import find
from holdfast.engines.ssh import authorities, default_ca
from holdfast.engines.ssh.authorities import DEFAULT, ISSUER_REFERENCE, Authority
from holdfast.engines.ssh.otp import PasswordRole
from holdfast.engines.ssh.role import Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

ISSUERS_MAX = 32
"""A reference by name reads every issuer."""

_NAME = re.compile(r"\w([\w.-]{0,126}\w)?", re.ASCII)
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_ANY_ROLE: Any = Role | PasswordRole

_IMPORTS = ("update issuers/import", "update issuers/import/{issuer_name}")
_DELETE = Effect(
    "ca.delete",
    "delete config/ca",
    (
        Via("delete issuer/{issuer_ref}"),
        *(Via(route, in_handler=True) for route in (*_IMPORTS, "update config/issuers")),
    ),
)
"""Through `config/ca`, replacing the default needs a deletion."""

EFFECTS = (
    Effect(
        "ca.read", "read config/ca", [*map(Via, ("list issuers", "read issuer/{issuer_ref}", "read config/issuers"))]
    ),
    Effect(
        "ca.write", "update config/ca", [*map(Via, (*_IMPORTS, "update issuer/{issuer_ref}", "update config/issuers"))]
    ),
    _DELETE,
)


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    by_id = {authority.id: authority for authority in await authorities.load_all(view)}
    ids = sorted(issuer_id for issuer_id in by_id if issuer_id > (ctx.data["after"] or ""))[: ctx.data["limit"]]
    if not ids:
        raise NotFound("there are no issuers")
    info = {
        issuer_id: {
            "issuer_name": by_id[issuer_id].name or "",
            "is_default": await authorities.is_default(view, by_id[issuer_id]),
            "public_key": default_ca.format_public_key(ctx, by_id[issuer_id]),
        }
        for issuer_id in ids
    }
    return Response(data={"keys": ids, "key_info": info})


async def _import(ctx: HandlerContext, view: StorageView) -> Response:
    name = ctx.fields.get("issuer_name") or ctx.data.get("issuer_name") or ""
    authority = await default_ca.from_request(ctx, view)
    existing = await authorities.find_issuer(view, authority.id)
    count = len(await authorities.load_all(view))
    if existing is None and count >= ISSUERS_MAX:
        raise FailedPrecondition(f"the mount has {ISSUERS_MAX} issuers, which is the limit: delete a retired one")
    authority = existing or await _with_name(view, authority, name)
    if ctx.data["set_default"]:
        await _make_default(ctx, view, authority)
    elif count == 0:
        await authorities.store_as_provisional_default(view, authority, ctx.now)
    else:
        await authorities.store(view, authority)
    warnings = ("an issuer already has this key, and keeps its name",) if existing else ()
    return Response(data=_to_response(ctx, authority), warnings=warnings)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data=_to_response(ctx, await _existing(ctx, view)))


async def _read_public_key(ctx: HandlerContext, view: StorageView) -> Response:
    authority = await _existing(ctx, view)
    return Response(raw=RawBody(content_type="text/plain", body=f"{authority.public}\n".encode()))


async def _update(ctx: HandlerContext, view: StorageView) -> Response:
    before = await _existing(ctx, view)
    after = await _with_name(view, before, ctx.data["issuer_name"])
    if ctx.data["enabled"] is not None:
        after = msgspec.structs.replace(after, enabled=ctx.data["enabled"])
    await authorities.store(view, after)
    warnings = await _warn_of_roles(view, {before.name or ""} - {after.name or ""})
    return Response(data=_to_response(ctx, after), warnings=warnings)


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    authority = await authorities.find_issuer(view, ctx.fields["issuer_ref"])
    if authority is None:
        return Response()
    warnings = await _warn_of_roles(view, {authority.id, authority.name or ""})
    if await authorities.is_default(view, authority):
        warnings += ("the default issuer was deleted: choose another at config/issuers",)
    await authorities.delete(view, authority)
    return Response(warnings=warnings)


async def _read_default(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(data={DEFAULT: (await authorities.load_issuer(view)).id})


async def _write_default(ctx: HandlerContext, view: StorageView) -> Response:
    authority = await authorities.load_issuer(view, ctx.data[DEFAULT], field=DEFAULT)
    await _make_default(ctx, view, authority)
    return Response(data={DEFAULT: authority.id})


async def _make_default(ctx: HandlerContext, view: StorageView, authority: Authority) -> None:
    if await authorities.has_chosen_default(view):
        await ctx.authorize(_DELETE, {}, advice="replacing the default issuer counts as deleting config/ca")
    await authorities.store_as_default(view, authority, ctx.now)


async def _existing(ctx: HandlerContext, view: StorageView) -> Authority:
    authority = await authorities.find_issuer(view, ctx.fields["issuer_ref"])
    if authority is None:
        raise NotFound("no issuer has this ID or name: list them at issuers/")
    return authority


async def _with_name(view: StorageView, authority: Authority, name: str) -> Authority:
    """Return an issuer with a new name, if one is given. Raise InvalidArgument if it would be ambiguous."""
    if not name or name == authority.name:
        return authority
    if not _NAME.fullmatch(name) or _ID.fullmatch(name) or name.lower() == DEFAULT:
        raise InvalidArgument(
            "issuer_name must have up to 128 letters, digits, dots, hyphens and underscores, and cannot be an ID or"
            " 'default'",
            field="issuer_name",
        )
    if await authorities.find_issuer(view, name):
        raise InvalidArgument("another issuer has this name: choose a new one", field="issuer_name")
    return msgspec.structs.replace(authority, name=name)


async def _warn_of_roles(view: StorageView, references: set[str]) -> tuple[str, ...]:
    """Return a warning if roles use references that no longer resolve."""
    names = []
    async for name in paced(await all_names(view, "roles")):
        role = await find(view, f"roles/{name}", _ANY_ROLE)
        if isinstance(role, Role) and role.issuer_ref in references:
            names.append(name)
    return (f"these roles cannot sign until you change their issuer_ref: {', '.join(names)}",) if names else ()


def _to_response(ctx: HandlerContext, authority: Authority) -> dict[str, Any]:
    public_key = default_ca.format_public_key(ctx, authority)
    state: dict[str, Any] = {} if authority.enabled is msgspec.UNSET else {"enabled": authority.enabled}
    if authority.managed:
        state |= {"managed_key_id": authority.managed.id, "managed_key_name": authority.managed.name}
    return {"issuer_id": authority.id, "issuer_name": authority.name or "", "public_key": public_key, **state}


_NAME_HELP = "The name of the issuer."
_SETTINGS = {"issuer_name": Text(_NAME_HELP), "enabled": Boolean("Whether the issuer signs certificates.")}
_IMPORT = {
    **default_ca.AUTHORITY,
    "set_default": Boolean("Make it the default issuer at once.", default=False),
}
_REFERENCE = {"issuer_ref": Capture("The ID or name of the issuer, or default.", ISSUER_REFERENCE)}

PATHS = (
    PathSpec("issuers", {Operation.LIST: OperationSpec(_list, "List the issuers.", PAGING)}, "The CA keys."),
    PathSpec(
        "issuers/import",
        {
            Operation.UPDATE: OperationSpec(
                _import, "Generate or import an issuer.", {**_IMPORT, "issuer_name": Text(_NAME_HELP)}
            )
        },
        "Adds a CA key.",
    ),
    PathSpec(
        "issuers/import/{issuer_name}",
        {Operation.UPDATE: OperationSpec(_import, "Generate or import a named issuer.", _IMPORT)},
        "Adds a CA key with a name.",
        captures={"issuer_name": _NAME_HELP},
    ),
    PathSpec(
        "issuer/{issuer_ref}",
        {
            Operation.READ: OperationSpec(_read, "Read an issuer."),
            Operation.UPDATE: OperationSpec(
                _update, "Rename, enable or disable an issuer.", _SETTINGS, presentation=EDITS_ONLY
            ),
            Operation.DELETE: OperationSpec(_delete, "Delete an issuer with its key."),
        },
        "One CA key.",
        captures=_REFERENCE,
    ),
    PathSpec(
        "issuer/{issuer_ref}/public_key",
        {Operation.READ: OperationSpec(_read_public_key, "Read an issuer's public key as plain text.")},
        "An issuer's public key. Requires no token.",
        captures=_REFERENCE,
        unauthenticated=True,
    ),
    PathSpec(
        "config/issuers",
        {
            Operation.READ: OperationSpec(_read_default, "Read the ID of the default issuer."),
            Operation.UPDATE: OperationSpec(
                _write_default,
                "Choose the default issuer.",
                {DEFAULT: Text("The ID or name of the issuer.", required=True, refers_to=ISSUER_REFERENCE)},
            ),
        },
        "The issuer that signs unless a role names another.",
    ),
)
