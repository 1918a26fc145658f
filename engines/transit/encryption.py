"""Handlers for `encrypt`, `decrypt`, `rewrap` and `datakey`. None modifies a key, but `encrypt` may create one."""

import base64
import binascii
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import Base64, Boolean, Field, HandlerContext, Integer, Operation, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull, not_null
from holdfast.core.plugin.helpers.batches import PARTIAL_FAILURE, answer, answer_with_status, with_batch
from holdfast.core.plugin.helpers.crypto import key_attributes as attributes
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.internal.contract import Compute
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE
from holdfast.core.plugin.internal.merging import MergeContext
from holdfast.engines.transit import store
from holdfast.engines.transit.ciphers import PADDINGS, Cipher, check_context, cipher
from holdfast.engines.transit.deferred import deferred, used
from holdfast.engines.transit.hsm_cipher import HsmCipher
from holdfast.engines.transit.key_creation import create_key
from holdfast.engines.transit.key_types import DEFAULT, TYPES, Family, TypeName
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.limits import CIPHERTEXT_BYTES_MAX, DATA_BYTES_MAX, check_item_size
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_PREFIX = re.compile(r"vault:v([0-9]{1,9}):", re.ASCII)

CONTEXT = Base64("The context for key derivation. Required for derived keys.", bytes_max=DATA_BYTES_MAX, default=b"")
KEY_VERSION = Integer("The key version. Defaults to the latest.", default=0, maximum=10**9)
_ASSOCIATED = Base64(
    "Additional authenticated data. It is not part of the ciphertext, and decryption requires the same value.",
    bytes_max=DATA_BYTES_MAX,
    default=b"",
)
_NONCE = Base64("Not supported: Holdfast generates all nonces.", default=b"")
_PADDING = Text("The padding scheme for RSA keys. Defaults to oaep.", choices=PADDINGS)
_CIPHERTEXT = Text("The ciphertext, such as vault:v1:…", bytes_max=CIPHERTEXT_BYTES_MAX)

ENCRYPT: Mapping[str, Field] = {
    "plaintext": Base64("The data to encrypt.", bytes_max=DATA_BYTES_MAX, secret=True, null_value=""),
    "context": CONTEXT,
    "associated_data": _ASSOCIATED,
    "key_version": KEY_VERSION,
    "padding_scheme": _PADDING,
    "nonce": _NONCE,
}
DECRYPT: Mapping[str, Field] = {
    "ciphertext": _CIPHERTEXT,
    "context": CONTEXT,
    "associated_data": _ASSOCIATED,
    "padding_scheme": _PADDING,
    "nonce": _NONCE,
}
REWRAP: Mapping[str, Field] = {
    "ciphertext": _CIPHERTEXT,
    "context": CONTEXT,
    "key_version": KEY_VERSION,
    "decrypt_padding_scheme": _PADDING,
    "encrypt_padding_scheme": _PADDING,
    "nonce": _NONCE,
}
DATA_KEY: Mapping[str, Field] = {
    "bits": Integer("The length of the data key in bits: 128, 256 or 512.", default=256, null_value=0),
    "context": CONTEXT,
    "key_version": KEY_VERSION,
    "padding_scheme": replace(_PADDING, null_value=NotNull()),
    "nonce": _NONCE,
}
ENCRYPT_REQUEST = {
    **with_batch(ENCRYPT),
    "type": TypeName(
        "The key type, if this request creates the key.",
        choices=tuple(one.name for one in TYPES.values() if one.encrypts),
    ),
    "convergent_encryption": Boolean("Enable convergent encryption, if this request creates the key.", default=False),
    "partial_failure_response_code": PARTIAL_FAILURE,
}
DECRYPT_REQUEST = {**with_batch(DECRYPT), "partial_failure_response_code": PARTIAL_FAILURE}
REWRAP_REQUEST = with_batch(REWRAP)
VAULT_ENCRYPT_REQUEST = deferred(
    {**ENCRYPT_REQUEST, "type": replace(ENCRYPT_REQUEST["type"], null_value=not_null("type"))},
    "associated_data",
    "type",
)
VAULT_REWRAP_REQUEST = deferred(REWRAP_REQUEST, "key_version")


async def encrypt(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Encrypt data, creating the key if it does not exist (upsert)."""
    _check_batch(ctx, "plaintext")
    key = await store.find(view, ctx.fields["name"])
    if key is None:
        key = await _upsert_key(ctx, view)
    ciphers = _CipherCache(hsm, ctx, view, key)

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        if item["plaintext"] is None:
            raise InvalidArgument("plaintext is missing: send the data to encrypt, in base64", field="plaintext")
        return await ciphers.encrypt(item["plaintext"], item, item["padding_scheme"])

    return await answer_with_status(ctx.data, ENCRYPT, one)


async def decrypt(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    _check_batch(ctx, "ciphertext")
    ciphers = _CipherCache(hsm, ctx, view, await store.load(view, ctx.fields["name"]))

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        plaintext = await ciphers.decrypt(item, item["padding_scheme"])
        return {"plaintext": base64.b64encode(plaintext).decode()}

    return await answer_with_status(ctx.data, DECRYPT, one, blank={"plaintext": ""})


async def rewrap(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Re-encrypt a ciphertext with a newer key version without returning the plaintext."""
    _check_batch(ctx, "ciphertext")
    ciphers = _CipherCache(hsm, ctx, view, await store.load(view, ctx.fields["name"]))

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        plaintext = await ciphers.decrypt(item, item["decrypt_padding_scheme"])
        return await ciphers.encrypt(plaintext, item, item["encrypt_padding_scheme"])

    return await answer(ctx.data, REWRAP, one)


async def data_key(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a data key and return its ciphertext and, if requested, its plaintext."""
    if ctx.fields["what"] not in ("plaintext", "wrapped"):
        raise InvalidArgument('the type of a data key must be "plaintext" or "wrapped"', field="what")
    if ctx.data["bits"] not in (128, 256, 512):
        raise InvalidArgument("bits must be 128, 256 or 512", field="bits")
    ciphers = _CipherCache(hsm, ctx, view, await store.load(view, ctx.fields["name"]))
    plaintext = ctx.random_bytes(ctx.data["bits"] // 8)
    data = await ciphers.encrypt(plaintext, ctx.data, ctx.data["padding_scheme"])
    if ctx.fields["what"] == "plaintext":
        data["plaintext"] = base64.b64encode(plaintext).decode()
    return Response(data=data)


async def check_decrypts(hsm: Hsm, context: MergeContext, view: StorageView, name: str, ciphertext: bytes) -> None:
    """Decrypt the value of a KV secret for a merge, and discard the result.

    Raises FailedPrecondition if the key version is missing or retired, and InvalidArgument if it is another one.
    """
    key = await store.find(view, name)
    version, text = split_version_prefix(ciphertext.decode(), "ciphertext")
    if key is None or version not in key.versions or version < key.min_decryption:
        raise FailedPrecondition("the key version is missing or retired")
    key.check_use(version, attributes.DECRYPT, context.now)
    version_cipher = await _load_cipher(hsm, view, key, version, context.random_bytes, context.generate)
    await version_cipher.decrypt(base64.b64decode(text), context=b"", associated=b"", padded="")


async def _load_cipher(
    hsm: Hsm, view: StorageView, key: Key, version: int, random_bytes: Callable[[int], bytes], compute: Compute
) -> Cipher:
    if key.versions[version].hsm:
        return HsmCipher(hsm, key, version, random_bytes, compute)
    return cipher(key, version, await store.material(view, key, version), random_bytes, compute)


async def key_exists(ctx: HandlerContext, view: StorageView) -> bool:
    """Return whether the key exists, which makes an encrypt request an update instead of a create."""
    return await store.find(view, ctx.fields["name"]) is not None


def split_version_prefix(text: str, field: str) -> tuple[int, str]:
    """Split a ciphertext, signature or HMAC into its key version and payload. Raises InvalidArgument."""
    prefix = _PREFIX.match(text.strip())
    if prefix is None:
        raise InvalidArgument(
            f"invalid {field}: no prefix: it must begin with the key version, such as vault:v1:", field=field
        )
    return int(prefix[1]) or 1, text.strip()[prefix.end() :]


class _CipherCache:
    """A per-request cache of a key's ciphers, by version."""

    def __init__(self, hsm: Hsm, ctx: HandlerContext, view: StorageView, key: Key) -> None:
        self._hsm = hsm
        self._ctx = ctx
        self._view = view
        self._key = key
        self._made: dict[int, Cipher] = {}

    async def encrypt(self, plaintext: bytes, item: Mapping[str, Any], padded: str) -> dict[str, Any]:
        version = self._key.version_to_use(used(item["key_version"]))
        self._key.check_use(version, attributes.ENCRYPT, self._ctx.now)
        _reject_nonce(item)
        version_cipher = await self._version(version)
        context = self._context(item)
        associated = self._associated(item)
        check_item_size(plaintext, context, associated)
        ciphertext = await version_cipher.encrypt(plaintext, context=context, associated=associated, padded=padded)
        return {"ciphertext": f"vault:v{version}:{base64.b64encode(ciphertext).decode()}", "key_version": version}

    async def decrypt(self, item: Mapping[str, Any], padded: str) -> bytes:
        if not item["ciphertext"]:
            raise InvalidArgument("ciphertext is missing: send the ciphertext to decrypt", field="ciphertext")
        version, text = split_version_prefix(item["ciphertext"], "ciphertext")
        self._key.check_readable(version, "ciphertext")
        self._key.check_use(version, attributes.DECRYPT, self._ctx.now)
        _reject_nonce(item)
        try:
            ciphertext = decode_padded(text)
        except ValueError, binascii.Error:
            raise InvalidArgument("ciphertext must be base64 after its version prefix", field="ciphertext") from None
        return await (await self._version(version)).decrypt(
            ciphertext, context=self._context(item), associated=item.get("associated_data", b""), padded=padded
        )

    def _context(self, item: Mapping[str, Any]) -> bytes:
        """Return an item's context. Vault ignores it for an RSA key, as for any key that is not derived."""
        return b"" if self._ctx.vault_api and self._key.kind.family is Family.RSA else bytes(item["context"])

    def _associated(self, item: Mapping[str, Any]) -> bytes:
        """Return the associated data to encrypt with. Vault reports an unsuitable key or context before its syntax."""
        value = item.get("associated_data", b"")
        if isinstance(value, InvalidArgument):
            if self._key.kind.family is Family.RSA:
                raise InvalidArgument("RSA keys do not support associated_data", field="associated_data")
            if self._key.derived:
                check_context(item["context"])
        associated: bytes = used(value)
        return associated

    async def _version(self, version: int) -> Cipher:
        if version not in self._made:
            ctx = self._ctx
            self._made[version] = await _load_cipher(
                self._hsm, self._view, self._key, version, ctx.random_bytes, ctx.compute
            )
        return self._made[version]


def _check_batch(ctx: HandlerContext, name: str) -> None:
    """Raise InvalidArgument for a batch that Vault rejects as a whole. name: the parameter with an item's data."""
    if not (ctx.vault_api and (items := ctx.data["batch_input"])):
        return
    allowed = str if name == "plaintext" else str | None
    if not all(isinstance(item.get(name), allowed) for item in items):
        raise InvalidArgument(
            f"batch_input must be a list of objects whose {name} is a string", field="batch_input", details=UNDECODABLE
        )
    if len({bool(item.get("context")) for item in items}) > 1:
        raise InvalidArgument("context should be set either in all the request blocks or in none", field="batch_input")


def _reject_nonce(item: Mapping[str, Any]) -> None:
    if item["nonce"]:
        raise InvalidArgument(
            "nonce is not supported: Holdfast generates each nonce and includes it in the ciphertext", field="nonce"
        )


async def _upsert_key(ctx: HandlerContext, view: StorageView) -> Key:
    """Create the missing key for an encrypt request, if upsert is allowed."""
    if ctx.operation not in (Operation.CREATE, Operation.UPDATE) or await store.upsert_disabled(view):
        raise InvalidArgument(
            "encryption key not found, and this request cannot create it: create the key first", field="name"
        )
    items = ctx.data["batch_input"] or (ctx.data,)
    kind = TYPES[used(ctx.data["type"]) or DEFAULT]
    derived, convergent = any(item.get("context") for item in items), ctx.data["convergent_encryption"]
    return await create_key(ctx, view, ctx.fields["name"], kind, derived=derived, convergent=convergent)
