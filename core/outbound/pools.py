"""Idle HTTP connections. Thread-safe."""

import ssl
import threading
import time
from typing import NamedTuple

from holdfast.common import http
from holdfast.common.proxy import Proxy

IDLE_MAX = 256
"""The number of idle connections in a process. The least recently used pool is closed first."""

IDLE_PER_POOL_MAX = 24

POOLS_PER_DESTINATION_MAX = 4
"""Keeps a mount that presents each client's own token from displacing the connections of other mounts."""

IDLE_S = 30.0
"""How long an idle connection may be reused. Firewalls and load balancers drop older ones without notice."""


class PoolKey(NamedTuple):
    """What requests must have in common to share a connection."""

    mount_uuid: str
    origin: str
    tls: ssl.SSLContext | None
    proxy: Proxy | None
    credentials: bytes
    """A digest."""


class PooledConnection(http.Connection):
    """A connection that counts as dropped once it has been idle, or open, for too long."""

    idle_since_s = 0.0

    @property
    def is_connected(self) -> bool:
        """Whether the connection can be reused."""
        return time.monotonic() - self.idle_since_s < IDLE_S and not self.is_too_old and super().is_connected


class Pools:
    """The idle connections of a process. A connection that is in use belongs to no pool."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pools: dict[PoolKey, list[PooledConnection]] = {}
        """The least recently used pool comes first, as does the oldest connection in a pool. No pool is empty."""
        self.idle = 0

    def take_idle(self, key: PoolKey) -> PooledConnection | None:
        """Return the most recently used connection, if it can be reused."""
        with self._lock:
            if not (pool := self._pools.get(key)):
                return None
            connection = pool.pop()
            self.idle -= 1
            if not pool:
                del self._pools[key]
        if connection.is_connected:
            return connection
        connection.close()
        return None

    def put(self, key: PoolKey, connection: PooledConnection) -> None:
        """Keep a connection whose response was read completely, or close it."""
        connection.idle_since_s = time.monotonic()
        if not connection.is_open:
            connection.close()
            return
        with self._lock:
            if (pool := self._pools.pop(key, None)) is None:
                pool = []
                if len(siblings := self._find_siblings(key)) >= POOLS_PER_DESTINATION_MAX:
                    self._close(siblings[0])
            self._pools[key] = pool
            if len(pool) < IDLE_PER_POOL_MAX:
                pool.append(connection)
                self.idle += 1
            else:
                connection.close()
            while self.idle > IDLE_MAX:
                self._close(next(iter(self._pools)))

    def close_destination(self, key: PoolKey) -> None:
        """Close a mount's idle connections to a server. After one connection has failed, the others are suspect."""
        with self._lock:
            for sibling in self._find_siblings(key):
                self._close(sibling)

    def close_unused(self, unused_s: float) -> None:
        """Close the pools that have not been used for some time."""
        with self._lock:
            for key, pool in list(self._pools.items()):
                if time.monotonic() - pool[-1].idle_since_s >= unused_s:
                    self._close(key)

    def _find_siblings(self, key: PoolKey) -> list[PoolKey]:
        return [other for other in self._pools if other.mount_uuid == key.mount_uuid and other.origin == key.origin]

    def _close(self, key: PoolKey) -> None:
        pool = self._pools.pop(key)
        self.idle -= len(pool)
        for connection in pool:
            connection.close()
