"""SSH keys and certificates in OpenSSH formats (PROTOCOL.certkeys). No I/O, but the library uses randomness."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils
from cryptography.hazmat.primitives.serialization import SSHCertificateBuilder, SSHCertificateType

from holdfast.core.plugin import Field
from holdfast.core.plugin.fields import Integers, coerce_map
from holdfast.core.plugin.helpers.crypto import private_keys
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
_FIDO_TYPES = ("sk-ssh-ed25519@openssh.com", "sk-ecdsa-sha2-nistp256@openssh.com")
_LENGTHS = Integers("The allowed lengths of a key type.", maximum=16384)

RawPublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey


@dataclass(frozen=True)
class SshPublicKey:
    """A public key and its SSH wire encoding. Only `blob` has the type and application of a FIDO key."""

    key: RawPublicKey
    blob: bytes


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
    except (ValueError, TypeError, UnsupportedAlgorithm):
        # Do not chain the exception: its message may contain key material.
        raise InvalidArgument(
            "private_key must be an RSA, ECDSA or Ed25519 key in PEM without a password", field="private_key"
        ) from None


def public_of(private: bytes) -> str:
    """Return the public key of a private key, in authorized_keys format."""
    return _encode(private_keys.load(private).public_key())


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
            words = _line(base64.b64decode(words[0], validate=True)).split()
        key = serialization.load_ssh_public_key(" ".join(words).encode())
    except (ValueError, UnsupportedAlgorithm):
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


def certificate(
    authority: bytes,
    public: str,
    for_host: bool,  # noqa: FBT001  (arguments of `compute` are hashable and in their order)
    serial: int,
    key_id: str,
    principals: tuple[str, ...],
    not_before: int,
    not_after: int,
    critical: tuple[tuple[str, str], ...],
    extensions: tuple[tuple[str, str], ...],
    algorithm: str,
) -> str:
    """Sign a certificate and return it in OpenSSH format.

    not_before, not_after: the validity period, as Unix times.
    algorithm: the signature algorithm, if the CA has an RSA key.
    """
    subject = read_public(public)
    builder = (
        SSHCertificateBuilder()
        .public_key(subject.key)
        .type(SSHCertificateType.HOST if for_host else SSHCertificateType.USER)
        .serial(serial)
        .key_id(key_id.encode())
        .valid_after(not_before)
        .valid_before(not_after)
    )
    if principals:
        builder = builder.valid_principals([name.encode() for name in principals])
    else:
        builder = builder.valid_for_all_principals()  # type: ignore[no-untyped-call]
    for name, value in critical:
        builder = builder.add_critical_option(name.encode(), value.encode())
    for name, value in extensions:
        builder = builder.add_extension(name.encode(), value.encode())
    signer = private_keys.load(authority)
    signed = builder.sign(signer).public_bytes().decode()
    is_fido = public.startswith("sk-")
    if not is_fido and not (algorithm in (SHA_256, SHA_1) and isinstance(signer, rsa.RSAPrivateKey)):
        return signed
    # The library supports neither FIDO keys nor other RSA hashes, so its certificate is edited and signed again.
    body = base64.b64decode(signed.split()[1])
    body = _without_signature(body, base64.b64decode(_encode(signer.public_key()).split()[1]))
    if is_fido:
        body = _with_fido_key(body, subject)
    return _line(body + _strings(_signature(signer, body, algorithm)))


def _without_signature(blob: bytes, ca_blob: bytes) -> bytes:
    """Return the signed part of a certificate, which ends with the CA's public key."""
    return blob[: blob.rindex(ca_blob) + len(ca_blob)]


def _with_fido_key(body: bytes, subject: SshPublicKey) -> bytes:
    """Replace a certificate's type and key with those of the FIDO key (OpenSSH's PROTOCOL.u2f)."""
    nonce, rest = _split_string(_split_string(body)[1])
    _, plain_fields = _split_string(base64.b64decode(_encode(subject.key).split()[1]))
    key_type, fido_fields = _split_string(subject.blob)
    return _strings(key_type.replace(b"@", b"-cert-v01@"), nonce) + fido_fields + rest[len(plain_fields) :]


def _signature(signer: Any, body: bytes, algorithm: str) -> bytes:
    """Sign data and return the signature in SSH wire format."""
    if isinstance(signer, rsa.RSAPrivateKey):
        name = algorithm if algorithm in _HASHES else _SHA_512
        return _strings(name.encode(), signer.sign(body, padding.PKCS1v15(), _HASHES[name]))
    if isinstance(signer, ec.EllipticCurvePrivateKey):
        by_size = {256: hashes.SHA256(), 384: hashes.SHA384(), 521: hashes.SHA512()}
        numbers = utils.decode_dss_signature(signer.sign(body, ec.ECDSA(by_size[signer.key_size])))
        encoded = _strings(*(number.to_bytes(number.bit_length() // 8 + 1) for number in numbers))
        return _strings(f"ecdsa-sha2-nistp{signer.key_size}".encode(), encoded)
    return _strings(b"ssh-ed25519", signer.sign(body))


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
