"""The sockets that plugins hand to their client libraries."""

import socket

from holdfast.common.network.connect import open_socket
from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.threads import shut_down_at_deadline


def open_for_caller(host: str, port: int, *, verified: bool, timeout_s: float) -> socket.socket:
    """Like `open_socket`. The caller's deadline ends the attempt, and later the connection."""
    stream = open_socket(host, port, verified=verified, timeout_s=timeout_s, total_s=current_caller().remaining_s())
    try:
        shut_down_at_deadline(stream)
    except BaseException:
        stream.close()
        raise
    return stream
