"""The conditions under which a built-in rotator uses transit keys, which it does with its requester's rights."""

import hashlib

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.engines.kv.records import decode_secret, read_content
from holdfast.engines.kv.rotation.rotators import DATABASES, HTTP, Rotator
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.transit_encryption import transit_decrypt, transit_encrypt
from holdfast.proto.errors import FailedPrecondition, PermissionDenied


async def check_key_access(ctx: HandlerContext, view: StorageView, secret: Secret, rotator: Rotator) -> None:
    """Raise unless the caller can use each transit key that the rotator will need. A function has its own rights."""
    if rotator.type == HTTP:
        return
    check_current_key(secret)
    has_admin = rotator.type in DATABASES and rotator.admin
    admin = decode_secret(await view.get(f"meta/{rotator.admin}")) if has_admin else None
    try:
        await transit_decrypt(ctx.subrequest, secret.key, await transit_encrypt(ctx.subrequest, secret.key, b"probe"))
        if admin is not None and (version := admin.version(0)) and version.key and version.readable(ctx.now):
            await read_content(ctx, view, admin, admin.current)
    except PermissionDenied:
        raise PermissionDenied(
            "permission denied: a built-in rotator uses transit keys on your behalf. You need to encrypt and decrypt"
            " with the secret's key, and to decrypt the administrator's secret if the rotator has one"
        ) from None


def digest_of(rotator: Rotator) -> bytes:
    """Identify the settings by which a rotator's author, who may be denied a key, could obtain or predict a value.

    `hosts` is not among them, because the secret names its own host.
    """
    settings = rotator.type, rotator.connection_url, rotator.admin, rotator.exclude_characters
    return hashlib.sha256(msgspec.json.encode(settings)).digest()


def check_current_key(secret: Secret) -> None:
    """Raise FailedPrecondition if a rotation would copy the current value from its key to another key, or to none.

    Whoever changed the secret's key may be denied the previous one, and must not obtain the value in this way.
    """
    version = secret.version(0)
    if version is not None and version.key not in ("", secret.key):
        raise FailedPrecondition(
            "the current version still has the secret's previous transit key: set the key again with access to both"
            " keys, or write a new value"
        )
