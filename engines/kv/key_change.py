"""Re-encrypts the versions that have a stage label when a request sets the secret's transit key."""

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers.azure_vault import is_protected_vault
from holdfast.engines.kv.records import version_data_key
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.transit_encryption import KEY_ERRORS, transit_decrypt, transit_encrypt
from holdfast.proto.errors import PermissionDenied

BYTES_MAX = 1536 * 1024
"""The version data that one request writes, which leaves room in its batch for the metadata."""

_OTHER_ROUTE = "set the key again with an update of metadata/<path>"
_DENIED = "you may not use one of the keys. Set the key again with access to both keys"
_PROTECTED = "it is under purge protection, and deleting the new key would destroy it"
_TOO_LARGE = "the versions are too large for one write. Set the key again to continue"


async def reencrypt_staged(
    ctx: HandlerContext, view: StorageView, secret: Secret, written: bytes | None = None
) -> tuple[Secret, tuple[str, ...]]:
    """Move the staged versions to the latest version of the secret's key. Return the metadata to store, and warnings.

    As in AWS, a version keeps its key if the caller cannot use both keys, so that a lost key can still be replaced.
    written: the data of the newest version, if the request adds that.
    """
    if secret.key and await is_protected_vault(view):
        return secret, tuple(_warning(number, _PROTECTED) for number in _staged_with_other_key(secret))
    warnings = []
    written_bytes = len(written or b"")
    for number in _staged(secret):
        if not (secret.key or secret.versions[number].key) or (written is not None and number == secret.newest):
            continue
        try:
            record = await _reencrypt(ctx, view, secret, number)
        except (PermissionDenied, *KEY_ERRORS) as error:
            warnings.append(_warning(number, _DENIED if isinstance(error, PermissionDenied) else error.message))
            continue
        if record is None:
            continue
        if written_bytes + len(record) > BYTES_MAX:
            warnings.append(_warning(number, _TOO_LARGE))
            continue
        view.put(version_data_key(secret, number), record)
        written_bytes += len(record)
        secret = secret.with_version_key(number, secret.key)
    return secret, tuple(warnings)


def warn_of_other_keys(secret: Secret) -> tuple[str, ...]:
    """Return the warnings for a request that sets the key, but does not re-encrypt."""
    return tuple(_warning(number, _OTHER_ROUTE) for number in _staged_with_other_key(secret))


def _staged(secret: Secret) -> list[int]:
    return [number for number in dict.fromkeys(secret.labels().values()) if not secret.versions[number].destroyed]


def _staged_with_other_key(secret: Secret) -> list[int]:
    return [number for number in _staged(secret) if secret.versions[number].key != secret.key]


def _key_version(ciphertext: bytes) -> bytes:
    """Return the "vault:vN" of a ciphertext."""
    return ciphertext.rpartition(b":")[0]


async def _has_latest_version(ctx: HandlerContext, key: str, ciphertext: bytes) -> bool:
    """Return whether a ciphertext has the latest version of its key. The caller needs no access to the key."""
    return _key_version(ciphertext) == f"vault:v{await ctx.find_key_version(key)}".encode()


def _warning(number: int, cause: str) -> str:
    return f"version {number} was not re-encrypted: {cause}"


async def _reencrypt(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> bytes | None:
    """Return a version's data under the secret's key, or None if it is. Raises PermissionDenied and KEY_ERRORS."""
    record = await view.get(version_data_key(secret, number))
    if record is None:
        raise MissingRecord("a version's data is missing although its metadata exists")
    has_same_key = secret.versions[number].key == secret.key
    try:
        plaintext = await transit_decrypt(ctx.subrequest, secret.versions[number].key, record)
        encrypted = await transit_encrypt(ctx.subrequest, secret.key, plaintext)
    except PermissionDenied:
        if has_same_key and await _has_latest_version(ctx, secret.key, record):
            return None
        raise
    if has_same_key and _key_version(encrypted) == _key_version(record):
        return None
    await transit_decrypt(ctx.subrequest, secret.key, encrypted)  # the only copy must stay readable
    return encrypted
