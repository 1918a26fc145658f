"""Handlers for `sign`, `verify` and `hmac`. None modifies a key."""

import base64
import binascii
import hmac as hmacs
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import Base64, Boolean, Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull, not_null
from holdfast.core.plugin.helpers.batches import answer, with_batch
from holdfast.core.plugin.helpers.crypto import key_attributes as attributes
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.engines.transit import store
from holdfast.engines.transit.ciphers import signing_seed
from holdfast.engines.transit.deferred import deferred, used
from holdfast.engines.transit.encryption import CONTEXT, KEY_VERSION, split_version_prefix
from holdfast.engines.transit.hsm import hmac as hmac_by_hsm
from holdfast.engines.transit.hsm import sign as sign_by_hsm
from holdfast.engines.transit.key_types import Family, public_key_bytes
from holdfast.engines.transit.keyring import Key, Material
from holdfast.engines.transit.limits import DATA_BYTES_MAX, check_item_size
from holdfast.engines.transit.signatures import (
    ASN1,
    HASHES,
    JWS,
    NO_HASH,
    PKCS1,
    PSS,
    HashName,
    SignatureOptions,
    decode_signature,
    encode_signature,
    hashlib_name,
    sign,
    verify_signature,
)
from holdfast.proto.errors import InvalidArgument


class _SaltLength(Text):
    """A string that may also be sent as a JSON number. As in Vault, case is ignored, and -1 means "hash"."""

    def read(self, value: Any, name: str) -> Any:
        text = str(value) if type(value) is int else value
        if isinstance(text, str):
            text = str(int(text)) if re.fullmatch(r"[+-]?[0-9]{1,9}", text) else text.lower()
        return super().read("hash" if text == "-1" else text, name)

    def schema(self) -> dict[str, Any]:
        return {"type": ["string", "integer"]}


_SIGNATURE_BYTES_MAX = 64 * 1024

_INPUT = Base64(
    "The base64-encoded data to sign, verify or compute an HMAC of.", bytes_max=DATA_BYTES_MAX, null_value=""
)
SIGN: Mapping[str, Field] = {"input": _INPUT, "context": CONTEXT}
HMAC: Mapping[str, Field] = {"input": _INPUT}
VERIFY: Mapping[str, Field] = {
    "input": _INPUT,
    "context": CONTEXT,
    "signature": Text("The signature to verify, as sign/<name> returned it.", bytes_max=_SIGNATURE_BYTES_MAX),
    "hmac": Text(
        "The HMAC to verify, as hmac/<name> returned it, instead of a signature.", bytes_max=_SIGNATURE_BYTES_MAX
    ),
}

_HASH = HashName("The hash function; sha2-256 by default.", choices=(*HASHES, NO_HASH))
_SALT_LENGTH = _SaltLength(
    "The salt length for pss: auto, hash or a number of bytes.",
    pattern="auto|hash|[0-9]{1,3}",
    rule="auto, hash or a number",
    null_value=not_null("salt_length"),
)
_SIGNATURE_PARAMETERS: Mapping[str, Field] = {
    "hash_algorithm": _HASH,
    "algorithm": HashName("An alias of hash_algorithm.", choices=_HASH.choices, deprecated="hash_algorithm"),
    "prehashed": Boolean("Whether the input is already a digest.", default=False),
    "signature_algorithm": Text("The signature algorithm for RSA keys. Defaults to pss.", choices=(PSS, PKCS1)),
    "marshaling_algorithm": Text(
        "The encoding of the signature. Defaults to asn1.",
        choices=(ASN1, JWS),
        null_value=not_null("marshaling_algorithm"),
    ),
    "salt_length": _SALT_LENGTH,
}
SIGN_REQUEST = {**with_batch(SIGN), **_SIGNATURE_PARAMETERS, "key_version": KEY_VERSION}
VERIFY_REQUEST = {**with_batch(VERIFY), **_SIGNATURE_PARAMETERS}
HMAC_REQUEST = {
    **with_batch(HMAC),
    "algorithm": HashName("The hash function; sha2-256 by default.", choices=HASHES, null_value=NotNull("algorithm")),
    "key_version": KEY_VERSION,
}

_DEFERRED = ("signature_algorithm", "marshaling_algorithm", "salt_length")
_ANY_SALT_LENGTH = replace(_SALT_LENGTH, pattern="auto|hash|[0-9]{1,9}")
VAULT_SIGN_REQUEST = deferred(
    {**SIGN_REQUEST, "salt_length": _ANY_SALT_LENGTH}, *_DEFERRED, "batch_input", "key_version"
)
VAULT_VERIFY_REQUEST = deferred(
    {
        **VERIFY_REQUEST,
        "salt_length": _ANY_SALT_LENGTH,
        # An empty value differs from an omitted one.
        **{
            name: replace(VERIFY_REQUEST[name], default=None, null_value="")
            for name in ("signature", "algorithm", "hash_algorithm")
        },
    },
    *_DEFERRED,
    "context",
)


async def sign_input(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Sign one input or a batch of inputs."""
    key = await store.load(view, ctx.fields["name"], "signing key")
    form = _signature_options(ctx, key)
    batch = used(ctx.data["batch_input"])
    version = key.version_to_use(used(ctx.data["key_version"]))
    key.check_use(version, attributes.SIGN, ctx.now)
    in_hsm = bool(key.versions[version].hsm)
    secret = Material(key=b"", hmac_key=b"") if in_hsm else await store.material(view, key, version)
    if not secret.key and not in_hsm:
        raise InvalidArgument("this version cannot sign: only its public key was imported", field="name")

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        private = signing_seed(key, version, secret, item["context"])
        data = _required_input(item, "input") if batch else item["input"] or b""
        check_item_size(data, item["context"])
        if in_hsm:
            signature = await sign_by_hsm(hsm, key, version, data, form)
        elif key.kind.is_costly:
            signature = await ctx.generate(sign, key.kind, private, data, form)
        else:
            signature = sign(key.kind, private, data, form)
        result = {"signature": f"vault:v{version}:{encode_signature(signature, form)}", "key_version": version}
        if key.derived:
            result["public_key"] = base64.b64encode(public_key_bytes(key.kind, private)).decode()
        return result

    return await answer(ctx.data, SIGN, one, blank={"key_version": 0})


async def verify(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Verify signatures, or HMACs."""
    key = await store.load(view, ctx.fields["name"], "signature verification key")
    if _verified_parameter(ctx) == "hmac":
        return await _verify_hmacs(hsm, ctx, view, key)
    form, secrets = _signature_options(ctx, key), store.MaterialCache(view, key)

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        version, text = split_version_prefix(item["signature"], "signature")
        key.check_readable(version, "signature")
        key.check_use(version, attributes.VERIFY, ctx.now)
        signature = decode_signature(text, form)
        public, context = key.versions[version].public, used(item["context"])
        if key.derived:
            public = public_key_bytes(key.kind, signing_seed(key, version, await secrets.of(version), context))
        data = item["input"] or b""
        return {"valid": verify_signature(key.kind, public, data, signature, form)}

    return await answer(ctx.data, VERIFY, one, blank={"valid": False})


def _verified_parameter(ctx: HandlerContext) -> str:
    """Return which of "signature" and "hmac" a request verifies. In Vault, a signature takes precedence."""
    items = ctx.data["batch_input"] or (ctx.data,)
    supplied = {name for name in ("signature", "hmac") if any(item.get(name) for item in items)}
    if ctx.vault_api and all(item.get("signature") is not None for item in items):
        supplied = {"signature"}
    if len(supplied) != 1 or not all(item.get(*supplied) for item in items):
        raise InvalidArgument(
            "send either signature or hmac, and use the same parameter in all items of a batch", field="signature"
        )
    return supplied.pop()


async def hmac(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Compute HMACs."""
    key = await store.load(view, ctx.fields["name"])
    algorithm = _algorithm(ctx, "algorithm", HASHES)
    version = key.version_to_use(ctx.data["key_version"])
    key.check_use(version, attributes.SIGN, ctx.now)
    secrets = store.MaterialCache(view, key)

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        digest = await _hmac(hsm, key, secrets, version, _required_input(item, "input"), algorithm)
        return {"hmac": f"vault:v{version}:{base64.b64encode(digest).decode()}"}

    return await answer(ctx.data, HMAC, one)


async def _hmac(hsm: Hsm, key: Key, secrets: store.MaterialCache, version: int, data: bytes, algorithm: str) -> bytes:
    if key.versions[version].hsm:
        return await hmac_by_hsm(hsm, key, version, data, algorithm)
    secret = await secrets.of(version)
    hmac_key = secret.key if key.kind.family is Family.HMAC else secret.hmac_key
    return hmacs.digest(hmac_key, data, hashlib_name(algorithm))


async def _verify_hmacs(hsm: Hsm, ctx: HandlerContext, view: StorageView, key: Key) -> Response:
    requested = (ctx.fields.get("algorithm"), ctx.data["hash_algorithm"], ctx.data["algorithm"])
    if ctx.vault_api and next((name for name in requested if name is not None), None) == "":
        raise InvalidArgument("hash_algorithm is empty: name a hash function, or omit it", field="hash_algorithm")
    algorithm, secrets = _algorithm(ctx, "hash_algorithm", HASHES), store.MaterialCache(view, key)

    async def one(item: Mapping[str, Any]) -> dict[str, Any]:
        version, text = split_version_prefix(item["hmac"], "hmac")
        key.check_readable(version, "hmac")
        key.check_use(version, attributes.VERIFY, ctx.now)
        try:
            supplied = decode_padded(text)
        except ValueError, binascii.Error:
            raise InvalidArgument("hmac must be base64 after its version prefix", field="hmac") from None
        digest = await _hmac(hsm, key, secrets, version, item["input"] or b"", algorithm)
        return {"valid": hmacs.compare_digest(digest, supplied)}

    return await answer(ctx.data, VERIFY, one, blank={"valid": False})


def _signature_options(ctx: HandlerContext, key: Key) -> SignatureOptions:
    """Parse the request's signature options. Raises InvalidArgument if the key does not support them."""
    if not key.kind.signs:
        raise InvalidArgument(f"a key of type {key.type} does not support signing or verification", field="name")
    data = ctx.data
    requested = data["signature_algorithm"]
    algorithm = used(requested) if key.kind.family is Family.RSA or requested == PKCS1 else PSS
    form = SignatureOptions(
        hash=_algorithm(ctx, "hash_algorithm", _HASH.choices),
        marshaling=used(data["marshaling_algorithm"]) or ASN1,
        algorithm=algorithm or PSS,
        salt=used(data["salt_length"]) or "auto",
        prehashed=data["prehashed"],
        any_digest=ctx.vault_api and data["prehashed"],
    )
    form.check(key.kind)
    return form


def _algorithm(ctx: HandlerContext, field: str, choices: tuple[str, ...]) -> str:
    """Return the requested hash function. The path takes precedence over the parameters."""
    requested = ctx.fields.get("algorithm") or ctx.data[field] or ctx.data["algorithm"] or "sha2-256"
    algorithm: str = HashName("", choices=choices).read(requested, field)
    return algorithm


def _required_input(item: Mapping[str, Any], name: str) -> bytes:
    data: bytes | None = item[name]
    if data is None:
        raise InvalidArgument(f"{name} is missing: send the data, in base64", field=name)
    return data
