"""Key operations in a PKCS#11 token, through python-pkcs11. Runs in a worker process (`worker.py`).

Keys are generated or imported as sensitive and non-extractable. Each object has the label of its Holdfast key and its
own id, which its HMAC secret shares. Public keys are returned and not stored in the token.
"""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec
import pkcs11
from pkcs11 import MGF, Attribute, GCMParams, KeyType, Mechanism, ObjectClass
from pkcs11.util.ec import decode_ec_private_key, encode_ec_public_key, encode_named_curve_parameters
from pkcs11.util.rsa import decode_rsa_private_key, encode_rsa_public_key

from holdfast.cluster.hsm.mechanisms import CURVES, NON_EXTRACTABLE, sign_digest
from holdfast.cluster.hsm.messages import OWN_LABEL_PREFIX, HsmRequest, HsmResponse

_TAG_BITS = 128
_SESSION_OBJECT = {Attribute.TOKEN: False}
_READABLE = {Attribute.TOKEN: False, Attribute.SENSITIVE: False, Attribute.EXTRACTABLE: True}

_AES = {"aes128-gcm96": 128, "aes256-gcm96": 256}

_OAEP = {"RSA-OAEP": (Mechanism.SHA_1, MGF.SHA1, None), "RSA-OAEP-256": (Mechanism.SHA256, MGF.SHA256, None)}

_HMACS = {"sha1": Mechanism.SHA_1_HMAC} | {
    f"sha2-{bits}": getattr(Mechanism, f"SHA{bits}_HMAC") for bits in (224, 256, 384, 512)
}
_HMAC_BITS = 512
"""The size of an HMAC secret. Tokens reject secrets that are shorter than the hash."""

_UNSUPPORTED = frozenset(
    {
        "MechanismInvalid",
        "MechanismParamInvalid",
        "KeyTypeInconsistent",
        "KeySizeRange",
        "FunctionNotSupported",
        "ArgumentsBad",
        "KeyFunctionNotPermitted",
        "CurveNotSupported",
        "DomainParamsInvalid",
    }
)
_IMPORT_REJECTED = frozenset(
    {
        "TemplateInconsistent",
        "TemplateIncomplete",
        "AttributeValueInvalid",
        "AttributeTypeInvalid",
        "AttributeReadOnly",
        "FunctionRejected",
        "ActionProhibited",
    }
)
"""The errors of HSMs that do not allow importing private keys, or not with these attributes."""

_INVALID_CIPHERTEXT = frozenset(
    {
        "EncryptedDataInvalid",
        "EncryptedDataLenRange",
        "DataInvalid",
        "DataLenRange",
        "WrappedKeyInvalid",
        "WrappedKeyLenRange",
    }
)
_AMBIGUOUS = frozenset({"GeneralError", "FunctionFailed"})
"""Errors that any HSM returns when it is broken, and that some, including SoftHSM, return for invalid ciphertext."""


def run_operation(session: Any, order: HsmRequest) -> HsmResponse:
    """Execute a request, and convert any exception into an error response."""
    try:
        match order.operation:
            case "generate":
                return HsmResponse(data=_generate(session, order))
            case "import":
                _import(session, order)
                return HsmResponse()
            case "destroy":
                _destroy(session, order)
                return HsmResponse()
            case "find":
                return _find(session, order)
            case "use":
                return HsmResponse(data=_use(session, order))
            case "open_managed" | "sign_managed" | "find_managed":
                from holdfast.cluster.hsm.managed_keys import run_managed_operation  # only it needs `cryptography`

                return run_managed_operation(session, order)
    except pkcs11.NoSuchKey:
        if order.does == "hmac":
            return HsmResponse(problem="algorithm", message="this key version has no HMAC secret: rotate the key")
        return HsmResponse(problem="key", message="the HSM does not hold the key")
    except Exception as error:  # noqa: BLE001 - see above; its text might quote what it was given
        name = type(error).__name__
        if name in _INVALID_CIPHERTEXT or (
            order.does in ("decrypt", "unwrap") and name in _AMBIGUOUS and _works(session)
        ):
            return HsmResponse(problem="value", message=name)
        if order.operation == "import" and name in _UNSUPPORTED | _IMPORT_REJECTED:
            return HsmResponse(problem="import", message=name)
        if name in _UNSUPPORTED:
            return HsmResponse(problem="algorithm", message=name)
        return HsmResponse(problem="away", message=f"the {order.does or order.operation} operation failed ({name})")


def _generate(session: Any, order: HsmRequest) -> bytes:
    """Generate a key. Return its public key (SubjectPublicKeyInfo, or PKCS #1 for RSA); empty if it is symmetric."""
    _destroy(session, order)  # left by an earlier attempt whose response was lost
    _make_hmac_key(session, order)
    named = {"id": order.id, "label": order.label, "store": True}
    if order.type in _AES:
        session.generate_key(KeyType.AES, _AES[order.type], template=NON_EXTRACTABLE, **named)
        return b""
    pair = {"public_template": _SESSION_OBJECT, "private_template": NON_EXTRACTABLE, **named}
    if order.type in CURVES:
        curve = {Attribute.EC_PARAMS: encode_named_curve_parameters(CURVES[order.type])}
        public, _ = session.create_domain_parameters(KeyType.EC, curve, local=True).generate_keypair(**pair)
        return _export_public_key(public, encode_ec_public_key)
    public, _ = session.generate_keypair(KeyType.RSA, int(order.type.removeprefix("rsa-")), **pair)
    return _export_public_key(public, encode_rsa_public_key)


def _import(session: Any, order: HsmRequest) -> None:
    _destroy(session, order)  # left by an earlier attempt
    _make_hmac_key(session, order)
    attributes: dict[Attribute, Any]
    if order.type in _AES:
        uses = (Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP)
        attributes = {
            Attribute.CLASS: ObjectClass.SECRET_KEY,
            Attribute.KEY_TYPE: KeyType.AES,
            Attribute.VALUE: order.value,
        }
        attributes |= dict.fromkeys(uses, True)
    else:
        from cryptography.hazmat.primitives import serialization  # most workers never need this import

        key = serialization.load_der_private_key(order.value, None, unsafe_skip_rsa_key_validation=True)
        form = serialization.PrivateFormat.TraditionalOpenSSL
        der = key.private_bytes(serialization.Encoding.DER, form, serialization.NoEncryption())
        in_curve = order.type in CURVES
        attributes = {**decode_ec_private_key(der), Attribute.SIGN: True} if in_curve else decode_rsa_private_key(der)
    named = {Attribute.ID: order.id, Attribute.LABEL: order.label, Attribute.TOKEN: True, Attribute.PRIVATE: True}
    session.create_object({**attributes, **NON_EXTRACTABLE, **named})


def _make_hmac_key(session: Any, order: HsmRequest) -> None:
    """Generate the HMAC secret for a key, if the token supports it."""
    named = {"id": order.id, "label": order.label, "store": True}
    try:
        session.generate_key(
            KeyType.GENERIC_SECRET, _HMAC_BITS, template={**NON_EXTRACTABLE, Attribute.SIGN: True}, **named
        )
    except pkcs11.PKCS11Error as error:
        if type(error).__name__ not in _UNSUPPORTED | _IMPORT_REJECTED:
            raise


def _export_public_key(public: Any, encode: Callable[[Any], bytes]) -> bytes:
    """Encode a public key and destroy its session object."""
    encoded = bytes(encode(public))
    public.destroy()
    return encoded


def _destroy(session: Any, order: HsmRequest) -> None:
    """Destroy all objects with this label and, if given, this id. It is not an error if there are none."""
    if not order.label.startswith(OWN_LABEL_PREFIX):  # it may be a managed key, whatever a stored record says
        return
    wanted: Mapping[Any, Any] = {Attribute.LABEL: order.label, **({Attribute.ID: order.id} if order.id else {})}
    for token_object in list(session.get_objects(wanted)):
        token_object.destroy()


def _find(session: Any, order: HsmRequest) -> HsmResponse:
    """Respond with one byte for each key: whether the token holds it, and not only its HMAC secret."""

    def holds(label: str, object_id: bytes) -> bool:
        objects = list(session.get_objects({Attribute.LABEL: label, Attribute.ID: object_id}))
        return any(found[Attribute.KEY_TYPE] != KeyType.GENERIC_SECRET for found in objects)

    flags = bytes(holds(*key) for key in msgspec.msgpack.decode(order.value))
    return HsmResponse(data=flags, problem="" if all(flags) else "key")


def _use(session: Any, order: HsmRequest) -> bytes:
    symmetric, named = order.type in _AES, {"label": order.label, "id": order.id}
    if order.does == "hmac":
        secret = session.get_key(object_class=ObjectClass.SECRET_KEY, key_type=KeyType.GENERIC_SECRET, **named)
        return bytes(secret.sign(order.value, mechanism=_HMACS[order.algorithm]))
    if symmetric:
        key = session.get_key(object_class=ObjectClass.SECRET_KEY, key_type=KeyType.AES, **named)
    else:
        key = session.get_key(object_class=ObjectClass.PRIVATE_KEY, **named)
    if symmetric:
        return _use_symmetric(session, key, order)
    if order.does == "sign":
        return sign_digest(key, order.algorithm, order.value)
    if order.algorithm in _OAEP:
        how = {"mechanism": Mechanism.RSA_PKCS_OAEP, "mechanism_param": _OAEP[order.algorithm]}
        return bytes(key.decrypt(order.value, **how))
    return bytes(key.decrypt(order.value, mechanism=Mechanism.RSA_PKCS))


def _use_symmetric(session: Any, key: Any, order: HsmRequest) -> bytes:
    how: dict[str, Any] = {"mechanism": Mechanism.AES_GCM}
    if order.algorithm.endswith("GCM"):
        how["mechanism_param"] = GCMParams(order.iv, order.aad or None, _TAG_BITS)
    else:
        padded = order.algorithm.endswith("PAD")
        how = {"mechanism": Mechanism.AES_CBC_PAD if padded else Mechanism.AES_CBC, "mechanism_param": order.iv}
    match order.does:
        case "encrypt":
            return bytes(key.encrypt(order.value, **how))
        case "decrypt":
            return bytes(key.decrypt(order.value, **how))
        case "wrap":  # PKCS#11 wraps objects, not bytes
            kind = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.GENERIC_SECRET}
            held = session.create_object({**kind, **_READABLE, Attribute.VALUE: order.value})
            try:
                return bytes(key.wrap_key(held, mechanism=Mechanism.AES_KEY_WRAP))
            finally:
                held.destroy()
        case _:
            how = {"mechanism": Mechanism.AES_KEY_WRAP, "template": _READABLE}
            held = key.unwrap_key(ObjectClass.SECRET_KEY, KeyType.GENERIC_SECRET, order.value, **how)
            try:
                return bytes(held[Attribute.VALUE])
            finally:
                held.destroy()


def _works(session: Any) -> bool:
    """Return whether the PKCS#11 token is usable, to distinguish a failed token from a failed operation."""
    try:
        return bool(session.generate_random(64))
    except Exception:  # noqa: BLE001 - whatever it is, the token does not work
        return False
