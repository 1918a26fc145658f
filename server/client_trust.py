"""Whose client certificates the port takes: what the auth methods of all namespaces name. Each node looks for itself,
when something has changed that this depends on, and leaves it as it was while it is sealed."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import structlog
from cryptography import x509

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.garbage_collection import scopes_after
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, MountTable
from holdfast.core.namespaces.table import NAMESPACES_MAX
from holdfast.core.plugin import Engine
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

REST_S = 1.0
"""How long the authorities stay at least, in seconds: each change takes a server of its own on the port, and cuts off
who connects just then."""

OFTEN, OFTEN_S, CALM_S = 10, 600.0, 60.0
"""After so many changes in so many seconds they stay for CALM_S: who may write roles in one namespace disturbs all."""

NAMES_BYTES_MAX = 32_768
"""How long the names of all authorities may be: the handshake shows them to every client."""

log = structlog.stdlib.get_logger(__name__)


class ClientTrust:
    """methods: by type. trust: has the port take the certificates of some authorities (PEM). takes: whether it can.
    clock: in seconds."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        methods: Mapping[str, Engine],
        trust: Callable[[Sequence[str]], Awaitable[None]],
        takes: Callable[[str], bool],
        clock: Callable[[], float],
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._methods: dict[str, Any] = {
            name: method for name, method in methods.items() if hasattr(method, "authorities")
        }
        self._trust = trust
        self._takes = takes
        self._clock = clock
        self._changes_s = deque([float("-inf")] * OFTEN, maxlen=OFTEN)
        self._trusted: list[str] = []
        self._tables: frozenset[bytes] = frozenset()
        self._mounts: tuple[bytes, ...] = ()
        self._changed = asyncio.Event()
        self._changed.set()
        consensus.subscribe(self._applied)

    def replaced(self) -> None:
        """The whole state is another."""
        self._changed.set()

    async def rest(self, pause_s: float) -> None:
        """Until there may be something to do."""
        await asyncio.sleep(pause_s)
        await self._changed.wait()

    async def step(self) -> float:
        """Have the port take what the methods name now. Raises Sealed."""
        txn = Transaction(self._consensus, self._barrier())
        self._changed.clear()
        try:
            named = await self._named(txn)
            if named != self._trusted:
                await self._trust(named)
                self._trusted = named
                self._changes_s.append(self._clock())
                log.info("client_authorities", count=len(named))
        except BaseException:
            self._changed.set()
            raise
        return CALM_S if self._clock() - self._changes_s[0] < OFTEN_S else REST_S

    async def _named(self, txn: Transaction) -> list[str]:
        """Each authority once, in an order that stays. Notes what this depends on."""
        found: dict[str, None] = {}
        mounts: list[bytes] = []
        for scope in await scopes_after(txn, None, NAMESPACES_MAX + 1):
            record = await txn.get(scope.shared(MOUNTS_NAME))
            for mount in MountTable.decode(record).mounts.values() if record is not None else ():
                if mount.kind is Kind.AUTH and mount.type in self._methods:
                    mounts.append(self._barrier().physical(mount.records(scope)))
                    view = txn.view(mount.records(scope))
                    found.update(dict.fromkeys(await self._methods[mount.type].authorities(view)))
        self._tables, self._mounts = frozenset(txn.revisions), tuple(mounts)
        usable = [pem for pem in sorted(found) if pem in self._trusted or self._takes(pem)]
        if len(usable) < len(found):
            log.error("client_authorities_unusable", count=len(found) - len(usable))
        return _as_many_as_fit(usable)

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        if self._changed.is_set():
            return
        if not self._tables.isdisjoint(changed) or any(key.startswith(self._mounts) for key in changed):
            self._changed.set()


def _as_many_as_fit(authorities: Sequence[str]) -> list[str]:
    """A handshake has an end: what passes it would end every one."""
    fitting, left = [], NAMES_BYTES_MAX
    for pem in authorities:
        left -= len(x509.load_pem_x509_certificate(pem.encode()).subject.public_bytes())
        if left >= 0:
            fitting.append(pem)
    if len(fitting) < len(authorities):
        log.error("client_authorities_left_out", count=len(authorities) - len(fitting), names_bytes_max=NAMES_BYTES_MAX)
    return fitting
