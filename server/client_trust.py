"""Keeps the API port's trusted client CAs in sync with the auth methods of all namespaces.

Each node recomputes the list when a relevant record changes. A sealed node keeps its last list.
"""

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
from holdfast.core.plugin.names import paced
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

REST_S = 1.0
"""Minimum seconds between changes to the CA list. Each change starts a new server on the port and drops clients that
are connecting at that moment.
"""

OFTEN, OFTEN_S, CALM_S = 10, 600.0, 60.0
"""After OFTEN changes to the trusted client CAs within OFTEN_S seconds, the next change waits CALM_S seconds.

Each change drops connecting clients, so role changes in one namespace affect the clients of all namespaces.
"""

NAMES_BYTES_MAX = 32_768
"""The maximum total size of the CA subject names, which the TLS handshake sends to every client."""

log = structlog.stdlib.get_logger(__name__)


class ClientTrust:
    """Maintains the list of CAs whose client certificates the API port accepts.

    methods: the auth methods by type.
    trust: configures the port with a list of CAs (PEM).
    takes: returns whether the port can use a CA.
    clock: returns the time in seconds.
    """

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
        self._applied_meanwhile: set[bytes] | None = None
        """The storage keys that changed while the trusted CAs were being recomputed; None at other times.

        They are checked afterwards, because only then is it known which storage keys the CA list depends on.
        """
        self._changed = asyncio.Event()
        self._changed.set()
        consensus.subscribe(self._applied)

    def replaced(self) -> None:
        """Schedule an update of the trusted client CAs, because the whole state was replaced."""
        self._changed.set()

    async def rest(self, pause_s: float) -> None:
        """Wait for `pause_s`, and then until a relevant record changes."""
        await asyncio.sleep(pause_s)
        await self._changed.wait()

    async def step(self) -> float:
        """Configure the port with the CAs that the auth methods currently list. Raises Sealed."""
        txn = Transaction(self._consensus, self._barrier())
        self._changed.clear()
        self._applied_meanwhile = set()
        try:
            authorities = await self._named(txn)
            if authorities != self._trusted:
                await self._trust(authorities)
                self._trusted = authorities
                self._changes_s.append(self._clock())
                log.info("client_authorities", count=len(authorities))
        except BaseException:
            self._changed.set()
            raise
        finally:
            applied, self._applied_meanwhile = self._applied_meanwhile, None
        self._applied(0, list(applied))
        return CALM_S if self._clock() - self._changes_s[0] < OFTEN_S else REST_S

    async def _named(self, txn: Transaction) -> list[str]:
        """Return the distinct CAs in a stable order, and record which storage keys they depend on."""
        authorities: dict[str, None] = {}
        mounts: list[bytes] = []
        async for scope in paced(await scopes_after(txn, None, NAMESPACES_MAX + 1)):
            record = await txn.get(scope.shared(MOUNTS_NAME))
            for mount in MountTable.decode(record).mounts.values() if record is not None else ():
                if mount.kind is Kind.AUTH and mount.type in self._methods:
                    mounts.append(self._barrier().physical(mount.records(scope)))
                    view = txn.view(mount.records(scope))
                    authorities.update(dict.fromkeys(await self._methods[mount.type].authorities(view)))
        self._tables, self._mounts = frozenset(txn.revisions), tuple(mounts)
        usable = [pem for pem in sorted(authorities) if pem in self._trusted or self._takes(pem)]
        if len(usable) < len(authorities):
            log.error("client_authorities_unusable", count=len(authorities) - len(usable))
        return _as_many_as_fit(usable)

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        if self._applied_meanwhile is not None:
            self._applied_meanwhile.update(changed)
        if self._changed.is_set():
            return
        if not self._tables.isdisjoint(changed) or any(key.startswith(self._mounts) for key in changed):
            self._changed.set()


def _as_many_as_fit(authorities: Sequence[str]) -> list[str]:
    """Return the CAs whose names fit in a TLS handshake. An oversized list would make every handshake fail."""
    fitting, left = [], NAMES_BYTES_MAX
    for pem in authorities:
        left -= len(x509.load_pem_x509_certificate(pem.encode()).subject.public_bytes())
        if left >= 0:
            fitting.append(pem)
    if len(fitting) < len(authorities):
        log.error("client_authorities_left_out", count=len(authorities) - len(fitting), names_bytes_max=NAMES_BYTES_MAX)
    return fitting
