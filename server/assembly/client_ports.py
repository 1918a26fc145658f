"""All client listeners of one process."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from holdfast.core.fairness.limit import LimitRegistry
from holdfast.gateways.asgi import App
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.http.connection_limit import ConnectionLimit
from holdfast.gateways.listener import Listener
from holdfast.server.config import ConfigError, NodeConfig, client_listeners, parse_address


class ClientPorts:
    """Serves an application on every client listener of a node. Listeners are named by the field of their address."""

    def __init__(
        self,
        config: NodeConfig,
        app: App,
        limits: LimitRegistry,
        reads: BatchedReads | None = None,
        statuses: defaultdict[int, int] | None = None,
    ) -> None:
        limit = ConnectionLimit()
        limits.add(limit)
        self._listeners = {
            field: Listener(
                app,
                address=Path(settings.socket_path) if settings.socket_path else parse_address(settings.bind),
                cert_file=Path(settings.tls_cert_file),
                key_file=Path(settings.tls_key_file),
                settings=settings,
                limit=limit,
                reads=reads,
                statuses=statuses,
            )
            for field, settings in client_listeners(config).items()
        }

    async def start(self, inherited: Mapping[str, Sequence[int]] | None = None) -> None:
        """Start listening, or serve on the main process's `descriptors`. Raises ConfigError."""
        for field, listener in self._listeners.items():
            try:
                await listener.start(() if inherited is None else inherited[field])
            except OSError as error:
                raise ConfigError(f"{field}: cannot be bound: {error.strerror or error}") from error

    def descriptors(self) -> dict[str, list[int]]:
        """Return the listening sockets of each listener, for a worker process to inherit."""
        return {field: listener.descriptors for field, listener in self._listeners.items()}

    async def pause(self) -> None:
        """Leave new connections to the worker processes, and tell clients to reconnect."""
        for listener in self._listeners.values():
            await listener.pause()

    async def resume(self) -> None:
        """Accept connections again."""
        for listener in self._listeners.values():
            await listener.resume()

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        """Set whether connections stay open after a response."""
        for listener in self._listeners.values():
            listener.set_keep_alive(is_enabled)

    def reload_certificates(self) -> None:
        """Reload the certificate files for new connections. Raises OSError."""
        for listener in self._listeners.values():
            listener.reload_certificate()

    def close(self) -> None:
        """Stop accepting connections. Calls in progress continue."""
        for listener in self._listeners.values():
            listener.close()

    async def stop(self) -> None:
        """Close the listeners and wait briefly for pending responses to be sent."""
        await asyncio.gather(*(listener.stop() for listener in self._listeners.values()))
