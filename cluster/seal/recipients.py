"""Encryption of key shares to OpenPGP keys or age recipients, on the node that generates them.

Both libraries are optional extras and are imported on demand. Their errors are not passed on, because they contain
stack traces. The OpenPGP library judges a key by the system clock, so this module does too.
"""

import binascii
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.proto.errors import InvalidArgument, Unimplemented

KEY_CHARS_MAX = 64 * 1024
"""The longest OpenPGP key or age recipient, in characters."""

_NEVER = datetime.max.replace(tzinfo=UTC)
_ALGORITHM_OFFSET = 5
_UNSUPPORTED_ALGORITHMS = {
    "ElGamal": rb"[\x10\x14]",
    "a Brainpool curve": rb"[\x12\x13]\x09\x2b\x24\x03\x03\x02\x08",
    "secp256k1": rb"[\x12\x13]\x05\x2b\x81\x04\x00\x0a",
}
"""The algorithm ID and the start of the curve's OID in a key packet (RFC 9580, section 5.5.2)."""


class Recipients(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The recipients of the shares, one per share, in order.

    kind: "pgp" (`keys` are OpenPGP certificates, ASCII-armored or base64) or "age" ("age1..." or SSH public keys).
    """

    kind: str
    keys: tuple[str, ...]

    def fingerprints(self) -> tuple[str, ...]:
        """Return the hexadecimal OpenPGP fingerprints, or the age recipients unchanged."""
        if self.kind == "pgp":
            return tuple(str(_certificate(key, number).fingerprint) for number, key in enumerate(self.keys, 1))
        return self.keys

    def find_weaknesses(self) -> list[str]:
        """Return a warning for each usable key that is private, has expired or repeats an earlier one."""
        what = "OpenPGP key" if self.kind == "pgp" else "age recipient"
        fingerprints = self.fingerprints()
        warnings = []
        for number, key in enumerate(self.keys, 1):
            if self.kind == "pgp" and _is_private(key):
                warnings.append(
                    f"{what} {number} is a private key, so whoever can read it may be able to decrypt its unseal key:"
                    " have its holder create a new key, and rekey with the output of `gpg --export`"
                )
            first = fingerprints.index(fingerprints[number - 1]) + 1
            if first != number:
                warnings.append(
                    f"{what} {number} repeats number {first}, so fewer people than the threshold may be able to unseal:"
                    " rekey with a different holder for each unseal key"
                )
            elif self.kind == "pgp" and (expiry := _find_expiry(_certificate(key, number))) < datetime.now(UTC):
                warnings.append(
                    f"{what} {number} expired on {expiry:%Y-%m-%d}: check that its holder can still decrypt with it, or"
                    " rekey with a current key"
                )
        return warnings

    def encrypt(self, texts: Sequence[str]) -> tuple[str, ...]:
        """Encrypt each string to its recipient, ASCII-armored. Raise InvalidArgument for an unusable key."""
        assert len(texts) == len(self.keys), "one recipient for each text"
        encrypt_to = _pgp if self.kind == "pgp" else _age
        return tuple(
            encrypt_to(text, key, number) for number, (text, key) in enumerate(zip(texts, self.keys, strict=True), 1)
        )


def validate_recipients(kind: str, keys: Sequence[str], count: int) -> Recipients:
    """Return exactly `count` recipients, after a trial encryption to each.

    Raises InvalidArgument, or Unimplemented if the library is not installed on this node.
    """
    field = "pgp_keys" if kind == "pgp" else "age_recipients"
    if len(keys) != count:
        raise InvalidArgument(f"{count} keys are needed, one for each share, but {len(keys)} were given", field=field)
    if any(not 0 < len(key) <= KEY_CHARS_MAX for key in keys):
        raise InvalidArgument(f"each key must have 1 to {KEY_CHARS_MAX} characters", field=field)
    recipients = Recipients(kind, tuple(keys))
    recipients.encrypt(["trial"] * count)
    return recipients


def _pgp(text: str, key: str, number: int) -> str:
    certificate = _certificate(key, number)
    if not certificate.is_revoked:  # the library checks only the subkey
        with suppress(RuntimeError):
            return bytes(_library("pysequoia", "pgp").encrypt(recipients=[certificate], bytes=text.encode())).decode()
    problem = _pgp_problem(certificate)
    raise InvalidArgument(f"OpenPGP key {number} {problem}, then export the public key again", field="pgp_keys")


def _pgp_problem(certificate: Any) -> str:
    """Return why a key cannot be used for encryption, and how to fix it."""
    if certificate.is_revoked:
        return "is revoked: generate a new key"
    if algorithm := _unsupported_algorithm(certificate):
        return f"uses {algorithm}, which is not supported: generate a Curve25519, NIST curve or RSA key"
    dates = (packet.key_created or packet.signature_created for packet in _list_packets(certificate))
    if (newest := max(filter(None, dates))) > datetime.now(UTC):
        return (
            f"is dated {newest:%Y-%m-%d %H:%M} UTC, which is in the future: correct this node's clock, or generate the"
            " key on a machine with a correct clock"
        )
    try:
        _ = certificate.expiration
    except RuntimeError:  # the key has no valid self-signature
        return (
            "has self-signatures that are no longer trusted, such as SHA-1 signatures: renew them with `gpg"
            " --cert-digest-algo SHA512 --quick-set-expire FINGERPRINT 2y`, and repeat that with '*' appended"
        )
    return "has no valid key for encryption: renew the encryption subkey or add one"


def _list_packets(certificate: Any) -> list[Any]:
    return list(_library("pysequoia", "pgp").packet.PacketPile.from_bytes(bytes(certificate)))


def _find_expiry(certificate: Any) -> datetime:
    """Return when the primary key or the last encryption subkey expires, whichever is first."""
    expiries = []
    created = None
    for packet in _list_packets(certificate):  # each key is followed by its signatures, the newest first
        if packet.key_created is not None:
            created = packet.key_created
        elif created is not None and (flags := packet.key_flags) is not None:
            if flags.storage_encryption or flags.transport_encryption:
                expiries.append(created + packet.key_validity_period if packet.key_validity_period else _NEVER)
            created = None
    return min(certificate.expiration or _NEVER, max(expiries, default=_NEVER))


def _unsupported_algorithm(certificate: Any) -> str:
    """Return the name of a key's or subkey's algorithm that the library lacks, or ""."""
    packets = _library("pysequoia", "pgp").packet
    for packet in _list_packets(certificate):
        if packet.tag in (packets.Tag.PublicKey, packets.Tag.PublicSubkey):
            for name, pattern in _UNSUPPORTED_ALGORITHMS.items():
                if re.match(pattern, packet.body[_ALGORITHM_OFFSET:]):
                    return name
    return ""


def _is_private(key: str) -> bool:
    packets = _library("pysequoia", "pgp").packet
    with suppress(RuntimeError):  # a packet that the certificate's parser has skipped
        pile = packets.PacketPile.from_bytes(_decode_key(key))
        return any(packet.tag in (packets.Tag.SecretKey, packets.Tag.SecretSubkey) for packet in pile)
    return False


def _decode_key(key: str) -> bytes:
    raw = "\n".join(" ".join(line.split()) for line in key.splitlines()).encode(errors="replace")
    if b"-----BEGIN" in raw:
        return raw[raw.index(b"-----BEGIN") :]
    try:
        return decode_padded(b"".join(raw.split()))
    except binascii.Error:
        return b""


def _certificate(key: str, number: int) -> Any:
    try:
        return _library("pysequoia", "pgp").Cert.from_bytes(_decode_key(key))
    except RuntimeError:
        problem = f"OpenPGP key {number} cannot be read"
    raise InvalidArgument(f"{problem}: provide an exported public key, ASCII-armored or base64", field="pgp_keys")


def _age(text: str, key: str, number: int) -> str:
    pyrage = _library("pyrage", "age")
    kind = pyrage.ssh if key.startswith("ssh-") else pyrage.x25519
    try:
        return bytes(pyrage.encrypt(text.encode(), [kind.Recipient.from_str(key.strip())], armored=True)).decode()
    except pyrage.RecipientError, pyrage.EncryptError:
        problem = f"age recipient {number} cannot be used"
    raise InvalidArgument(f"{problem}: provide an age1... recipient or an SSH public key", field="age_recipients")


def _library(name: str, extra: str) -> Any:
    try:
        return __import__(name)
    except ImportError:
        raise Unimplemented(
            f"this node lacks the library for encrypting shares: install holdfast-secrets[{extra}] on every"
            " node that can become the leader, or request unencrypted shares"
        ) from None
