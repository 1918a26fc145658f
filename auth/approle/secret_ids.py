"""The paths that generate secret IDs, and look them up or destroy them by value or by accessor."""

from collections.abc import Sequence
from uuid import UUID

from holdfast.auth.approle.records import (
    ROLE_NAME,
    Role,
    SecretId,
    accessor_path,
    hashes,
    id_variants,
    load_secret_id,
    remove,
    require_role,
    secret_ids_of,
    store,
)
from holdfast.auth.approle.tidy import tidy
from holdfast.common.revocations import NOTHING_REVOKED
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
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.forms import Metadata, Networks, inside
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.creations import creators_of
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.presentation import Presentation
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

_NOT_FOUND = "the secret ID does not exist or has expired"

_SECRET_ID_BYTES_MAX = 512

_CUSTOM_CHARS_ADVISED = 16

_SHORT = (
    f"a secret ID of fewer than {_CUSTOM_CHARS_ADVISED} characters may be guessed, and failed AppRole logins"
    " cause no lockout by default: choose a longer one"
)


_NEW = {
    "metadata": Metadata("String key-value pairs that are added to the token's metadata and appear in the audit log."),
    "cidr_list": Networks("CIDR blocks from which the secret ID can be used."),
    "token_bound_cidrs": Networks("CIDR blocks from which tokens issued with the secret ID can be used."),
    "num_uses": Integer(
        "Number of times that the secret ID can be used. Defaults to the role's secret_id_num_uses.", maximum=2**31 - 1
    ),
    "ttl": Duration("TTL of the secret ID. Defaults to the role's secret_id_ttl."),
}
_SECRET = Text("Value of the secret ID.", required=True, bytes_max=_SECRET_ID_BYTES_MAX, secret=True)
_ACCESSOR = Text("Accessor of the secret ID.", required=True)

_EFFECTS = tuple(
    Effect(
        f"secret_id.{verb}",
        f"{operation} role/{{role_name}}/{canonical}",
        vault_routes(f"{operation} role/{{role_name}}/{other}"),
    )
    for verb, operation, canonical, other in (
        ("create", "update", "secret-id", "custom-secret-id"),
        ("look_up", "update", "secret-id/lookup", "secret-id-accessor/lookup"),
        ("destroy", "update", "secret-id/destroy", "secret-id-accessor/destroy"),
        ("destroy", "delete", "secret-id/destroy", "secret-id-accessor/destroy"),
    )
)


def secret_id_paths() -> Sequence[PathSpec]:
    """Return the paths that manage secret IDs."""
    by_id, by_accessor = {"secret_id": _SECRET}, {"secret_id_accessor": _ACCESSOR}
    base = "role/{role_name}"
    listing = OperationSpec(_list, "List the accessors of the role's secret IDs.")
    paths = (
        PathSpec(
            f"{base}/secret-id",
            {
                Operation.LIST: listing,
                Operation.UPDATE: OperationSpec(
                    _generate,
                    "Generate a secret ID.",
                    _NEW,
                    serialize=False,
                    presentation=Presentation(primary=True, confirm=False),
                ),
            },
            "Generate or list a role's secret IDs.",
            captures=ROLE_NAME,
            caseless=True,
        ),
        PathSpec(
            f"{base}/custom-secret-id",
            {
                Operation.UPDATE: OperationSpec(
                    _generate,
                    "Create a secret ID with a value that you choose.",
                    {"secret_id": _SECRET, **_NEW},
                    serialize=False,
                )
            },
            "Create a custom secret ID for a role.",
            captures=ROLE_NAME,
            caseless=True,
        ),
        _asking(
            f"{base}/secret-id/lookup", OperationSpec(_lookup, "Read the properties of a secret ID.", by_id, reads=True)
        ),
        _asking(f"{base}/secret-id/destroy", OperationSpec(_destroy, "Destroy a secret ID.", by_id), delete=True),
        _asking(
            f"{base}/secret-id-accessor/lookup",
            OperationSpec(_lookup, "Read the properties of a secret ID by its accessor.", by_accessor, reads=True),
        ),
        _asking(
            f"{base}/secret-id-accessor/destroy",
            OperationSpec(_destroy, "Destroy a secret ID by its accessor.", by_accessor),
            delete=True,
        ),
        _asking("tidy/secret-id", OperationSpec(_tidy, "Remove one page of expired and orphaned secret IDs.")),
    )
    return with_effects(paths, _EFFECTS)


def _asking(pattern: str, operation: OperationSpec, *, delete: bool = False) -> PathSpec:
    operations = {Operation.UPDATE: operation} | ({Operation.DELETE: operation} if delete else {})
    captures = ROLE_NAME if "{role_name}" in pattern else {}
    return PathSpec(pattern, operations, operation.help, captures=captures, caseless=True)


async def _generate(ctx: HandlerContext, view: StorageView) -> Response:
    role = await require_role(ctx, view)
    if not role.bind_secret_id:
        raise FailedPrecondition("the role has bind_secret_id=false, so it has no secret IDs")
    uses = _within(ctx.data["num_uses"], role.secret_id_num_uses, "num_uses", "secret_id_num_uses")
    ttl = _within(ctx.data["ttl"], role.secret_id_ttl, "ttl", "secret_id_ttl")
    _check_within(ctx.data["cidr_list"], role.secret_id_bound_cidrs, "cidr_list", "secret_id_bound_cidrs")
    _check_within(
        ctx.data["token_bound_cidrs"], role.params.token_bound_cidrs, "token_bound_cidrs", "token_bound_cidrs"
    )
    custom = ctx.data.get("secret_id", "")
    secret = custom or _drawn(ctx)
    hashed = await hashes(view, ctx.random_bytes)
    digest = hashed.secret_id(role, secret)
    if custom and (existing := await load_secret_id(view, role, digest)) is not None:
        if not existing.ended(ctx.now):
            raise AlreadyExists("the role already has this secret ID: destroy it first, or choose a different one")
        await remove(view, role, digest, existing)
    record = SecretId(
        accessor=_drawn(ctx),
        created=ctx.now,
        updated=ctx.now,
        ttl=ttl,
        uses_left=uses,
        metadata=ctx.data["metadata"] or {},
        cidrs=ctx.data["cidr_list"],
        token_cidrs=ctx.data["token_bound_cidrs"],
        vault_hmac=hashed.vault_hmac(role, secret),
        creators=creators_of(ctx.caller),
    )
    await store(view, role, digest, record)
    warnings: tuple[str, ...] = ()
    if custom and len(custom) < _CUSTOM_CHARS_ADVISED:
        warnings = (_SHORT,)
    return Response(
        data={
            "secret_id": secret,
            "secret_id_accessor": record.accessor,
            "secret_id_num_uses": record.uses_left,
            "secret_id_ttl": record.ttl,
        },
        warnings=warnings,
    )


def _drawn(ctx: HandlerContext) -> str:
    """Generate a random UUID (122 random bits), as Vault does."""
    return str(UUID(bytes=ctx.random_bytes(16), version=4))


def _within(requested: int | None, bound: int, name: str, of_role: str) -> int:
    """Return the limit requested for a new secret ID, or the role's limit (`bound`) if none was requested.

    0 means unlimited. Raises InvalidArgument if the requested limit exceeds the role's.
    name, of_role: the names of the request parameter and of the role parameter, for the error message.
    """
    if requested is None:
        return bound
    if bound and (requested == 0 or requested > bound):
        raise InvalidArgument(f"{name} exceeds the role's {of_role}", field=name)
    return requested


def _check_within(requested: Sequence[str], bounds: Sequence[str], name: str, of_role: str) -> None:
    if bounds and not all(any(inside(cidr, bound) for bound in bounds) for cidr in requested):
        raise InvalidArgument(f"{name} is not a subset of the role's {of_role}", field=name)


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    role = await require_role(ctx, view)
    names = scan(secret_ids_of(view, role), f"secret/{role.uuid}/id")
    records = [await load_secret_id(view, role, name) async for name in names]
    accessors = sorted(secret.accessor for secret in records if secret is not None and not secret.ended(ctx.now))
    if not accessors:
        raise NotFound("the role has no secret IDs")
    return Response(data={"keys": accessors})


async def _lookup(ctx: HandlerContext, view: StorageView) -> Response:
    _, _, secret = await _load_requested_secret_id(ctx, view)
    if secret.ended(ctx.now):
        raise NotFound(_NOT_FOUND)
    never = "0001-01-01T00:00:00Z" if ctx.vault_api else None
    return Response(
        data={
            "cidr_list": list(secret.cidrs),
            "creation_time": rfc3339(secret.created),
            "expiration_time": never if secret.expires is None else rfc3339(secret.expires),
            "last_updated_time": rfc3339(secret.updated),
            "metadata": secret.metadata,
            "secret_id_accessor": secret.accessor,
            "secret_id_num_uses": secret.uses_left,
            "secret_id_ttl": secret.ttl,
            "token_bound_cidrs": list(secret.token_cidrs),
        }
    )


async def _destroy(ctx: HandlerContext, view: StorageView) -> Response:
    if (found := await _find_requested_secret_id(ctx, view)) is None:
        return Response(warnings=(f"{NOTHING_REVOKED}: {_NOT_FOUND}",))
    await remove(view, *found)
    return Response()


async def _load_requested_secret_id(ctx: HandlerContext, view: StorageView) -> tuple[Role, str, SecretId]:
    """Load the secret ID that the request names by value or by accessor. Raises NotFound."""
    if (found := await _find_requested_secret_id(ctx, view)) is None:
        raise NotFound(_NOT_FOUND)
    return found


async def _find_requested_secret_id(ctx: HandlerContext, view: StorageView) -> tuple[Role, str, SecretId] | None:
    """Raises NotFound if the role does not exist."""
    role, hashed = await require_role(ctx, view), await hashes(view)
    if "secret_id" in ctx.data:
        digests = [hashed.secret_id(role, variant) for variant in id_variants(ctx.data["secret_id"])]
    else:
        path = accessor_path(role.uuid, hashed.accessor(ctx.data["secret_id_accessor"]))
        record = await secret_ids_of(view, role).get(path)
        digests = [record.decode()] if record else []
    for digest in digests:
        if (secret := await load_secret_id(view, role, digest)) is not None:
            return role, digest, secret
    return None


async def _tidy(ctx: HandlerContext, view: StorageView) -> Response:
    removed, more = await tidy(view, ctx.now)
    return Response(
        data={"removed": removed}, warnings=("more secret IDs remain to be checked: tidy again",) if more else ()
    )
