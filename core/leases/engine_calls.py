"""Calls of the engine that gave a lease, under a time limit. What it raises becomes one error without its text."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from holdfast.common import json_codec
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.plugin import Engine, NewLease
from holdfast.core.plugin.leasing import LEASE_CALL_S, PRIVATE_BYTES_MAX, LeaseContext
from holdfast.proto.errors import Fatal, HoldfastError, Sealed
from holdfast.storage.transaction import Transaction


class EngineFailed(Exception):
    """The engine did not do what it was called for. Its text is the kind of what went wrong, and nothing else."""


class Calling:
    """See the module. engines: by type. random_bytes: cryptographically secure.

    check_side_effects: raises Unavailable while this cluster must not change external systems. That error is passed on,
    and does not count as a failure of the engine."""

    def __init__(
        self,
        engines: Mapping[str, Engine],
        random_bytes: Callable[[int], bytes],
        check_side_effects: Callable[[], None] = lambda: None,
    ) -> None:
        self._check_side_effects = check_side_effects
        self._engines = engines
        self._random_bytes = random_bytes

    def in_view(self, entry: LeaseEntry) -> bool:
        """Whether the engine acts on nothing but its view when it takes back; see RevokesLeases."""
        engine = self._engines.get(entry.mount_type)
        if engine is None:
            return False
        return not hasattr(engine, "revoke") or getattr(engine, "revokes_in_view", False) is True

    def many(self, entry: LeaseEntry) -> bool:
        """Whether the engine takes back many leases in one call; see RevokesManyLeases."""
        return hasattr(self._engines.get(entry.mount_type), "revoke_many")

    async def revoke_many(
        self, txn: Transaction, entries: Sequence[LeaseEntry], now: datetime
    ) -> dict[str, EngineFailed | None]:
        """Have the engine take back leases of one mount. Returns what became of each that it got to, by its id. Raises
        as `revoke`."""
        engine: Any = self._engine(entries[0])
        contexts = [self._context(entry, now, 0) for entry in entries]
        outcomes = await self._call(engine.revoke_many, contexts, txn, entries[0])
        return {lease_id: None if error is None else _failed(error) for lease_id, error in dict(outcomes).items()}

    async def revoke(self, txn: Transaction, entry: LeaseEntry, now: datetime) -> None:
        """Have the engine take back what it gave. Raises EngineFailed, and Sealed and Fatal as they come."""
        revoke = getattr(self._engine(entry), "revoke", None)
        if revoke is not None:
            await self._call(revoke, self._context(entry, now, 0), txn, entry)

    async def renew(self, txn: Transaction, entry: LeaseEntry, now: datetime, increment_s: int) -> NewLease | None:
        """Have the engine prolong what it gave; its new terms, if any. Raises as `revoke`."""
        renew = getattr(self._engine(entry), "renew", None)
        if renew is None:
            return None
        terms = await self._call(renew, self._context(entry, now, increment_s), txn, entry)
        if terms is not None and not isinstance(terms, NewLease):
            raise EngineFailed("TypeError")
        return terms

    def _engine(self, entry: LeaseEntry) -> Engine:
        engine = self._engines.get(entry.mount_type)
        if engine is None:
            raise EngineFailed("NoEngine")
        return engine

    def _context(self, entry: LeaseEntry, now: datetime, increment_s: int) -> LeaseContext:
        lives_s = min(increment_s or entry.first_ttl_s, entry.longest_s(now))
        return LeaseContext(
            lease_id=entry.id,
            private=json_codec.loads(entry.private),
            issued=entry.issued,
            now=now,
            random_bytes=self._random_bytes,
            options=entry.options,
            increment_s=increment_s,
            ends=now + timedelta(seconds=lives_s),
        )

    async def _call(self, function: Any, context: Any, txn: Transaction, entry: LeaseEntry) -> Any:
        self._check_side_effects()
        try:
            async with asyncio.timeout(LEASE_CALL_S):
                return await function(context, txn.view(entry.mount_view))
        except (Sealed, Fatal):
            raise
        except Exception as error:  # noqa: BLE001  (whatever it is, it is the engine's failure)
            raise _failed(error) from None


def _failed(error: Exception) -> EngineFailed:
    return EngineFailed(error.reason if isinstance(error, HoldfastError) else type(error).__name__)


def private_bytes(lease: NewLease) -> bytes:
    """What an engine keeps with a lease, as it is stored. Raises InvalidArgument when it is too large."""
    return json_codec.encode(lease.private, field="lease", bytes_max=PRIVATE_BYTES_MAX, depth_max=json_codec.DEPTH_MAX)
