"""Reports a process's state to systemd (sd_notify(3)), and the priority of its log lines (sd-daemon(3))."""

import contextlib
import logging
import os
import socket
import time
from collections.abc import Iterator
from typing import TextIO

NOTIFY_SOCKET = "NOTIFY_SOCKET"
"""The environment variable with the service manager's address."""

SEND_TIMEOUT_S = 1.0

log = logging.getLogger(__name__)

_PRIORITIES = {logging.CRITICAL: 2, logging.ERROR: 3, logging.WARNING: 4, logging.INFO: 6, logging.NOTSET: 7}


def is_journal(stream: TextIO) -> bool:
    """Return whether systemd connected a stream to its journal. A child's redirected stream is not."""
    try:
        status = os.fstat(stream.fileno())
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def with_priority(text: str, level: int) -> str:
    """Prefix each line with the syslog priority of a logging level. The journal removes the prefix."""
    priority = next(priority for threshold, priority in _PRIORITIES.items() if level >= threshold)
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


class ServiceManager:
    """Sends notifications to the Unix socket at `address`, or nowhere if that is empty. A failure is only logged."""

    def __init__(self, address: str) -> None:
        self._address = "\0" + address[1:] if address.startswith("@") else address

    @classmethod
    def from_environment(cls) -> ServiceManager:
        """Take the address out of the environment, so that child processes cannot report in the node's name."""
        return cls(os.environ.pop(NOTIFY_SOCKET, ""))

    def notify_ready(self) -> None:
        """Report that startup is complete. A node may be sealed, because unsealing can need an operator."""
        self._send("READY=1")

    def notify_status(self, text: str) -> None:
        """Set the line that `systemctl status` shows to every local user."""
        self._send(f"STATUS={text}")

    def notify_stopping(self) -> None:
        """Report that a graceful shutdown has begun."""
        self._send("STOPPING=1")

    @contextlib.contextmanager
    def reloading(self) -> Iterator[None]:
        """Report the start and the end of a reload, whether or not it succeeds."""
        self._send(f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1000}")
        try:
            yield
        finally:
            self.notify_ready()

    def _send(self, message: str) -> None:
        if not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(SEND_TIMEOUT_S)
                sender.sendto(message.encode(), self._address)
        except OSError as error:
            log.warning("the service manager was not notified of %s: %s", message.partition("=")[0], error)
