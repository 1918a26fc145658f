"""Secret ids: making them, and looking them up and destroying them, by themselves or by their accessors."""

from __future__ import annotations

from collections.abc import Sequence
from uuid import UUID

from holdfast.auth.approle.records import (
    ROLE_NAME,
    Role,
    SecretId,
    accessor_path,
    encode,
    hashes,
    known_role,
    load_secret_id,
    remove,
    secret_path,
)
from holdfast.auth.approle.tidy import tidy
from holdfast.core.plugin import (
    Duration,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Metadata, Networks, inside
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

_SECRET_ID_BYTES_MAX = 512

_CUSTOM_CHARS_ADVISED = 16

_SHORT = (
    f"a secret id of fewer than {_CUSTOM_CHARS_ADVISED} characters may be guessed, and guesses at secret ids lock "
    "nobody out: choose a longer one"
)


_NEW = {
    "metadata": Metadata("Strings by name, shown with the token and in the audit log."),
    "cidr_list": Networks("The networks that the secret id may be used from."),
    "token_bound_cidrs": Networks("The networks that its tokens may be used from."),
    "num_uses": Integer("How often it may be used; what the role says when not given.", maximum=2**31 - 1),
    "ttl": Duration("How long it lives; what the role says when not given."),
}
_SECRET = Text("The secret id.", required=True, bytes_max=_SECRET_ID_BYTES_MAX, secret=True)
_ACCESSOR = Text("Names the secret id.", required=True)


def secret_id_paths() -> Sequence[PathSpec]:
    """See the module."""
    by_id, by_accessor = {"secret_id": _SECRET}, {"secret_id_accessor": _ACCESSOR}
    base = "role/{role_name}"
    listing = OperationSpec(_list, "List the accessors of the secret ids.")
    return (
        PathSpec(
            f"{base}/secret-id",
            {Operation.LIST: listing, Operation.UPDATE: OperationSpec(_generate, "Make a secret id.", _NEW)},
            "The secret ids of a role.",
            captures=ROLE_NAME,
            caseless=True,
        ),
        PathSpec(
            f"{base}/custom-secret-id",
            {
                Operation.UPDATE: OperationSpec(
                    _generate, "Make a secret id of your own.", {"secret_id": _SECRET, **_NEW}
                )
            },
            "A secret id that is not drawn.",
            captures=ROLE_NAME,
            caseless=True,
        ),
        _asking(f"{base}/secret-id/lookup", OperationSpec(_lookup, "Read what is known of a secret id.", by_id)),
        _asking(f"{base}/secret-id/destroy", OperationSpec(_destroy, "Destroy a secret id.", by_id), delete=True),
        _asking(
            f"{base}/secret-id-accessor/lookup",
            OperationSpec(_lookup, "Read what is known of a secret id by its accessor.", by_accessor),
        ),
        _asking(
            f"{base}/secret-id-accessor/destroy",
            OperationSpec(_destroy, "Destroy a secret id by its accessor.", by_accessor),
            delete=True,
        ),
        _asking("tidy/secret-id", OperationSpec(_tidy, "Remove a page of what has ended.")),
    )


def _asking(pattern: str, operation: OperationSpec, *, delete: bool = False) -> PathSpec:
    operations = {Operation.UPDATE: operation} | ({Operation.DELETE: operation} if delete else {})
    captures = ROLE_NAME if "{role_name}" in pattern else {}
    return PathSpec(pattern, operations, operation.help, captures=captures, caseless=True)


async def _generate(ctx: HandlerContext, view: StorageView) -> Response:
    role = await known_role(ctx, view)
    if not role.bind_secret_id:
        raise FailedPrecondition("logins by this role need no secret id (bind_secret_id is false), so it has none")
    uses = _within(ctx.data["num_uses"], role.secret_id_num_uses, "num_uses", "secret_id_num_uses")
    ttl = _within(ctx.data["ttl"], role.secret_id_ttl, "ttl", "secret_id_ttl")
    _check_within(ctx.data["cidr_list"], role.secret_id_bound_cidrs, "cidr_list", "secret_id_bound_cidrs")
    _check_within(
        ctx.data["token_bound_cidrs"], role.params.token_bound_cidrs, "token_bound_cidrs", "token_bound_cidrs"
    )
    custom = ctx.data.get("secret_id", "")
    secret = custom or _drawn(ctx)
    hashed = await hashes(view, ctx.random_bytes)
    if custom and await load_secret_id(view, role, hashed.secret_id(secret)) is not None:
        raise AlreadyExists("the role has this secret id already: destroy it first, or choose another one")
    made = SecretId(
        accessor=_drawn(ctx),
        created=ctx.now,
        updated=ctx.now,
        ttl=ttl,
        uses_left=uses,
        metadata=ctx.data["metadata"] or {},
        cidrs=ctx.data["cidr_list"],
        token_cidrs=ctx.data["token_bound_cidrs"],
    )
    view.put(secret_path(role.uuid, hashed.secret_id(secret)), encode(made))
    view.put(accessor_path(role.uuid, hashed.accessor(made.accessor)), hashed.secret_id(secret).encode())
    warnings: tuple[str, ...] = ()
    if custom and len(custom) < _CUSTOM_CHARS_ADVISED:
        warnings = (_SHORT,)
    return Response(
        data={
            "secret_id": secret,
            "secret_id_accessor": made.accessor,
            "secret_id_num_uses": made.uses_left,
            "secret_id_ttl": made.ttl,
        },
        warnings=warnings,
    )


def _drawn(ctx: HandlerContext) -> str:
    """122 random bits in the form of a UUID, as Vault's."""
    return str(UUID(bytes=ctx.random_bytes(16), version=4))


def _within(asked: int | None, bound: int, name: str, of_role: str) -> int:
    """What is asked for, within what the role allows; 0 stands for no limit."""
    if asked is None:
        return bound
    if bound and (asked == 0 or asked > bound):
        raise InvalidArgument(f"{name} is more than the role's {of_role}", field=name)
    return asked


def _check_within(asked: Sequence[str], bounds: Sequence[str], name: str, of_role: str) -> None:
    if bounds and not all(any(inside(cidr, bound) for bound in bounds) for cidr in asked):
        raise InvalidArgument(f"{name} goes beyond the role's {of_role}", field=name)


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    role = await known_role(ctx, view)
    found = [await load_secret_id(view, role, name) async for name in scan(view, f"secret/{role.uuid}/id")]
    accessors = sorted(secret.accessor for secret in found if secret is not None)
    if not accessors:
        raise NotFound("the role has no secret ids")
    return Response(data={"keys": accessors})


async def _lookup(ctx: HandlerContext, view: StorageView) -> Response:
    _, _, secret = await _named(ctx, view)
    if secret.ended(ctx.now):
        raise NotFound("the role has no such secret id, or it has ended")
    return Response(
        data={
            "cidr_list": list(secret.cidrs),
            "creation_time": rfc3339(secret.created),
            "expiration_time": None if secret.expires is None else rfc3339(secret.expires),
            "last_updated_time": rfc3339(secret.updated),
            "metadata": secret.metadata,
            "secret_id_accessor": secret.accessor,
            "secret_id_num_uses": secret.uses_left,
            "secret_id_ttl": secret.ttl,
            "token_bound_cidrs": list(secret.token_cidrs),
        }
    )


async def _destroy(ctx: HandlerContext, view: StorageView) -> Response:
    role, hashed, secret = await _named(ctx, view)
    await remove(view, role.uuid, hashed, secret)
    return Response()


async def _named(ctx: HandlerContext, view: StorageView) -> tuple[Role, str, SecretId]:
    """The secret id that is given, or whose accessor is. Raises NotFound."""
    role, hashed = await known_role(ctx, view), await hashes(view)
    if "secret_id" in ctx.data:
        found = hashed.secret_id(ctx.data["secret_id"])
    else:
        record = await view.get(accessor_path(role.uuid, hashed.accessor(ctx.data["secret_id_accessor"])))
        found = "" if record is None else record.decode()
    secret = await load_secret_id(view, role, found) if found else None
    if secret is None:
        raise NotFound("the role has no such secret id, or it has ended")
    return role, found, secret


async def _tidy(ctx: HandlerContext, view: StorageView) -> Response:
    removed, more = await tidy(view, ctx.now)
    return Response(data={"removed": removed}, warnings=("there are more to look at: tidy again",) if more else ())
