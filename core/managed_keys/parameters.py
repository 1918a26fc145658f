"""The parameters of `sys/managed-keys/pkcs11/NAME`, with Vault's names, and the key that they describe."""

import re
from collections.abc import Mapping
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from holdfast.cluster.hsm.messages import OWN_LABEL_PREFIX
from holdfast.core.mounts.tuning import NO_EFFECT
from holdfast.core.plugin import Boolean, Field, Integer, Text
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_ECDSA = 0x1041
_RSA_MECHANISMS = (0x0001, 0x000D)
_CURVES = {"secp256r1": "P256", "secp384r1": "P384", "secp521r1": "P521"}
_RSA_BITS = (2048, 3072, 4096)
_FROM_NODE = "Accepted for Vault compatibility; each node uses the `hsm` section of its node.yaml instead."

FIELDS: Mapping[str, Field] = {
    "key_label": Text(
        "Label of the private key in the token. This or key_id is required.", bytes_max=255, default=None
    ),
    "key_id": Text("ID of the private key: hexadecimal after 0x, or else text.", bytes_max=255, default=None),
    "allow_generate_key": Boolean("Generate the key now if the token has none with this label and ID."),
    "mechanism": Text(
        "Type of the key: 0x1041 for ECDSA, and 0x0001 or 0x000d for RSA. The issuer chooses the padding.",
        pattern="0[xX][0-9a-fA-F]{1,8}|[0-9]{1,8}",
        rule="a number, such as 0x1041",
        default=None,
    ),
    "curve": Text("Curve of an ECDSA key.", choices=tuple(_CURVES.values()), default=None),
    "key_bits": Integer("Size of an RSA key. A generated one has 2048, 3072 or 4096 bits.", maximum=16384),
    "any_mount": Boolean("Grant the key to every mount of this namespace, but not of its children."),
    "token_label": Text("Label of the token. It must be the one in node.yaml.", default=None),
    "library": Text(_FROM_NODE, default=None),
    "slot": Text(_FROM_NODE, default=None),
    "pin": Text(f"{_FROM_NODE} It is not stored.", secret=True),
    "allow_replace_key": Boolean(f"{NO_EFFECT} A key is never replaced."),
    "allow_store_key": Boolean(NO_EFFECT),
    "force_rw_session": Text(NO_EFFECT, default=None),
    "max_parallel": Integer(NO_EFFECT),
}


def merge(stored: Mapping[str, Any], data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored parameters with a request's applied, without the PIN."""
    return {**stored, **{name: data[name] for name in FIELDS if name != "pin" and data[name] is not None}}


def select_object(parameters: Mapping[str, Any]) -> tuple[str, bytes]:
    """Return the label and the ID of the private key. Raises InvalidArgument."""
    label = parameters.get("key_label", "")
    key_id = parameters.get("key_id", "")
    for name, value in (("key_label", label), ("key_id", key_id)):
        if value.isspace() or not value.isprintable():
            raise InvalidArgument(f"{name} must be printable, and not blank", field=name)
    if not (label or key_id):
        raise InvalidArgument("key_label or key_id is required", field="key_label")
    if label.startswith(OWN_LABEL_PREFIX):
        raise InvalidArgument(
            f'labels that begin with "{OWN_LABEL_PREFIX}" are reserved for the keys that Holdfast destroys, such as'
            " transit's: give the key another label",
            field="key_label",
        )
    if key_id[:2].lower() != "0x":
        return label, key_id.encode()
    if not re.fullmatch("([0-9a-fA-F]{2})+", key_id[2:]):
        raise InvalidArgument("key_id must have pairs of hexadecimal digits after 0x", field="key_id")
    return label, bytes.fromhex(key_id[2:])


def select_new_type(parameters: Mapping[str, Any]) -> str:
    """Return the type of the key to generate, as transit names it, or "" to generate none. Raises InvalidArgument."""
    mechanism = _read_mechanism(parameters)
    if not (parameters.get("allow_generate_key") and parameters.get("key_label")):
        return ""
    if mechanism == _ECDSA and parameters.get("curve"):
        return f"ecdsa-{parameters['curve'].lower()}"
    if mechanism in _RSA_MECHANISMS and parameters.get("key_bits") in _RSA_BITS:
        return f"rsa-{parameters['key_bits']}"
    raise InvalidArgument(
        "allow_generate_key needs mechanism=0x1041 with a curve, or mechanism=0x0001 with key_bits of"
        " 2048, 3072 or 4096",
        field="mechanism",
    )


def check_public_key(parameters: Mapping[str, Any], der: bytes) -> None:
    """Raise FailedPrecondition unless a CA can use the key, and it has the type that the parameters state."""
    public = serialization.load_der_public_key(der)
    mechanism = _read_mechanism(parameters)
    if isinstance(public, rsa.RSAPublicKey) and public.key_size >= min(_RSA_BITS):
        actual = f"mechanism=0x0001 key_bits={public.key_size}"
        matches = mechanism != _ECDSA and parameters.get("key_bits", 0) in (0, public.key_size)
    elif isinstance(public, ec.EllipticCurvePublicKey) and public.curve.name in _CURVES:
        actual = f"mechanism=0x1041 curve={_CURVES[public.curve.name]}"
        matches = mechanism not in _RSA_MECHANISMS and parameters.get("curve", "") in ("", _CURVES[public.curve.name])
    else:
        raise FailedPrecondition("the key in the HSM must be RSA of at least 2048 bits, or on P256, P384 or P521")
    if not matches:
        raise FailedPrecondition(f"the key in the HSM has another type: write {actual}, or use another key_label")


def _read_mechanism(parameters: Mapping[str, Any]) -> int | None:
    text = parameters.get("mechanism", "").lower()
    if not text:
        return None
    mechanism = int(text, 16 if text.startswith("0x") else 10)
    if mechanism not in (_ECDSA, *_RSA_MECHANISMS):
        raise InvalidArgument(
            "managed keys only sign, so mechanism must be 0x1041 (ECDSA), or 0x0001 or 0x000d (RSA)", field="mechanism"
        )
    return mechanism
