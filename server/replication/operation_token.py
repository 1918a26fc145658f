"""The DR operation token, which authorizes `promote`, `update-primary` and `disable` on a secondary.

It is generated from the secondary's unseal keys, because a DR secondary has no tokens of its own and the primary's
tokens must not control it.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.transaction import Transaction

PATH = "cluster/replication/operation-token"
CEREMONY_PATH = "cluster/ceremony/operation-token"

PREFIX = "hfo."
VALID_MS = 30 * 60 * 1000
"""The TTL of an operation token."""


class StoredOperationToken(msgspec.Struct, frozen=True, array_like=True):
    """A stored token. hash: its SHA-256; the token has at least 230 random bits. expires_ms: Unix milliseconds."""

    hash: bytes
    expires_ms: int


class OperationTokens:
    """Issues and verifies operation tokens. Only the latest is valid. barrier: returns the barrier or raises Sealed."""

    def __init__(self, consensus: Consensus, barrier: Callable[[], Barrier], runtime: Runtime) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime

    async def make(self, txn: Transaction) -> str:
        """Generate a token and store its hash in the transaction."""
        chars = TOKEN_CHARS - len(PREFIX)
        token = PREFIX + base64.urlsafe_b64encode(self._runtime.random_bytes(chars)).decode()[:chars]
        txn.put(PATH, msgspec.msgpack.encode(StoredOperationToken(_hash(token), self._runtime.now_ms() + VALID_MS)))
        return token

    async def check(self, token: str) -> None:
        """Raise PermissionDenied if the token is invalid or expired."""
        record = await Transaction(self._consensus, self._barrier()).get(PATH)
        try:
            stored = None if record is None else msgspec.msgpack.decode(record, type=StoredOperationToken)
        except MALFORMED:
            stored = None
        if (
            stored is None
            or not hmac.compare_digest(stored.hash, _hash(token))
            or stored.expires_ms < self._runtime.now_ms()
        ):
            raise PermissionDenied(
                "the operation token is invalid or expired: generate one from this cluster's unseal keys with"
                " `holdfast operator generate-root -dr-token`"
            )


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()
