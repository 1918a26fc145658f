"""Decides which files, sockets and addresses the options of an audit device may name on this node.

The options come from the API, and a right in the API must not become access to the host. The device table can also hold
devices that this node never tested, so a device asks each time that it opens something.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from holdfast.proto.errors import FailedPrecondition

STDOUT = "stdout"

_KERNEL_DIRECTORIES = ("/proc", "/sys")
"""Their files look like empty regular files, but control the kernel and expose the node's memory."""

_Identity = tuple[int, int]


@dataclass(frozen=True)
class Destinations:
    """The restrictions of one node. Methods that take a path block on the file system, and raise FailedPrecondition."""

    protected: tuple[str, ...] = ()
    """The node's own files and directories. No device may use them, whatever `allowed` says."""

    allowed: tuple[str, ...] | None = None
    """Absolute paths, `host:port` patterns and "stdout". None allows every destination that is not protected."""

    def check_stdout(self) -> None:
        """Reject standard output unless it is allowed."""
        if self.allowed is not None and STDOUT not in self.allowed:
            raise _not_allowed("file_path")

    def check_address(self, host: str, port: int, option: str) -> None:
        """Reject a network address unless it is allowed. Host names are compared as written, without resolving them."""
        if self.allowed is None:
            return
        for entry in self.allowed:
            hosts, colon, ports = entry.lower().rpartition(":")
            is_address = colon and not entry.startswith("/")
            if is_address and fnmatchcase(host.lower(), hosts.strip("[]")) and ports in ("*", str(port)):
                return
        raise _not_allowed(option)

    def check_path(self, path: Path | str, option: str) -> None:
        """Reject a file or a Unix socket that is protected or not allowed, after resolving links."""
        self.check_unprotected(path, option)
        if self.allowed is not None and not self.lists(path):
            raise _not_allowed(option)

    def lists(self, path: Path | str) -> bool:
        """Return whether `allowed` names the path, or a directory that contains it."""
        real = _resolve(path)
        return any(entry.startswith("/") and real.is_relative_to(_resolve(entry)) for entry in self.allowed or ())

    def check_unprotected(self, path: Path | str, option: str) -> None:
        """Reject a path that leads to one of the node's own files, or into one of its directories."""
        if self._is_protected(_resolve(path)):
            raise FailedPrecondition(
                f"{option} leads to the node's own files (its data, configuration, keys, snapshots or program):"
                " choose a separate directory, such as /var/log/holdfast"
            )

    def _is_protected(self, real: Path) -> bool:
        roots = list(self._roots())
        if any(real.is_relative_to(root) for root in (*roots, *map(Path, _KERNEL_DIRECTORIES))):
            return True
        # A bind mount or a hard link gives a file another name, but the same identity.
        identities = {_identity(root) for root in roots} - {None}
        if any(_identity(part) in identities for part in (real, *real.parents)):
            return True
        try:
            status = real.stat()
        except OSError:
            return False
        return status.st_nlink > 1 and not real.is_dir() and any(_contains(root, status) for root in roots)

    def _roots(self) -> Iterator[Path]:
        """Yield the protected paths, and the targets of links in them, such as a database moved to another disk."""
        for name in self.protected:
            yield _resolve(name)
            with contextlib.suppress(OSError), os.scandir(name) as entries:
                yield from [_resolve(entry.path) for entry in entries if entry.is_symlink()]


UNRESTRICTED = Destinations()
"""The restrictions of a device type that is used outside a node."""


def _not_allowed(option: str) -> FailedPrecondition:
    return FailedPrecondition(
        f"{option} is not in audit.allowed_destinations of this node's configuration: choose a destination from that"
        " list, or add this one on every node"
    )


def _resolve(path: Path | str) -> Path:
    return Path(os.path.realpath(path))  # unlike Path.resolve, it does not raise for a loop of links


def _identity(path: Path) -> _Identity | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_dev, status.st_ino


def _contains(root: Path, status: os.stat_result) -> bool:
    """Return whether a directory tree has a hard link to a file."""
    wanted = status.st_dev, status.st_ino
    return any(_identity(Path(folder, name)) == wanted for folder, _, names in os.walk(root) for name in names)
