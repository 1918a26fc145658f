"""Handler for `jose/<operation>/<name>`: cryptographic operations using JSON Web Algorithms (RFC 7518).

Inputs and outputs have no version prefix, so the caller must store the version id.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import keywrap
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.ciphers.modes import CBC
from cryptography.hazmat.primitives.padding import PKCS7

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.helpers.crypto import jose
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, label_of
from holdfast.core.plugin.helpers.crypto.jose import BLOCK_BYTES, NONCE_BYTES, TAG_BYTES
from holdfast.core.plugin.helpers.crypto.key_attributes import DECRYPT, ENCRYPT, OPERATIONS, SIGN, UNWRAP, VERIFY, WRAP
from holdfast.engines.transit import effects, store
from holdfast.engines.transit.ciphers import cbc_key
from holdfast.engines.transit.hsm import use as use_hsm
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.version_response import id_of, number_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied


async def use(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Perform one of `OPERATIONS` with a key version."""
    operation, data = ctx.fields["operation"], ctx.data
    if operation not in OPERATIONS:
        raise InvalidArgument(f"operation must be one of {', '.join(OPERATIONS)}", field="operation")
    if operation in (ENCRYPT, WRAP) and len(data["value"]) > jose.PLAINTEXT_BYTES_MAX:
        raise InvalidArgument(
            f"value must have at most {jose.PLAINTEXT_BYTES_MAX} bytes: use encrypt/<name>", field="value"
        )
    key = await store.find(view, ctx.fields["name"])
    if key is None:
        raise NotFound("no key with this name exists")
    if key.derived:
        raise FailedPrecondition("this path does not support derived keys: use encrypt/ and sign/")
    number = number_of(key, data["version"])
    key.check_use(number, operation, ctx.now)
    if operation in (ENCRYPT, WRAP, SIGN):
        key.version_to_use(number)
    else:
        key.check_readable(number, "version")
    jose.check_algorithm(key.type, operation, data["algorithm"])
    if operation == ENCRYPT and "CBC" in data["algorithm"] and not key.versions[number].separate_cbc:
        await _check_may_decrypt(ctx, key, number)
    identity = {"id": id_of(key, number), "version": number}
    if operation == VERIFY:
        public = key.versions[number].public
        valid = jose.verify(public, data["value"], data["signature"], data["algorithm"])
        return Response(data=identity | {"valid": valid})
    return Response(
        data=identity | {name: _base64(value) for name, value in (await _perform(hsm, ctx, view, key, number)).items()}
    )


async def _check_may_decrypt(ctx: HandlerContext, key: Key, number: int) -> None:
    """Require permission to decrypt for an AES-CBC encryption with a key version that has no separate CBC key.

    CBC encryption with a chosen IV lets the caller decrypt AES-GCM ciphertexts of the same key (see `ciphers.cbc_key`).
    """
    name = ctx.fields["name"]
    is_granted = await ctx.allows(Operation.UPDATE, f"jose/{DECRYPT}/{name}")
    if not (is_granted and await ctx.permits(effects.DECRYPT, {"name": name})):
        raise PermissionDenied(
            "permission denied: this key version has no separate AES-CBC key, so CBC encryption also needs update on"
            " jose/decrypt/<name>: use AES-GCM, or a version with separate_cbc_key"
        )
    key.check_use(number, DECRYPT, ctx.now)


async def _perform(hsm: Hsm, ctx: HandlerContext, view: StorageView, key: Key, number: int) -> dict[str, bytes]:
    operation, algorithm, value = ctx.fields["operation"], ctx.data["algorithm"], ctx.data["value"]
    if algorithm in jose.RSA_ENCRYPTION_ALGORITHMS and operation in (ENCRYPT, WRAP):
        ciphertext = jose.encrypt(key.versions[number].public, value, algorithm)
        if object_id := key.versions[number].hsm:
            await hsm.check_decryption(label_of(key.id), object_id, key.type, algorithm, ciphertext)
        return {"value": ciphertext}
    if key.versions[number].hsm:
        return await _perform_in_hsm(hsm, ctx, key, number)
    secret = (await store.material(view, key, number)).key
    if not secret:
        raise FailedPrecondition("this version can neither decrypt nor sign: only its public key was imported")
    if operation == SIGN:
        arguments = secret, value, algorithm
        return {"value": await ctx.compute(jose.sign, *arguments) if key.kind.is_costly else jose.sign(*arguments)}
    if algorithm in jose.RSA_ENCRYPTION_ALGORITHMS:
        return {"value": await ctx.compute(jose.decrypt, secret, value, algorithm)}
    if operation in (WRAP, UNWRAP):
        return {"value": _wrap_key(secret, value) if operation == WRAP else _unwrap_key(secret, value)}
    if "CBC" in algorithm:
        iv, secret = _cbc_iv(ctx, value), cbc_key(key.versions[number], secret)
        return {"value": _apply_cbc(secret, value, iv, algorithm, encrypts=operation == ENCRYPT), "iv": iv}
    if operation == ENCRYPT:
        return _encrypt_gcm(secret, value, ctx.data["aad"], ctx.random_bytes)
    return {"value": _decrypt_gcm(secret, value, ctx.data)}


async def _perform_in_hsm(hsm: Hsm, ctx: HandlerContext, key: Key, number: int) -> dict[str, bytes]:
    operation, data, value = ctx.fields["operation"], ctx.data, ctx.data["value"]
    if "CBC" in data["algorithm"]:
        iv = _cbc_iv(ctx, value)
        return {"value": await use_hsm(hsm, ctx, key, number, value, iv), "iv": iv}
    if operation == ENCRYPT:
        iv = ctx.random_bytes(NONCE_BYTES)
        return _gcm_parts(iv, await use_hsm(hsm, ctx, key, number, value, iv, data["aad"]))
    if data["algorithm"].endswith("GCM"):
        iv, tag = _iv_and_tag(data)
        return {"value": await use_hsm(hsm, ctx, key, number, value + tag, iv, data["aad"])}
    if operation == WRAP:
        _check_wrappable(value)
    return {"value": await use_hsm(hsm, ctx, key, number, value)}


def _check_wrappable(value: bytes) -> None:
    if len(value) < 16 or len(value) % 8:
        raise InvalidArgument("for AES key wrap, value must have at least 16 bytes and a multiple of 8", field="value")


def _wrap_key(secret: bytes, value: bytes) -> bytes:
    _check_wrappable(value)
    return keywrap.aes_key_wrap(secret, value)


def _unwrap_key(secret: bytes, value: bytes) -> bytes:
    try:
        return keywrap.aes_key_unwrap(secret, value)
    except keywrap.InvalidUnwrap:
        raise jose.decryption_failed() from None


def _encrypt_gcm(
    secret: bytes, value: bytes, aad: bytes | None, random_bytes: Callable[[int], bytes]
) -> dict[str, bytes]:
    iv = random_bytes(NONCE_BYTES)
    return _gcm_parts(iv, AESGCM(secret).encrypt(iv, value, aad))


def _gcm_parts(iv: bytes, sealed: bytes) -> dict[str, bytes]:
    return {"value": sealed[:-TAG_BYTES], "tag": sealed[-TAG_BYTES:], "iv": iv}


def _decrypt_gcm(secret: bytes, value: bytes, data: Mapping[str, Any]) -> bytes:
    iv, tag = _iv_and_tag(data)
    try:
        return AESGCM(secret).decrypt(iv, value + tag, data["aad"])
    except InvalidTag:
        raise jose.decryption_failed() from None


def _cbc_iv(ctx: HandlerContext, value: bytes) -> bytes:
    """Return the request's IV, or a random IV if an encrypt request has none. Validate the IV and input lengths."""
    iv: bytes = ctx.data["iv"] or (ctx.random_bytes(BLOCK_BYTES) if ctx.fields["operation"] == ENCRYPT else b"")
    if len(iv) != BLOCK_BYTES:
        raise InvalidArgument(f"AES-CBC requires an iv of {BLOCK_BYTES} bytes", field="iv")
    adds_padding = ctx.data["algorithm"].endswith("PAD") and ctx.fields["operation"] == ENCRYPT
    if len(value) % BLOCK_BYTES and not adds_padding:
        raise InvalidArgument(
            f"value must have a multiple of {BLOCK_BYTES} bytes: for padding, use an algorithm such as A256CBCPAD",
            field="value",
        )
    return iv


def _apply_cbc(secret: bytes, value: bytes, iv: bytes, algorithm: str, *, encrypts: bool) -> bytes:
    cipher, pkcs7 = Cipher(AES(secret), CBC(iv)), PKCS7(BLOCK_BYTES * 8) if algorithm.endswith("PAD") else None
    if encrypts:
        padder, encryptor = pkcs7 and pkcs7.padder(), cipher.encryptor()
        padded = padder.update(value) + padder.finalize() if padder else value
        return encryptor.update(padded) + encryptor.finalize()
    decryptor, unpadder = cipher.decryptor(), pkcs7 and pkcs7.unpadder()
    plaintext = decryptor.update(value) + decryptor.finalize()
    try:
        return unpadder.update(plaintext) + unpadder.finalize() if unpadder else plaintext
    except ValueError:
        raise jose.decryption_failed() from None


def _iv_and_tag(data: Mapping[str, Any]) -> tuple[bytes, bytes]:
    iv, tag = data["iv"] or b"", data["tag"] or b""
    if len(iv) != NONCE_BYTES or len(tag) != TAG_BYTES:
        raise InvalidArgument(
            f"send the iv ({NONCE_BYTES} bytes) and the tag ({TAG_BYTES} bytes) that the encryption returned"
        )
    return iv, tag


def _base64(value: bytes) -> str:
    return base64.b64encode(value).decode()
