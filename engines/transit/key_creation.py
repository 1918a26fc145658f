"""Creation of keys and key versions."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.core.plugin import Generate, StorageView
from holdfast.engines.transit import store
from holdfast.engines.transit.key_types import HMAC_BYTES_MIN, Family, KeyType, new_secret, public_key_bytes
from holdfast.engines.transit.keyring import CONVERGENT, Key, Material, Version
from holdfast.proto.errors import InvalidArgument

_ID_BYTES = 16


class KeyContext(Protocol):
    """The parts of the context that request handlers and periodic jobs have in common."""

    @property
    def now(self) -> datetime: ...
    @property
    def random_bytes(self) -> Callable[[int], bytes]: ...
    @property
    def generate(self) -> Generate: ...


async def create_key(
    context: KeyContext,
    view: StorageView,
    name: str,
    kind: KeyType,
    *,
    derived: bool = False,
    convergent: bool = False,
    key_size: int = 0,
    **settings: Any,
) -> Key:
    """Create and store a key with its first version. `settings` are additional fields of `Key`."""
    if convergent and not derived:
        raise InvalidArgument(
            "convergent encryption requires key derivation: set derived", field="convergent_encryption"
        )
    if derived and (not kind.derives or (convergent and not kind.encrypts)):
        raise InvalidArgument(
            f"a key of type {kind.name} does not support key derivation with these settings", field="derived"
        )
    version, secret = await generate_version(context, kind, key_size, CONVERGENT if convergent else 0)
    key = Key(
        id=new_id(context),
        type=kind.name,
        latest=1,
        versions={1: version},
        key_size=key_size,
        derived=derived,
        convergent=convergent,
        **settings,
    )
    key = msgspec.structs.replace(key, versions={1: with_separate_cbc(key, version)})
    await store.save(view, name, None, key, {1: secret})
    return key


def new_id(context: KeyContext) -> str:
    """Generate a random key id."""
    return context.random_bytes(_ID_BYTES).hex()


def with_separate_cbc(key: Key, version: Version) -> Version:
    """Return a newly generated AES key version, marked to use a separate key for AES-CBC where that is possible.

    Derived keys are not marked. Neither are exportable keys, because other software must be able to decrypt CBC
    ciphertexts with the exported key.
    """
    if not key.type.startswith("aes") or key.derived or key.exportable:
        return version
    return msgspec.structs.replace(version, separate_cbc=True)


def check_restorable(key: Key) -> None:
    """Raise InvalidArgument for a restored or imported key that cannot be used safely."""
    lacks_private_key = not all(version.has_private for version in key.versions.values())
    if key.kind.family is Family.ED25519 and key.derived and lacks_private_key:
        raise InvalidArgument("key derivation needs the private key: import that instead", field="public_key")


async def generate_version(
    context: KeyContext, kind: KeyType, key_size: int, convergent: int
) -> tuple[Version, Material]:
    secret = await new_secret(kind, context.random_bytes, context.generate, key_size)
    return imported_version(context, kind, secret, convergent)


def imported_version(
    context: KeyContext, kind: KeyType, secret: bytes, convergent: int = 0
) -> tuple[Version, Material]:
    """Build a version from a private key, with a newly generated HMAC key."""
    version = Version(created=context.now, public=public_key_bytes(kind, secret), convergent=convergent)
    return version, Material(key=secret, hmac_key=context.random_bytes(HMAC_BYTES_MIN))
