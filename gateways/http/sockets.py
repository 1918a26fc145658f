"""Creates the listening sockets of the client ports."""

import contextlib
import errno
import os
import shutil
import socket
from pathlib import Path
from typing import Any

from holdfast.common.file_kinds import is_socket
from holdfast.common.network.race import socket_address
from holdfast.common.network.resolver import resolve_listener
from holdfast.gateways.http.settings import ListenerSettings

BACKLOG = 4096

KEEPALIVE_IDLE_S = 60
KEEPALIVE_PROBES = 4
KEEPALIVE_INTERVAL_S = 5


def bind_tcp(address: tuple[str, int]) -> list[socket.socket]:
    """Return a listening socket for each IP address of the host. Raises OSError."""
    host, port = address
    addresses = {socket_address(each, port) for each in resolve_listener(host)}
    with contextlib.ExitStack() as undo:
        sockets = [undo.enter_context(socket.socket(family)) for family, _ in sorted(addresses)]
        for bound, (_, where) in zip(sockets, sorted(addresses), strict=True):
            _listen(bound, where)
        undo.pop_all()
    return sockets


def _listen(bound: socket.socket, where: Any) -> None:
    """Bind and listen. Connections inherit the TCP keepalive settings, which detect dead peers."""
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)
    bound.bind(where)
    bound.listen(BACKLOG)


def bind_unix(path: Path, settings: ListenerSettings) -> socket.socket:
    """Return a listening Unix socket. A socket file that no process listens on is replaced. Raises OSError."""
    _remove_stale_socket(path)
    with contextlib.ExitStack() as undo:
        bound = undo.enter_context(socket.socket(socket.AF_UNIX))
        bound.bind(str(path))
        undo.callback(path.unlink)
        if settings.socket_user or settings.socket_group:
            try:
                shutil.chown(path, _to_id_or_name(settings.socket_user), _to_id_or_name(settings.socket_group))
            except LookupError as error:
                raise OSError(errno.EINVAL, str(error)) from error
        path.chmod(int(settings.socket_mode or "600", 8))
        bound.listen(BACKLOG)  # only now can a client connect
        undo.pop_all()
    return bound


def _to_id_or_name(owner: str) -> Any:
    return int(owner) if owner.isdecimal() else owner or None


def _remove_stale_socket(path: Path) -> None:
    if not is_socket(path):
        return
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        if probe.connect_ex(str(path)) != errno.ECONNREFUSED:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
    path.unlink()
