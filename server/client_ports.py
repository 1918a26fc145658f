"""All client listeners of one process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from holdfast.gateways.asgi import App
from holdfast.gateways.listener import Listener
from holdfast.server.config import ConfigError, NodeConfig, binds, parse_address


class ClientPorts:
    """Serves an application on every client listener of a node. Listeners are named by the field of their address."""

    def __init__(self, config: NodeConfig, app: App) -> None:
        files = {"cert_file": Path(config.api.tls.cert_file), "key_file": Path(config.api.tls.key_file)}
        self._listeners = {
            field: Listener(app, address=parse_address(bind), **files)
            for field, bind in binds(config).items()
            if field.startswith("api.")
        }
        self._asks_for_certificates = self._listeners.get("api.certificate_bind", self._listeners["api.bind"])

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

    def reload_certificates(self) -> None:
        """Reload the certificate files for new connections. Raises OSError."""
        for listener in self._listeners.values():
            listener.reload_certificate()

    async def trust(self, authorities: Sequence[str]) -> None:
        """Accept client certificates that one of these CAs (PEM) issued. Raises OSError."""
        await self._asks_for_certificates.trust(authorities)

    def takes(self, authority: str) -> bool:
        """Return whether a CA certificate (PEM) can be used to verify client certificates."""
        return self._asks_for_certificates.takes(authority)

    def close(self) -> None:
        """Stop accepting connections. Calls in progress continue."""
        for listener in self._listeners.values():
            listener.close()

    async def stop(self) -> None:
        """Close the listeners and wait briefly for pending responses to be sent."""
        for listener in self._listeners.values():
            await listener.stop()
