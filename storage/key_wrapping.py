"""How a keyring is encrypted at rest. The stored record is an optional *link*, which is private to one cluster,
followed by the *wrapped keyring*, which is the same in all clusters that replicate to one another.

    wrapped   = 1, box(wrapping key, keyring)                         the wrapping key is the first cluster's root key
              | 3, length (4 bytes), Header, box(wrapping key, origin and keyring)        after a root key rotation
    link      = 2, box(root key, the first cluster's root key)
              | 4, length (4 bytes), LinkHeader, box(root key, secrets)
    box       = nonce (12 bytes), AES-256-GCM ciphertext and tag
    associated data = "holdfast/keyring" or "holdfast/keyring/link", then everything before the ciphertext

A root key rotation creates a random wrapping key and encrypts it with HPKE to
each remaining secondary, whose key pair is derived from its own root key. The rotating cluster stores it in its link,
together with its former root keys, so it can still open every keyring that it stored earlier.

Anyone can encrypt to a public key. So a recipient also checks the *origin*, a secret that is derived from the first
cluster's first root key and that only clusters with this data have.
"""

import hmac
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from holdfast.proto.errors import Corruption, FailedPrecondition
from holdfast.storage.decoding import decode_vital
from holdfast.storage.redacted import Redacted

KEY_BYTES = 32
"""The length of a root key, a wrapping key, each term's key and the request key."""

_FORMAT, _LINK_FORMAT, _ROTATED_FORMAT, _SECRETS_LINK_FORMAT = b"\x01", b"\x02", b"\x03", b"\x04"
_NONCE_BYTES, _TAG_BYTES = 12, 16
_LENGTH_END = 5
_LINK_BYTES = 1 + _NONCE_BYTES + KEY_BYTES + _TAG_BYTES
_PURPOSE = b"holdfast/keyring"
_LINK_PURPOSE = b"holdfast/keyring/link"
_RECIPIENT_PURPOSE = b"holdfast/keyring/recipient"
_ORIGIN_PURPOSE = b"holdfast/keyring/origin"
_SUITE = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)

RandomBytes = Callable[[int], bytes]


class Header(msgspec.Struct, frozen=True, array_like=True):
    """The header of a wrapped keyring.

    key_id: identifies the wrapping key; empty in format 1.
    recipients: the wrapping key, encrypted to each public key.
    """

    key_id: bytes = b""
    recipients: Mapping[bytes, bytes] = {}


class LinkHeader(msgspec.Struct, frozen=True, array_like=True):
    """The header of a keyring's link: the per-cluster prefix that holds, encrypted, the keys that unwrap the keyring.

    owner: the public key of the root key that decrypts the link.
    key_id: identifies the most recently added wrapping key.
    secrets: the number of keys in the link.
    """

    owner: bytes
    key_id: bytes
    secrets: int


class Wrapping(Redacted, frozen=True, kw_only=True):
    """How a keyring was encrypted for storage, so that its successor is encrypted in the same way.

    link: as stored; the per-cluster prefix that holds the wrapping key, encrypted under this cluster's root key.
    prefix: the format byte and the header, as stored.
    key: the wrapping key, which encrypts the keyring; empty if it is this cluster's root key.
    origin: a secret that only clusters with this data know, which authenticates a new wrapping key; empty in format 1.
    secrets: the keys in the link.
    """

    link: bytes = b""
    prefix: bytes = _FORMAT
    key: bytes = b""
    origin: bytes = b""
    secrets: tuple[bytes, ...] = ()

    def wrap(self, plaintext: bytes, root_key: bytes, random_bytes: RandomBytes) -> bytes:
        """Encrypt an encoded keyring, and return the record to store."""
        return self.link + _encrypt(self.key or root_key, self.prefix, self.origin + plaintext, _PURPOSE, random_bytes)

    def rotated(
        self, root_key: bytes, new_root_key: bytes, recipients: Iterable[bytes], random_bytes: RandomBytes
    ) -> Wrapping:
        """Return the keyring's encryption settings with a new wrapping key, for a root key rotation.

        Only `new_root_key` and the owners of the public keys in `recipients` can obtain the new key. Raise
        FailedPrecondition for an invalid public key.
        """
        key = random_bytes(KEY_BYTES)
        key_id = public_key(key)
        try:
            encrypted = {
                recipient: _SUITE.encrypt(key, X25519PublicKey.from_public_bytes(recipient), _RECIPIENT_PURPOSE)
                for recipient in recipients
            }
        except ValueError:
            raise FailedPrecondition("a secondary has reported an invalid public key: revoke that secondary") from None
        secrets = tuple(dict.fromkeys((key, self.key or root_key, root_key, *self.secrets)))
        return Wrapping(
            link=link_secrets(new_root_key, secrets, key_id, random_bytes),
            prefix=_prefix(_ROTATED_FORMAT, Header(key_id, encrypted)),
            key=key,
            origin=self.origin or _origin(self.key or root_key),
            secrets=secrets,
        )


def public_key(root_key: bytes) -> bytes:
    """Return the public key to which wrapping keys are encrypted for the cluster that has this root key."""
    return _private_key(root_key).public_key().public_bytes_raw()


def is_first_root_key(root_key: bytes, secrets: Sequence[bytes]) -> bool:
    """Return whether `root_key` is the first cluster's original one, which every earlier secondary knows."""
    return any(hmac.compare_digest(_origin(root_key), secret) for secret in secrets)


def link(root_key: bytes, shared_key: bytes, random_bytes: RandomBytes) -> bytes:
    """Encrypt `shared_key`, the other cluster's root key that wraps a replicated keyring, under this cluster's own.

    The result (a link) is stored in front of the keyring.
    """
    return _encrypt(root_key, _LINK_FORMAT, shared_key, _LINK_PURPOSE, random_bytes)


def link_secrets(root_key: bytes, secrets: Sequence[bytes], key_id: bytes, random_bytes: RandomBytes) -> bytes:
    """Encrypt several keys under a root key, as the prefix (link) of a keyring whose wrapping key is `key_id`."""
    prefix = _prefix(_SECRETS_LINK_FORMAT, LinkHeader(public_key(root_key), key_id, len(secrets)))
    return _encrypt(root_key, prefix, b"".join(secrets), _LINK_PURPOSE, random_bytes)


def open_link(stored_link: bytes, root_keys: Sequence[bytes]) -> tuple[bytes, ...]:
    """Decrypt and return the keys in a stored keyring's per-cluster prefix (its link), which may be empty.

    Raise Corruption if none of `root_keys` decrypts it.
    """
    if not stored_link:
        return ()
    prefix_bytes = 1 if stored_link[:1] == _LINK_FORMAT else _parse(stored_link, LinkHeader)[1]
    _, plaintext = _decrypt(root_keys, stored_link, prefix_bytes, _LINK_PURPOSE)
    return tuple(plaintext[start : start + KEY_BYTES] for start in range(0, len(plaintext), KEY_BYTES))


def unwrap(blob: bytes, root_key: bytes, known: Sequence[bytes] = ()) -> tuple[bytes, Wrapping]:
    """Decrypt a stored keyring record. `known` lists more keys to try, for an older record. Raises Corruption."""
    stored_link, wrapped = split_link(blob)
    if len(wrapped) < 1 + _NONCE_BYTES + _TAG_BYTES:
        raise Corruption(
            f"the stored keyring is truncated at {len(wrapped)} bytes: restore it from a peer or a snapshot"
        )
    if wrapped[:1] not in (_FORMAT, _ROTATED_FORMAT):
        raise Corruption(f"the stored keyring has the unknown format {wrapped[0]}: run a version that supports it")
    secrets = open_link(stored_link, (root_key, *known))
    held = (*secrets, root_key, *known)
    if wrapped[:1] == _FORMAT:
        key, plaintext = _decrypt(held, wrapped, 1, _PURPOSE)
        return plaintext, Wrapping(link=stored_link, key=b"" if key is root_key else key, secrets=secrets)
    header, prefix_bytes = _parse(wrapped, Header)
    received = _received_keys(header, held)
    key, plaintext = _decrypt((*held, *received), wrapped, prefix_bytes, _PURPOSE)
    origin = plaintext[:KEY_BYTES]
    if key not in held and not any(
        hmac.compare_digest(origin, candidate) for own in held for candidate in (own, _origin(own))
    ):
        raise _undecryptable()
    wrapping = Wrapping(link=stored_link, prefix=wrapped[:prefix_bytes], key=key, origin=origin, secrets=secrets)
    return plaintext[KEY_BYTES:], wrapping


# What a sealed node can determine


def split_link(blob: bytes) -> tuple[bytes, bytes]:
    """Split a stored keyring into its per-cluster prefix (the link, possibly empty) and the part all clusters share."""
    end = _LINK_BYTES if blob[:1] == _LINK_FORMAT else 0
    if blob[:1] == _SECRETS_LINK_FORMAT:
        header, prefix_bytes = _parse(blob, LinkHeader)
        end = prefix_bytes + _NONCE_BYTES + header.secrets * KEY_BYTES + _TAG_BYTES
    return blob[:end], blob[end:]


def link_header(stored_link: bytes) -> LinkHeader | None:
    """Return the header of a stored keyring's per-cluster prefix (its link), or None if it has none."""
    return _parse(stored_link, LinkHeader)[0] if stored_link[:1] == _SECRETS_LINK_FORMAT else None


def header_of(wrapped: bytes) -> Header:
    """Return the header of a wrapped keyring."""
    return _parse(wrapped, Header)[0] if wrapped[:1] == _ROTATED_FORMAT else Header()


def can_open(wrapped: bytes, *, stored: bytes, own_public_key: bytes) -> bool:
    """Return whether the cluster that stores the keyring record `stored` can decrypt its successor `wrapped`."""
    header = header_of(wrapped)
    stored_link, current = split_link(stored)
    linked = link_header(stored_link)
    return (
        header.key_id == header_of(current).key_id
        or (linked is not None and header.key_id == linked.key_id)
        or own_public_key in header.recipients
    )


def _prefix(format_byte: bytes, header: Header | LinkHeader) -> bytes:
    encoded = msgspec.msgpack.encode(header)
    return format_byte + len(encoded).to_bytes(_LENGTH_END - 1, "big") + encoded


def _parse[H: (Header, LinkHeader)](blob: bytes, kind: type[H]) -> tuple[H, int]:
    """Return the header and the offset after it. Raises Corruption."""
    end = _LENGTH_END + int.from_bytes(blob[1:_LENGTH_END], "big")
    return decode_vital(blob[_LENGTH_END:end], kind, "the header of the stored keyring"), end


def _encrypt(key: bytes, prefix: bytes, plaintext: bytes, purpose: bytes, random_bytes: RandomBytes) -> bytes:
    nonce = random_bytes(_NONCE_BYTES)
    assert len(nonce) == _NONCE_BYTES, "the source of randomness gave too few bytes"
    return prefix + nonce + _cipher(key).encrypt(nonce, plaintext, purpose + prefix + nonce)


def _decrypt(keys: Iterable[bytes], blob: bytes, prefix_bytes: int, purpose: bytes) -> tuple[bytes, bytes]:
    """Try each key on an AES-GCM ciphertext, and return the first that works and the plaintext. Raises Corruption."""
    end = prefix_bytes + _NONCE_BYTES
    if len(blob) >= end + _TAG_BYTES:
        for key in keys:
            with suppress(InvalidTag):
                return key, _cipher(key).decrypt(blob[prefix_bytes:end], blob[end:], purpose + blob[:end])
    raise _undecryptable()


def _received_keys(header: Header, root_keys: Iterable[bytes]) -> list[bytes]:
    """Return the wrapping keys that the header encrypts to any of the root keys."""
    received = []
    for root_key in root_keys:
        if (encrypted := header.recipients.get(public_key(root_key))) is not None:
            with suppress(InvalidTag, ValueError):
                received.append(_SUITE.decrypt(encrypted, _private_key(root_key), _RECIPIENT_PURPOSE))
    return [key for key in received if len(key) == KEY_BYTES]


def _private_key(root_key: bytes) -> X25519PrivateKey:
    return X25519PrivateKey.from_private_bytes(hmac.digest(root_key, _RECIPIENT_PURPOSE, "sha256"))


def _origin(first_root_key: bytes) -> bytes:
    return hmac.digest(first_root_key, _ORIGIN_PURPOSE, "sha256")


def _cipher(key: bytes) -> AESGCM:
    if len(key) != KEY_BYTES:
        raise ValueError(f"a root key must have {KEY_BYTES} bytes, not {len(key)}")
    return AESGCM(key)


def _undecryptable() -> Corruption:
    return Corruption(
        "the stored keyring cannot be decrypted: either the root key is wrong (check that the shares belong"
        " to this cluster) or the stored bytes were changed (restore them from a peer or a snapshot)"
    )
