"""Finds, generates and signs with managed keys, which belong to an operator. Runs in a worker process (`worker.py`).

Nothing here destroys or overwrites an object. Only private keys are selected, so the seal's AES key never is.
"""

import os
from collections.abc import Callable
from typing import Any

import msgspec
import pkcs11
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils
from pkcs11 import Attribute, KeyType, MechanismFlag, ObjectClass
from pkcs11.util.ec import encode_ec_public_key, encode_named_curve_parameters

from holdfast.cluster.hsm.mechanisms import CURVES, NON_EXTRACTABLE, sign_digest
from holdfast.cluster.hsm.messages import OWN_LABEL_PREFIX, FoundKey, HsmRequest, HsmResponse

PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey

_HASHES: dict[str, Callable[[], hashes.HashAlgorithm]] = {
    "1": hashes.SHA1,
    "256": hashes.SHA256,
    "384": hashes.SHA384,
    "512": hashes.SHA512,
}
_ID_BYTES = 16
_UNREADABLE = (pkcs11.AttributeTypeInvalid, pkcs11.AttributeSensitive, ValueError, UnsupportedAlgorithm)


def run_managed_operation(session: Any, order: HsmRequest) -> HsmResponse:
    """Execute a request for a managed key. Raises the library's errors."""
    if order.operation == "find_managed":
        flags = bytes(_can_sign(session, *key) for key in msgspec.msgpack.decode(order.value))
        return HsmResponse(data=flags, problem="" if all(flags) else "key")
    keys = _select(session, order.label, order.id)
    if order.operation == "sign_managed":
        return _sign(keys, _load(order.public), order.algorithm, order.value)
    if not keys and order.type:
        _generate(session, order)
        keys = _select(session, order.label, order.id)
    if not keys:
        return HsmResponse(problem="key")
    if len(keys) > 1:
        ids = ", ".join(sorted(f"0x{bytes(key[Attribute.ID]).hex()}" for key in keys))
        return HsmResponse(problem="unusable", message=f"several keys match, with the IDs {ids}: set key_id")
    return _describe(session, keys[0])


def _select(session: Any, label: str, object_id: bytes) -> list[Any]:
    """Return the private keys with this label and ID, except for those of transit and managed certificates."""
    wanted = {Attribute.CLASS: ObjectClass.PRIVATE_KEY, Attribute.LABEL: label, Attribute.ID: object_id}
    keys = list(session.get_objects({attribute: value for attribute, value in wanted.items() if value}))
    return [key for key in keys if not key[Attribute.LABEL].startswith(OWN_LABEL_PREFIX)]


def _generate(session: Any, order: HsmRequest) -> None:
    """Generate a pair that can only sign. Its public key stays in the token, so that it can be registered again."""
    pair = {
        "id": order.id or os.urandom(_ID_BYTES),
        "label": order.label,
        "store": True,
        "capabilities": MechanismFlag.SIGN | MechanismFlag.VERIFY,
        "private_template": NON_EXTRACTABLE,
    }
    if order.type in CURVES:
        curve = {Attribute.EC_PARAMS: encode_named_curve_parameters(CURVES[order.type])}
        session.create_domain_parameters(KeyType.EC, curve, local=True).generate_keypair(**pair)
    else:
        session.generate_keypair(KeyType.RSA, int(order.type.removeprefix("rsa-")), **pair)


def _describe(session: Any, key: Any) -> HsmResponse:
    """Respond with a private key's public key, which a signature has confirmed."""
    if key[Attribute.KEY_TYPE] not in (KeyType.RSA, KeyType.EC) or not key[Attribute.SIGN]:
        return HsmResponse(problem="unusable", message="it is not an RSA or ECDSA key with CKA_SIGN: use another key")
    algorithm = "RS256" if key[Attribute.KEY_TYPE] == KeyType.RSA else "ES256"
    digest = os.urandom(hashes.SHA256.digest_size)
    signature = sign_digest(key, algorithm, digest)
    for public in _list_public_keys(session, key):
        if _verifies(public, algorithm, digest, signature):
            der = public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
            is_extractable = bool(key[Attribute.EXTRACTABLE] or not key[Attribute.SENSITIVE])
            return HsmResponse(data=msgspec.msgpack.encode(FoundKey(public=der, is_extractable=is_extractable)))
    return HsmResponse(
        problem="unusable", message="the token lacks its public key: store that with the same ID or label"
    )


def _list_public_keys(session: Any, key: Any) -> list[PublicKey]:
    """Return the candidates for a private key's public key. Only an RSA private key object contains its own."""
    holders = [key] if key[Attribute.KEY_TYPE] == KeyType.RSA else []
    for attribute in (Attribute.ID, Attribute.LABEL):
        wanted = {Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.KEY_TYPE: key[Attribute.KEY_TYPE]}
        holders += list(session.get_objects({**wanted, attribute: key[attribute]})) if key[attribute] else []
    return [public for holder in holders if (public := _read_public_key(holder))]


def _read_public_key(holder: Any) -> PublicKey | None:
    try:
        if holder[Attribute.KEY_TYPE] == KeyType.EC:
            return _load(encode_ec_public_key(holder))
        exponent = int.from_bytes(holder[Attribute.PUBLIC_EXPONENT])
        return rsa.RSAPublicNumbers(exponent, int.from_bytes(holder[Attribute.MODULUS])).public_key()
    except _UNREADABLE:
        return None


def _can_sign(session: Any, label: str, object_id: bytes, der: bytes) -> bool:
    public = _load(der)
    algorithm = "RS256" if isinstance(public, rsa.RSAPublicKey) else "ES256"
    digest = os.urandom(hashes.SHA256.digest_size)
    return not _sign(_select(session, label, object_id), public, algorithm, digest).problem


def _sign(keys: list[Any], public: PublicKey, algorithm: str, digest: bytes) -> HsmResponse:
    """Respond with a signature that the registered public key verifies. No other signature leaves this process."""
    key_type = KeyType.RSA if isinstance(public, rsa.RSAPublicKey) else KeyType.EC
    for key in keys:
        if key[Attribute.KEY_TYPE] == key_type and key[Attribute.SIGN]:
            signature = sign_digest(key, algorithm, digest)
            if _verifies(public, algorithm, digest, signature):
                return HsmResponse(data=signature)
    return HsmResponse(problem="replaced" if keys else "key")


def _load(der: bytes) -> PublicKey:
    public = serialization.load_der_public_key(der)
    assert isinstance(public, PublicKey)
    return public


def _verifies(public: PublicKey, algorithm: str, digest: bytes, signature: bytes) -> bool:
    hash_ = _HASHES[algorithm[2:]]()
    try:
        if isinstance(public, rsa.RSAPublicKey):
            is_pss = algorithm.startswith("PS")
            scheme = padding.PSS(padding.MGF1(hash_), hash_.digest_size) if is_pss else padding.PKCS1v15()
            public.verify(signature, digest, scheme, utils.Prehashed(hash_))
        else:
            half = len(signature) // 2
            der = utils.encode_dss_signature(int.from_bytes(signature[:half]), int.from_bytes(signature[half:]))
            public.verify(der, digest, ec.ECDSA(utils.Prehashed(hash_)))
    except InvalidSignature:
        return False
    return True
