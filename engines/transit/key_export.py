"""Handlers for `export` and `byok-export`."""

import base64

from cryptography.hazmat.primitives import hashes, keywrap
from cryptography.hazmat.primitives.asymmetric import padding

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE, UNSUITABLE_KEY
from holdfast.engines.transit import store
from holdfast.engines.transit.certificates import chain_pem
from holdfast.engines.transit.ciphers import cbc_key
from holdfast.engines.transit.import_restore import AES_BYTES
from holdfast.engines.transit.key_types import TYPES, Family, private_pem, public_key, public_pem, to_import_format
from holdfast.engines.transit.keyring import Key, Material
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

ENCRYPTION, SIGNING, HMAC, PUBLIC, CHAIN = (
    "encryption-key",
    "signing-key",
    "hmac-key",
    "public-key",
    "certificate-chain",
)
CBC = "cbc-key"
EXPORT_TYPES = (ENCRYPTION, CBC, SIGNING, HMAC, PUBLIC, CHAIN)
_PUBLIC_EXPORT_TYPES = (PUBLIC, CHAIN)

_RSA = TYPES["rsa-4096"]
_CBC_WARNING = "the separate AES-CBC key is not included: to decrypt CBC ciphertexts elsewhere, use backup/<name>"


async def export(ctx: HandlerContext, view: StorageView) -> Response:
    """Export the key material of one version or of all usable versions."""
    name, what = ctx.fields["name"], ctx.fields["what"]
    if what not in EXPORT_TYPES:
        raise InvalidArgument(f"the export type must be one of {', '.join(EXPORT_TYPES)}", field="what")
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    if what not in _PUBLIC_EXPORT_TYPES:
        _check_exportable(key)
    kind, versions = key.kind, _requested_versions(ctx, key)
    supported = {ENCRYPTION: kind.encrypts, SIGNING: kind.signs, PUBLIC: kind.has_public_key, CHAIN: kind.signs}
    supported[CBC] = key.type.startswith("aes") and not key.derived
    if not supported.get(what, True):
        raise InvalidArgument(f"a key of type {key.type} has no {what}", field="what", details=UNSUITABLE_KEY)
    exported = {}
    for number in versions:
        secret = None if what in _PUBLIC_EXPORT_TYPES else await store.material(view, key, number)
        exported[str(number)] = _export_version(key, number, secret, what)
    if what == CHAIN and ctx.vault_api and not all(exported.values()):
        raise InvalidArgument(
            "a requested version has no certificate chain: add one at keys/<name>/set-certificate",
            details=MISSING_PREREQUISITE,
        )
    return Response(data={"name": name, "type": key.kind.api_name, "keys": exported})


async def export_wrapped(ctx: HandlerContext, view: StorageView) -> Response:
    """Export key versions wrapped with an RSA key of this mount (BYOK).

    Only the destination that holds the private wrapping key can unwrap and import them.
    """
    name = ctx.fields["name"]
    destination, key = await store.load(view, ctx.fields["destination"]), await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists", field="source")
    _check_exportable(key)
    if destination.kind.family is not Family.RSA:
        raise InvalidArgument(
            "the destination must be an RSA key: import the other side's wrapping_key as public_key",
            details=UNSUITABLE_KEY,
        )
    exported = {}
    for number in _requested_versions(ctx, key):
        secret = await store.material(view, key, number)
        if secret.key:
            form, public = to_import_format(key.kind, secret.key), destination.versions[destination.latest].public
            wrapped = await ctx.compute(_wrap_key, form, ctx.random_bytes(AES_BYTES), public)
            exported[str(number)] = _base64(wrapped)
    warnings = (_CBC_WARNING,) if any(key.versions[int(number)].separate_cbc for number in exported) else ()
    return Response(data={"name": name, "type": key.kind.api_name, "keys": exported}, warnings=warnings)


def _wrap_key(key: bytes, aes_key: bytes, public: bytes) -> bytes:
    """Wrap a key in the format that the import endpoints accept."""
    oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), label=None)
    encrypted_key: bytes = public_key(_RSA, public).encrypt(aes_key, oaep)
    return encrypted_key + keywrap.aes_key_wrap_with_padding(aes_key, key)


def _check_exportable(key: Key) -> None:
    if not key.exportable:
        raise FailedPrecondition(
            "this key is not exportable: set exportable in its configuration, which cannot be undone"
        )


def _requested_versions(ctx: HandlerContext, key: Key) -> list[int]:
    """Return the requested version number, or all usable versions if the path names none."""
    requested = ctx.fields.get("version")
    if requested is None:
        return [number for number in sorted(key.versions) if number >= key.min_decryption]
    digits = str(key.latest) if requested == "latest" else requested.removeprefix("v")
    if not digits.isascii() or not digits.isdecimal() or len(digits) > 9:
        raise InvalidArgument('version must be a number or "latest"', field="version")
    key.check_readable(int(digits), "version")
    return [int(digits)]


def _export_version(key: Key, number: int, secret: Material | None, what: str) -> str:
    kind, version = key.kind, key.versions[number]
    if what == CHAIN:
        return chain_pem(version.chain)
    if secret is None:
        if kind.family is Family.ED25519:
            return _base64(version.public)
        pem = public_pem(kind, version.public)
        return pem if kind.family is Family.RSA else pem.strip()
    if what == HMAC:
        return _base64(secret.key if kind.family is Family.HMAC else secret.hmac_key)
    if not secret.key:
        return ""
    if kind.family is Family.AEAD:
        return _base64(cbc_key(version, secret.key) if what == CBC else secret.key)
    if kind.family is Family.ED25519:
        return _base64(secret.key + version.public)
    pem = private_pem(kind, secret.key)
    return pem if kind.family is Family.RSA else pem.strip()


def _base64(key: bytes) -> str:
    return base64.b64encode(key).decode()
