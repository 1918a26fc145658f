"""The routes of the default CA, which Vault has too: `config/ca` and `public_key`."""

from collections.abc import Mapping

from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.crypto.signing_context import (
    MANAGED_KEY_FIELDS,
    names_managed_key,
    resolve_managed_key,
)
from holdfast.core.plugin.helpers.import_paths import import_path
from holdfast.core.plugin.presentation import CREATES_ONLY, Format
from holdfast.core.plugin.records import save
from holdfast.engines.ssh import authorities, keys
from holdfast.engines.ssh.authorities import Authority
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

PEM_BYTES_MAX = 16 * 1024

KEY_TYPE = Text("The type of the new key.", choices=keys.KEY_TYPES)
KEY_BITS = Integer("The key size in bits, for key types that have several sizes.", maximum=16384, default=0)
AUTHORITY: Mapping[str, Field] = {
    "generate_signing_key": Boolean("Generate the CA key. Otherwise send it in private_key."),
    "private_key": Text(
        "An existing CA private key to import.", bytes_max=PEM_BYTES_MAX, secret=True, value_format=Format.MULTILINE
    ),
    "public_key": Text(
        "The CA public key. Optional: it is derived from private_key.",
        bytes_max=PEM_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    "key_type": KEY_TYPE,
    "key_bits": KEY_BITS,
    **MANAGED_KEY_FIELDS,
}
_IMPORTED_AUTHORITY: Mapping[str, Field] = {
    "private_key": Text(
        "The CA private key.", bytes_max=PEM_BYTES_MAX, required=True, secret=True, value_format=Format.MULTILINE
    ),
    "public_key": Text(
        "The CA public key, as Vault returns it.", bytes_max=PEM_BYTES_MAX, value_format=Format.MULTILINE
    ),
}


async def read_authority(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the CA public key."""
    return Response(data={"public_key": format_public_key(ctx, await authorities.load_issuer(view))})


async def public_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the CA public key as plain text."""
    try:
        authority = await authorities.load_issuer(view)
    except InvalidArgument:
        raise NotFound("no CA is configured") from None
    text = format_public_key(ctx, authority) if ctx.vault_api else f"{authority.public}\n"
    return Response(raw=RawBody(content_type="text/plain", body=text.encode()))


async def make_authority(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate or import the CA key."""
    data = ctx.data
    if await authorities.has_chosen_default(view):
        raise FailedPrecondition(
            "keys are already configured: add another at issuers/import, or delete the CA first, if no server needs"
            " to trust it any more"
        )
    authority = await from_request(ctx, view)
    await authorities.store_as_default(view, await authorities.find_issuer(view, authority.id) or authority, ctx.now)
    is_returned = not data["private_key"] or (ctx.vault_api and data["generate_signing_key"] is None)
    return Response(data={"public_key": format_public_key(ctx, authority)} if is_returned else None)


async def import_authority(ctx: HandlerContext, view: StorageView) -> Response:
    """Store the CA key of a Vault snapshot. Unlike `config/ca`, this can be repeated."""
    private = await ctx.compute(keys.read_private, ctx.data["private_key"])
    try:
        authority = _new_authority(private, ctx.data["public_key"])
    except InvalidArgument:  # Vault does not check that the two keys match
        authority = _new_authority(private, "")
    save(view, "ca", authority)
    return Response()


async def delete_authority(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Delete the CA key. Raise FailedPrecondition if the mount has other issuers, which would remain trusted."""
    if await view.list("issuers", limit=1):
        raise FailedPrecondition(
            "the mount has issuers besides the default, so nothing was deleted: list them at issuers/, and delete each"
            " at issuer/<name>"
        )
    view.delete("ca")
    return Response()


async def from_request(ctx: HandlerContext, view: StorageView) -> Authority:
    """Generate, import or find the CA key that the parameters in AUTHORITY describe."""
    data = ctx.data
    if names_managed_key(ctx):
        return await _managed_authority(ctx, view)
    if data["private_key"]:
        private = await ctx.compute(keys.read_private, data["private_key"])
    elif data["generate_signing_key"] is False:
        raise InvalidArgument("private_key is missing: send one, or set generate_signing_key", field="private_key")
    else:
        _reject_empty_managed_key(ctx)
        private = await ctx.generate(keys.new_key, data["key_type"] or "rsa", data["key_bits"])
    return _new_authority(private, data["public_key"])


def _reject_empty_managed_key(ctx: HandlerContext) -> None:
    """Keep an unset variable from generating a stored key in place of the HSM's.

    Terraform sends both parameters empty, but always with `generate_signing_key`.
    """
    for name in MANAGED_KEY_FIELDS:
        if ctx.data[name] == "" and not ctx.data["generate_signing_key"]:
            raise InvalidArgument(
                f"{name} is empty, so the CA key would be stored outside the HSM: name a managed key, or send"
                " generate_signing_key=true for a stored key",
                field=name,
            )


async def _managed_authority(ctx: HandlerContext, view: StorageView) -> Authority:
    if ctx.data["private_key"]:
        raise InvalidArgument("private_key conflicts with a managed key: send only one of them", field="private_key")
    managed = await resolve_managed_key(ctx, view)
    public = keys.from_public_der(managed.public)
    written = _check_written(public, ctx.data["public_key"])
    authority = Authority(private=b"", public=public, written=written, managed=managed)
    existing = await authorities.find_issuer(view, authority.id)
    if existing is not None and not existing.managed:
        raise FailedPrecondition(
            f"the mount stores this private key, and would not use the HSM: delete issuer/{existing.id} first"
        )
    return authority


def _new_authority(private: bytes, written: str) -> Authority:
    public = keys.public_of(private)
    return Authority(private=private, public=public, written=_check_written(public, written))


def _check_written(public: str, written: str) -> str:
    """Return the public key as the client wrote it, or "". Raise InvalidArgument if it is another key."""
    if written and keys.to_authorized_key(keys.read_public(written)) != public:
        raise InvalidArgument("public_key does not match private_key", field="public_key")
    # Servers trust every line of this text, so further lines are dropped.
    return written if len(written.strip().splitlines()) == 1 else ""


def format_public_key(ctx: HandlerContext, authority: Authority) -> str:
    """Return a CA's public key for a response."""
    return authority.written or (f"{authority.public}\n" if ctx.vault_api else authority.public)


PATHS = (
    PathSpec(
        "config/ca",
        {
            Operation.READ: OperationSpec(read_authority, "Read the CA public key."),
            Operation.UPDATE: OperationSpec(
                make_authority, "Generate or import the CA key.", AUTHORITY, presentation=CREATES_ONLY
            ),
            Operation.DELETE: OperationSpec(delete_authority, "Delete the CA key, unless other issuers exist."),
        },
        "The CA that signs SSH certificates.",
        null_clears=True,
    ),
    PathSpec(
        "public_key",
        {Operation.READ: OperationSpec(public_key, "Read the CA public key as plain text, for TrustedUserCAKeys.")},
        "The CA public key. Requires no token.",
        unauthenticated=True,
    ),
    import_path("ca", import_authority, "Import the CA key.", _IMPORTED_AUTHORITY),
)
