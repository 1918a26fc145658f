"""SSH keys and certificates in OpenSSH formats (PROTOCOL.certkeys). The library uses randomness."""

import base64
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import Field
from holdfast.core.plugin.fields import Integers, coerce_map
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.helpers.crypto.signers import Signer
from holdfast.proto.errors import InvalidArgument

_CURVES: dict[int, type[ec.EllipticCurve]] = {256: ec.SECP256R1, 384: ec.SECP384R1, 521: ec.SECP521R1}
_TYPES = {
    "rsa": ("rsa", 0),
    "ssh-rsa": ("rsa", 0),
    "ed25519": ("ed25519", 0),
    "ssh-ed25519": ("ed25519", 0),
    "ec": ("ec", 0),
    "ecdsa": ("ec", 0),
    **{f"ecdsa-sha2-nistp{bits}": ("ec", bits) for bits in _CURVES},
}
KEY_TYPES = tuple(_TYPES)
RSA_BITS = (2048, 3072, 4096)
SHA_1, SHA_256, _SHA_512 = "ssh-rsa", "rsa-sha2-256", "rsa-sha2-512"
_HASHES = {SHA_256: hashes.SHA256(), _SHA_512: hashes.SHA512(), SHA_1: hashes.SHA1()}  # noqa: S303
ALGORITHMS = tuple(_HASHES)
_ECDSA_HASHES = {
    "ecdsa-sha2-nistp256": hashes.SHA256(),
    "ecdsa-sha2-nistp384": hashes.SHA384(),
    "ecdsa-sha2-nistp521": hashes.SHA512(),
}
_RSA = "ssh-rsa"
_FIDO_TYPES = ("sk-ssh-ed25519@openssh.com", "sk-ecdsa-sha2-nistp256@openssh.com")
_LENGTHS = Integers("The allowed lengths of a key type.", maximum=16384)
_PRINCIPALS_MAX = 256

_FAST_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256")
"""The CA keys whose signature costs less than a switch to a thread."""

RawPublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey


@dataclass(frozen=True)
class SshPublicKey:
    """A public key and its SSH wire encoding. Only `blob` has the type and application of a FIDO key."""

    key: RawPublicKey
    blob: bytes


@dataclass(frozen=True, kw_only=True)
class CertificateTemplate:
    """The contents of a certificate. public: the key's wire encoding. not_before, not_after: Unix times."""

    nonce: bytes
    public: bytes
    is_host: bool
    serial: int
    key_id: str
    principals: tuple[str, ...]
    not_before: int
    not_after: int
    critical_options: tuple[tuple[str, str], ...]
    extensions: tuple[tuple[str, str], ...]


@dataclass(frozen=True, kw_only=True)
class KeyLengths(Field):
    """A parameter that maps key types to one or more lengths (0 allows any). Parsed as a dict of tuples."""

    kind: ClassVar[str] = "lengths by type"

    def read(self, value: Any, name: str) -> Any:
        by_type = coerce_map(value)
        if not isinstance(by_type, dict):
            raise InvalidArgument(f"{name} must map key types to lengths, such as rsa=4096", field=name)
        return {key: _LENGTHS.read(lengths, name) for key, lengths in by_type.items()}

    def schema(self) -> dict[str, Any]:
        lengths = _LENGTHS.schema()
        return {"type": "object", "additionalProperties": lengths}


def new_key(key_type: str, bits: int) -> bytes:
    """Generate a private key as PKCS #8 DER. Raise InvalidArgument if the size is unsupported."""
    family, curve_bits = _TYPES[key_type]
    key: Any
    if family == "ed25519":
        key = ed25519.Ed25519PrivateKey.generate()
    elif family == "ec":
        if (curve_bits or bits or 256) not in _CURVES:
            raise InvalidArgument("key_bits of an ECDSA key must be 256, 384 or 521", field="key_bits")
        key = ec.generate_private_key(_CURVES[curve_bits or bits or 256]())
    else:
        if (bits or 4096) not in RSA_BITS:
            raise InvalidArgument("key_bits of an RSA key must be 2048, 3072 or 4096", field="key_bits")
        key = rsa.generate_private_key(65537, bits or 4096)
    return _der(key)


def read_private(pem: str) -> bytes:
    """Convert an unencrypted PEM private key to PKCS #8 DER. Raise InvalidArgument if it is invalid."""
    try:
        return _der(private_keys.read(pem.strip().encode(errors="replace") + b"\n"))
    except ValueError, TypeError, UnsupportedAlgorithm:
        # Do not chain the exception: its message may contain key material.
        raise InvalidArgument(
            "private_key must be an RSA, ECDSA or Ed25519 key in PEM without a password", field="private_key"
        ) from None


def public_of(private: bytes) -> str:
    """Return the public key of a private key, in authorized_keys format."""
    return _encode(private_keys.load(private).public_key())


def from_public_der(public: bytes) -> str:
    """Convert a SubjectPublicKeyInfo to authorized_keys format."""
    return _encode(serialization.load_der_public_key(public))


def pem_of(private: bytes) -> str:
    """Encode a private key in OpenSSH format. The format includes random bytes, so the output varies."""
    key = private_keys.load(private)
    pem: bytes = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    return pem.decode()


def read_public(text: str) -> SshPublicKey:
    """Parse an OpenSSH public key, or only its base64 part. Raise InvalidArgument if it is invalid or unsupported."""
    words = text.split()
    try:
        if len(words) == 1:
            words = _line(decode_padded(words[0])).split()
        key = serialization.load_ssh_public_key(" ".join(words).encode())
    except ValueError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, RawPublicKey) or (words[0].startswith("sk-") and words[0] not in _FIDO_TYPES):
        raise InvalidArgument(
            "public_key must be an RSA, ECDSA or Ed25519 key as in ~/.ssh/id_ed25519.pub", field="public_key"
        )
    return SshPublicKey(key, base64.b64decode(words[1] if words[0] in _FIDO_TYPES else _encode(key).split()[1]))


def to_authorized_key(public: SshPublicKey) -> str:
    """Encode a public key in authorized_keys format."""
    return _line(public.blob)


def _encode(key: Any) -> str:
    line: bytes = key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return line.decode()


def hash_of(public: SshPublicKey) -> str:
    """Return Vault's `public_key_hash`: the hex SHA-256 of the key blob."""
    return hashlib.sha256(public.blob).hexdigest()


def check_length(public: SshPublicKey, allowed: Mapping[str, tuple[int, ...]]) -> None:
    """Raise InvalidArgument unless keys of this type and length are allowed."""
    if not allowed:
        return
    family, bits = _family_and_bits(public.key)
    for name, lengths in allowed.items():
        allowed_family, curve_bits = _TYPES.get(name, ("", 0))
        fits = bits == curve_bits if curve_bits else bool({0, bits} & {*lengths})
        if allowed_family == family and (fits or family == "ed25519"):
            return
    raise InvalidArgument("the role does not allow keys of this type and length", field="public_key")


async def sign_certificate(template: CertificateTemplate, signer: Signer, public: str, algorithm: str) -> str:
    """Sign a certificate with a CA's key, and return it in OpenSSH format. algorithm: applies to an RSA key.

    The library's builder supports neither FIDO keys nor the choice of an RSA hash.
    """
    if len(template.principals) > _PRINCIPALS_MAX:
        raise InvalidArgument(
            f"OpenSSH rejects a certificate with over {_PRINCIPALS_MAX} principals: request several certificates",
            field="valid_principals",
        )
    key_type, key_fields = _split_string(template.public)
    fields = (
        _strings(key_type.removesuffix(b"@openssh.com") + b"-cert-v01@openssh.com", template.nonce),
        key_fields,
        template.serial.to_bytes(8),
        (2 if template.is_host else 1).to_bytes(4),
        _strings(template.key_id.encode(), _strings(*map(str.encode, template.principals))),
        template.not_before.to_bytes(8),
        template.not_after.to_bytes(8),
        _strings(_options(template.critical_options), _options(template.extensions)),
        _strings(b""),  # reserved
        _strings(base64.b64decode(public.split()[1])),
    )
    body = b"".join(fields)
    ca_type = public.split()[0]
    name = (algorithm if algorithm in ALGORITHMS else _SHA_512) if ca_type == _RSA else ca_type
    signature = await signer.sign(_sign, body, name, is_quick=ca_type in _FAST_TYPES)
    if name in _ECDSA_HASHES:
        numbers = utils.decode_dss_signature(signature)
        signature = _strings(*(number.to_bytes(number.bit_length() // 8 + 1) for number in numbers))
    return _line(body + _strings(_strings(name.encode(), signature)))


def _options(pairs: tuple[tuple[str, str], ...]) -> bytes:
    """Encode options in the order of their names. A value is a string inside a string, unless it is empty."""
    return b"".join(
        _strings(name.encode(), _strings(value.encode()) if value else b"") for name, value in sorted(pairs)
    )


def _sign(body: bytes, algorithm: str, key: Any) -> bytes:
    """Sign data with an algorithm that has an SSH name."""
    if algorithm in _HASHES:
        return bytes(key.sign(body, padding.PKCS1v15(), _HASHES[algorithm]))
    if algorithm in _ECDSA_HASHES:
        return bytes(key.sign(body, ec.ECDSA(_ECDSA_HASHES[algorithm])))
    return bytes(key.sign(body))


def _strings(*values: bytes) -> bytes:
    """Encode values as length-prefixed strings (RFC 4251, section 5)."""
    return b"".join(len(value).to_bytes(4) + value for value in values)


def _split_string(data: bytes) -> tuple[bytes, bytes]:
    """Return the first length-prefixed string and the data after it."""
    end = 4 + int.from_bytes(data[:4])
    return data[4:end], data[end:]


def _line(blob: bytes) -> str:
    """Format a key or certificate as in a .pub file."""
    return f"{_split_string(blob)[0].decode()} {base64.b64encode(blob).decode()}"


def _der(key: Any) -> bytes:
    if not isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey):
        raise TypeError("the private key must be an RSA, ECDSA or Ed25519 key")
    return key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _family_and_bits(public: RawPublicKey) -> tuple[str, int]:
    """Return a key's family and its length in bits."""
    match public:
        case rsa.RSAPublicKey():
            return "rsa", public.key_size
        case ec.EllipticCurvePublicKey():
            return "ec", public.curve.key_size
        case _:
            return "ed25519", 256
