"""Encryption of the root key between members: HPKE to a single-use key that the receiver generates.

    HPKE (RFC 9180), base mode: DHKEM(X25519, HKDF-SHA256), HKDF-SHA256, AES-256-GCM
    info = "holdfast/seal/handover/1" and, each length-prefixed: cluster id, sender, receiver, nonce, receiver's key

The session's mutual TLS authenticates both sides: the peer's node id comes from its certificate. `info` binds the
ciphertext to both ids, the cluster and the request, so it cannot be used elsewhere or replayed. Nothing here is logged.
"""

from collections.abc import Callable
from typing import Annotated, Never

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.keyring import KEY_BYTES

NONCE_BYTES = 16
_PURPOSE = b"holdfast/seal/handover/1"
_SUITE = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)
_WRAPPED_BYTES = 32 + KEY_BYTES + 16

_Exactly16 = Annotated[bytes, msgspec.Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]
_Exactly32 = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]


class KeyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for the root key: the cluster id, a nonce and a new public key."""

    cluster_id: Annotated[str, msgspec.Meta(max_length=64)]
    nonce: _Exactly16
    public_key: _Exactly32


class PendingKey:
    """A sealed node's single-use key pair and nonce for one request of the root key. `open` works only once."""

    __slots__ = ("_private_key", "receiver", "request")

    def __init__(
        self, *, cluster_id: str, receiver: str, random_bytes: Callable[[int], bytes], private_key: bytes = b""
    ) -> None:
        """Create a request for the node `receiver`, with `private_key` if it is given, or else a new key."""
        private = X25519PrivateKey.from_private_bytes(private_key or random_bytes(32))
        self._private_key: X25519PrivateKey | None = private
        self.receiver = receiver
        self.request = KeyRequest(
            cluster_id=cluster_id,
            nonce=random_bytes(NONCE_BYTES),
            public_key=private.public_key().public_bytes_raw(),
        )

    def open(self, wrapped: bytes, *, sender: str) -> bytes:
        """Decrypt the root key that the member `sender` wrapped. The request is consumed even on failure.

        Raise FailedPrecondition if the key was not wrapped for this request, or the request was already consumed.
        """
        private_key, self._private_key = self._private_key, None
        if private_key is None:
            raise FailedPrecondition("this root key handover was already completed or abandoned; request the key again")
        try:
            root_key = _SUITE.decrypt(wrapped, private_key, _info(self.request, sender, self.receiver))
        except InvalidTag, ValueError:
            root_key = b""
        if len(root_key) != KEY_BYTES:
            raise FailedPrecondition(
                "the key that the other node sent was not wrapped for this node's request; request the key again"
            )
        return root_key

    def __repr__(self) -> str:
        return f"<PendingKey of {self.receiver}>"

    def __reduce__(self) -> Never:
        raise TypeError("keys are never copied or serialised")


def wrap(root_key: bytes, request: KeyRequest, *, sender: str, receiver: str) -> bytes:
    """Encrypt the root key so that only `receiver` can decrypt it, and only for `request`.

    `sender` is this node's id. Raise InvalidArgument if the request's public key is invalid.
    """
    assert len(root_key) == KEY_BYTES
    public_key = X25519PublicKey.from_public_bytes(request.public_key)
    try:
        wrapped = _SUITE.encrypt(root_key, public_key, _info(request, sender, receiver))
    except ValueError:
        raise InvalidArgument("the public key of the request for the root key is not usable") from None
    assert len(wrapped) == _WRAPPED_BYTES
    return wrapped


def _info(request: KeyRequest, sender: str, receiver: str) -> bytes:
    parts = (request.cluster_id.encode(), sender.encode(), receiver.encode(), request.nonce, request.public_key)
    return _PURPOSE + b"".join(len(part).to_bytes(2, "big") + part for part in parts)
