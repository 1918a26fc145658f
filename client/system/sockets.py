"""Socket options and families."""

import socket
import sys

from holdfast.client.system import unix_error

REUSE_ADDRESS = sys.platform != "win32"
"""Whether a listener sets SO_REUSEADDR. On Windows it would then share a port on which another program listens."""


def unix_family() -> socket.AddressFamily:
    """Return AF_UNIX. Raises LocalError on Windows."""
    if sys.platform == "win32":
        raise unix_error("a listener on a socket file")
    return socket.AF_UNIX
