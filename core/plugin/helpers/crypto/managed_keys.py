"""Lets a mount sign with the HSM keys that an operator has granted to it. See `core/managed_keys/DESIGN.md`.

Each function takes the mount's own view, which identifies the mount. Any other view has no grants.
"""

import msgspec

from holdfast.core.mounts.scope import Scope, locate_mount
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.internal.context import StorageView
from holdfast.core.plugin.names import scan
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

FOLDER = "managed-keys"
"""The folder of a namespace's registrations, below `Scope.shared()`."""

NAME_PATTERN = "[a-z0-9_][a-z0-9_.-]{0,127}"

_HOW_TO_GRANT = (
    "an operator must register it at sys/managed-keys/pkcs11 in the mount's namespace, and then add it to the mount's"
    " allowed_managed_keys. If the name is already there, the operator must remove it first"
)


class ManagedKey(msgspec.Struct, frozen=True, kw_only=True):
    """What an engine stores in place of a private key. Only `public` identifies the key."""

    id: str
    name: str
    public: bytes
    """SubjectPublicKeyInfo in DER."""


class Registration(msgspec.Struct, frozen=True, kw_only=True):
    """The record of `sys/managed-keys/pkcs11/NAME`."""

    uuid: str
    public: bytes
    """SubjectPublicKeyInfo in DER. It never changes."""
    label: str
    object_id: bytes
    """With `label`, selects objects in the token. Either may be empty, and then matches any."""
    any_mount: bool = False
    parameters: dict[str, str | int | bool] = {}
    """The other parameters, as they were written."""
    format: int = FORMAT

    def is_granted(self, mount: Mount) -> bool:
        """Return whether a mount of the same namespace may use this key."""
        return self.any_mount or self.uuid in mount.config.granted_managed_keys


def decode_registration(record: bytes | None) -> Registration | None:
    """Decode a registration; None stays None. Raises BadRecord."""
    return decode_record(record, Registration, "a managed key's record")


async def resolve(view: StorageView, *, name: str = "", key_id: str = "") -> ManagedKey:
    """Return the granted key that a request names with `managed_key_name` or `managed_key_id`. The HSM is not called.

    Raises InvalidArgument, with the same message whether the key is missing or another mount's.
    """
    if bool(name) == bool(key_id):
        raise InvalidArgument("specify either managed_key_name or managed_key_id", field="managed_key_name")
    for own_name, registration in (await _read_granted(view)).items():
        if own_name == name or registration.uuid == key_id:
            return ManagedKey(id=registration.uuid, name=own_name, public=registration.public)
    raise InvalidArgument(
        f"no such managed key is granted to this mount: {_HOW_TO_GRANT}",
        field="managed_key_name" if name else "managed_key_id",
    )


async def sign(
    hsm: Hsm, view: StorageView, key: ManagedKey, algorithm: str, digest: bytes, *, anonymous: bool = False
) -> bytes:
    """Sign a digest, and return a signature that was verified with `key.public`. For ECDSA it is r, then s.

    algorithm: as in JSON Web Signature, or "RS1" for RSA with SHA-1. It names the digest's hash, and not a curve.
    anonymous: a client without a token causes the signature. A node makes only one of these at a time.

    Raises Unavailable if the HSM is absent or hangs, Overloaded if too many signatures wait, FailedPrecondition if the
    key is not granted or the HSM lacks it, and InvalidArgument if the HSM lacks the algorithm.
    """
    registration = await _find_by_public_key(view, key)
    if registration is None:
        raise FailedPrecondition(_describe_missing_grant())
    return await hsm.sign_with_managed_key(
        registration.label, registration.object_id, key.public, algorithm, digest, anonymous=anonymous
    )


async def explain(view: StorageView, key: ManagedKey) -> str:
    """Return why the mount may not sign with a key, or "" if it may. The HSM is not called."""
    return _describe_missing_grant() if await _find_by_public_key(view, key) is None else ""


def _describe_missing_grant() -> str:
    return f"the signing key is a managed key that is not granted to this mount: {_HOW_TO_GRANT}"


async def _find_by_public_key(view: StorageView, key: ManagedKey) -> Registration | None:
    """Return a granted registration of the key. It may have been registered again under another name."""
    if (located := await _locate(view)) is None:
        return None
    txn, scope, mount = located
    named = await _read(txn, scope, key.name) if key.name else None
    if named is not None and named.public == key.public and named.is_granted(mount):
        return named  # the usual case, which needs no listing
    return next((other for other in (await _read_granted(view)).values() if other.public == key.public), None)


async def _read_granted(view: StorageView) -> dict[str, Registration]:
    if (located := await _locate(view)) is None:
        return {}
    txn, scope, mount = located
    registrations = await read_registrations(txn, scope)
    return {name: one for name, one in registrations.items() if one.is_granted(mount)}


async def read_registrations(txn: Transaction, scope: Scope) -> dict[str, Registration]:
    """Return a namespace's registrations, by name. For the core only."""
    with txn.listings(checked=False):
        names = [name async for name in scan(txn.view(scope.shared()), FOLDER)]
    return {name: registration for name in names if (registration := await _read(txn, scope, name))}


async def _read(txn: Transaction, scope: Scope, name: str) -> Registration | None:
    return await txn.parsed(f"{scope.shared(FOLDER)}/{name}", decode_registration)


async def _locate(view: StorageView) -> tuple[Transaction, Scope, Mount] | None:
    if not isinstance(view, View) or (located := locate_mount(view.prefix)) is None:
        return None
    scope, uuid = located
    txn = transaction_of(view)
    table = await find_mount_table(txn, scope)
    mount = None if table is None else table.by_uuid.get(uuid)
    return None if mount is None else (txn, scope, mount)
