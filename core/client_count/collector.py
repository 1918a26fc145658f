"""Collects the clients of one process in memory, and passes each on once a month."""

import asyncio
import base64
import hashlib
from collections.abc import Awaitable, Callable, Hashable, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import islice

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.client_count.settings import SETTINGS_PATH, Month, load_settings, month_of
from holdfast.core.client_count.store import ACME, PAGE_CLIENTS, Client
from holdfast.core.mounts.built_in import TOKEN_PATH, built_in_mounts
from holdfast.core.mounts.table import mount_table
from holdfast.core.policy_names import WRAPPING_POLICY
from holdfast.core.tokens import AuthenticatedToken
from holdfast.core.tokens.entries import ROOT_POLICY
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

IDLE_S, BUSY_S = 2.0, 0.01

FLUSH_S = 1.0
"""How long a stopping process tries to send its clients."""

SEEN_MAX = 200_000
"""The number of clients that a process remembers. Beyond it, some are passed on again, which changes no count."""

PENDING_MAX = 50_000
"""The number of clients that wait for a leader. Another is counted at its next request."""

_NOT_CLIENTS = ((ROOT_POLICY,), (WRAPPING_POLICY,))


class NewClients(msgspec.Struct, frozen=True, array_like=True):
    """The message from a process to the leader."""

    month: Month
    clients: Sequence[Client]


class ClientCollector:
    """Notes the clients of one process.

    barrier: returns the open barrier; raises Sealed.
    send: has the leader store an encoded `NewClients`. Repeating it is harmless.
    """

    def __init__(
        self, consensus: Consensus, barrier: Callable[[], Barrier], send: Callable[[bytes], Awaitable[object]]
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._send = send
        self._settings_key = b""
        self._is_enabled: bool | None = None
        """None until the settings have been read, also after each change. Clients are noted meanwhile."""
        self._changes = 0
        self._month = 0
        self._seen: set[Hashable] = set()
        self._pending: dict[Hashable, tuple[AuthenticatedToken | Client, datetime]] = {}
        consensus.subscribe(self._applied)

    def note(self, token: AuthenticatedToken, now: datetime) -> None:
        """Note the client of an authorized request."""
        if self._is_enabled is False:
            return
        entry = token.entry
        key = entry.entity_id or (token.scope.id, entry.policies)
        if now.month != self._month or len(self._seen) > SEEN_MAX:
            self._month = now.month
            self._seen.clear()
        if key in self._seen or len(self._pending) >= PENDING_MAX:
            return
        if entry.policies not in _NOT_CLIENTS and (entry.entity_id or entry.policies):
            self._seen.add(key)
            self._pending.setdefault((month_of(now), key), (token, now))

    def note_acme_order(
        self, identifiers: Sequence[tuple[str, str]], namespace_id: str, accessor: str, now: datetime
    ) -> None:
        """Note the client of a finalized ACME order. Orders are rare, so each is passed on."""
        if self._is_enabled is not False and len(self._pending) < PENDING_MAX:
            now_s = int(now.timestamp())
            client = Client(_acme_id(identifiers), False, namespace_id, accessor, now_s, now_s)
            self._pending.setdefault((month_of(now), client.id), (client, now))

    async def turn(self) -> float:
        """Send some of the noted clients, and return the pause before the next turn. After an error, none is lost."""
        if self._is_enabled is None:
            await self._read_settings()
        if not self._is_enabled or not self._pending:
            return IDLE_S
        txn, oldest = Transaction(self._consensus, self._barrier()), [*islice(self._pending.items(), PAGE_CLIENTS)]
        month = month_of(oldest[0][1][1])
        batch = {key: use for key, use in oldest if month_of(use[1]) == month}
        clients = [
            source if isinstance(source, Client) else await _describe(txn, source, used)
            for source, used in batch.values()
        ]
        await self._send(msgspec.msgpack.encode(NewClients(month, clients)))
        for key, use in batch.items():
            if self._pending.get(key) is use:
                del self._pending[key]
        return BUSY_S if self._pending else IDLE_S

    async def flush(self) -> None:
        """Send the noted clients before the process stops. They are lost if there is no leader."""
        with suppress(HoldfastError, TimeoutError):
            async with asyncio.timeout(FLUSH_S):
                while self._pending and await self.turn() == BUSY_S:
                    pass

    def clear(self) -> None:
        """Discard the noted clients. Call this when the node is sealed or its state is replaced."""
        self._is_enabled = None
        self._changes += 1
        self._seen.clear()
        self._pending.clear()

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        if self._settings_key in changed:  # the month's clients may have been discarded
            self._is_enabled = None
            self._changes += 1
            self._seen.clear()

    async def _read_settings(self) -> None:
        txn, changes = Transaction(self._consensus, self._barrier()), self._changes
        self._settings_key = txn.physical(SETTINGS_PATH)
        settings = await load_settings(txn)
        if changes == self._changes:
            if not settings.is_enabled:
                self.clear()
            self._is_enabled = settings.is_enabled


async def _describe(txn: Transaction, token: AuthenticatedToken, used: datetime) -> Client:
    entry, scope, accessor = token.entry, token.scope, ""
    if entry.path.startswith(TOKEN_PATH):
        accessor = (await built_in_mounts(txn.view(scope.shared()), scope))[TOKEN_PATH].accessor
    else:
        with suppress(NotFound, KeyError):  # the namespace or the auth method has just been removed
            accessor = (await mount_table(txn, scope)).by_uuid[entry.mount].accessor
    client_id = entry.entity_id or _non_entity_id(entry.policies, scope.id)
    times = int(entry.created.timestamp()), int(used.timestamp())
    return Client(client_id, bool(entry.entity_id), scope.id, accessor, *times)


def _non_entity_id(policies: Sequence[str], namespace_id: str) -> str:
    """Return the ID that Vault gives all tokens without an entity that have these policies in a namespace."""
    text = "\x7f".join(sorted(policies)) + "\0" + namespace_id
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def _acme_id(identifiers: Sequence[tuple[str, str]]) -> str:
    """Return the ID that Vault gives all ACME orders for this set of identifiers."""
    text = "\u2668".join(f"[{name}]" for name in sorted(f"{kind}/{value}" for kind, value in identifiers))
    return f"{ACME}.{encode_unpadded(hashlib.sha256(text.encode()).digest())}"
