"""JSON Web Keys (RFC 7517), and Azure's names of key types, curves and operations. Pure."""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.gateways.azure.requests import to_bytes
from holdfast.proto.errors import InvalidArgument, Unimplemented

_CURVES: dict[str, Callable[[], ec.EllipticCurve]] = {
    "P-256": ec.SECP256R1,
    "P-256K": ec.SECP256K1,
    "P-384": ec.SECP384R1,
    "P-521": ec.SECP521R1,
}
_NUMBER_CHARS_MAX = 2732
"""The maximum length of a number in base64url (16,384 bits), because it is used before the caller is authenticated."""

HSM = "-HSM"
"""The suffix of the key types that are stored in an HSM."""

_OPERATIONS = {"wrapKey": "wrap", "unwrapKey": "unwrap"}
_OURS = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap")
_DEFAULT = {
    "RSA": ("encrypt", "decrypt", "sign", "verify", "wrapKey", "unwrapKey"),
    "EC": ("sign", "verify"),
    "oct": ("encrypt", "decrypt", "wrapKey", "unwrapKey"),
}


class Jwk(msgspec.Struct, frozen=True, kw_only=True):
    """A key that a client imports."""

    kty: str
    key_ops: tuple[str, ...] | None = None
    crv: str = ""
    n: str = ""
    e: str = ""
    d: str = ""
    dp: str = ""
    dq: str = ""
    qi: str = ""
    p: str = ""
    q: str = ""
    x: str = ""
    y: str = ""
    k: str = ""
    key_hsm: str = ""

    def __repr__(self) -> str:
        return f"<Jwk {self.kty}>"


def type_of(kty: str, size: int | None, curve: str) -> str:
    """Return the transit key type for an Azure key type, with or without `HSM`. Raises InvalidArgument."""
    match kty.removesuffix(HSM):
        case "RSA" if size in (None, 2048, 3072, 4096):
            return f"rsa-{size or 2048}"
        case "RSA":
            raise InvalidArgument("key_size of an RSA key must be 2048, 3072 or 4096", field="key_size")
        case "EC" if (curve or "P-256") in _CURVES:
            return f"ecdsa-p{(curve or 'P-256')[2:].lower()}"
        case "EC":
            raise InvalidArgument(f"crv must be one of {', '.join(_CURVES)}", field="crv")
        case "oct" if size in (None, 128, 256):
            return f"aes{size or 256}-gcm96"
        case "oct":
            raise InvalidArgument("key_size of an oct key must be 128 or 256", field="key_size")
        case _:
            raise InvalidArgument("kty must be RSA, EC or oct, or one of these with -HSM", field="kty")


def operations_of(value: Sequence[str] | None) -> list[str] | None:
    """Convert `key_ops` to transit's operation names."""
    operations = None if value is None else [_OPERATIONS.get(name, name) for name in value]
    if operations is not None and not set(operations) <= set(_OURS):
        raise InvalidArgument(
            "key_ops may contain only encrypt, decrypt, sign, verify, wrapKey and unwrapKey", field="key_ops"
        )
    return operations


def public(version: dict[str, Any]) -> dict[str, Any]:
    """Return the public JWK of a transit key version."""
    pem = version["public_key"]
    jwk: dict[str, Any]
    if not pem:
        jwk = {"kty": "oct"}
    else:
        key = serialization.load_pem_public_key(pem.encode())
        if isinstance(key, rsa.RSAPublicKey):
            numbers = key.public_numbers()
            jwk = {"kty": "RSA", "n": _number(numbers.n), "e": _number(numbers.e)}
        elif isinstance(key, ec.EllipticCurvePublicKey):
            point, size = key.public_numbers(), -(-key.curve.key_size // 8)
            jwk = {
                "kty": "EC",
                "crv": f"P-{'256K' if isinstance(key.curve, ec.SECP256K1) else key.curve.key_size}",
                "x": encode_unpadded(point.x.to_bytes(size, "big")),
                "y": encode_unpadded(point.y.to_bytes(size, "big")),
            }
        else:
            jwk = {"kty": version["type"]}
    default = () if version.get("managed") else _DEFAULT.get(jwk["kty"], ())
    if version["hsm"]:
        jwk["kty"] += HSM
    names = {ours: azures for azures, ours in _OPERATIONS.items()}
    allowed = [names.get(name, name) for name in version["operations"]]
    return jwk | {"key_ops": allowed or list(default)}


def private(key: Jwk) -> tuple[str, bytes]:
    """Return the type of a private key and its encoding for transit, which validates it. Raises InvalidArgument."""
    if key.key_hsm:
        raise Unimplemented(
            "a key that is wrapped for an Azure HSM cannot be imported: send the plain JWK, which Holdfast stores"
            " in its HSM"
        )
    if key.kty.removesuffix(HSM) == "oct":
        secret = to_bytes(key.k, "k")
        return type_of("oct", len(secret) * 8, ""), secret
    try:
        private_key: Any
        if key.kty.startswith("RSA"):
            shown = rsa.RSAPublicNumbers(_read(key.e, "e"), _read(key.n, "n"))
            p, q, d, dp, dq, qi = (_read(getattr(key, name), name) for name in ("p", "q", "d", "dp", "dq", "qi"))
            private_key = rsa.RSAPrivateNumbers(p, q, d, dp, dq, qi, shown).private_key(
                unsafe_skip_rsa_key_validation=True
            )
            kind = type_of(key.kty, private_key.key_size, "")
        else:
            kind = type_of(key.kty, None, key.crv)
            point = ec.EllipticCurvePublicNumbers(_read(key.x, "x"), _read(key.y, "y"), _CURVES[key.crv]())
            private_key = ec.EllipticCurvePrivateNumbers(_read(key.d, "d"), point).private_key()
    except ValueError, KeyError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument("the key's parameters are inconsistent", field="key") from None
    return kind, private_key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _read(text: str, name: str) -> int:
    if len(text) > _NUMBER_CHARS_MAX:
        raise InvalidArgument(f"the key's {name} is too long for any supported key", field=name)
    if not text:
        raise InvalidArgument(f"the key has no {name}: only complete private keys can be imported", field=name)
    return int.from_bytes(to_bytes(text, name), "big")


def _number(value: int) -> str:
    return encode_unpadded(value.to_bytes(-(-value.bit_length() // 8), "big"))
