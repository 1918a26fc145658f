"""Decides which files, sockets and addresses the options of an audit device may name on this node.

The options come from the API, and a right in the API must not become access to the host. The device table can also hold
devices that this node never tested, so a device asks each time that it opens something.
"""

import contextlib
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

from holdfast.common.file_kinds import is_directory
from holdfast.common.path_threads import call_for_path
from holdfast.proto.errors import FailedPrecondition

STDOUT = "stdout"

_KERNEL_DIRECTORIES = ("/proc", "/sys")
"""Their files look like empty regular files, but control the kernel and expose the node's memory."""

_LOG_NAMES = ("*audit*", "*.log", "*.log.*", "log", "logs")
"""The entries of a shared directory that may hold audit logs. Every other name is reserved for the node."""

_EVERY_NAME = ("*",)

_RESOLVE_TIMEOUT_S = 1.0
"""Below the two seconds for which a request waits for a device to open."""

type _Identity = tuple[int, int]

_known_roots: dict[tuple[str, tuple[str, ...]], list[_Root]] = {}
"""Where each protected path was last seen to lead. Like the path's thread, this belongs to the process: while that
thread hangs, no other object can look."""


@dataclass(frozen=True)
class Destinations:
    """The restrictions of one node. Methods that take a path block on the file system, and raise FailedPrecondition."""

    protected: tuple[str, ...] = ()
    """The node's own files and directories. No device may use them, whatever `allowed` says."""

    allowed: tuple[str, ...] | None = None
    """Absolute paths, `host:port` patterns and "stdout". None allows every destination that is not protected."""

    shared: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The directories in `protected` that may also hold audit logs, each with the patterns of the node's own entries
    whose names could be mistaken for a log's."""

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
        return any(entry.startswith("/") and _is_within(real, entry) for entry in self.allowed or ())

    def check_unprotected(self, path: Path | str, option: str) -> None:
        """Reject a path that leads to one of the node's own files, or into one of its directories."""
        real = _resolve(path)
        in_kernel = any(real.is_relative_to(root) for root in _KERNEL_DIRECTORIES)
        if in_kernel or any(root.covers(real) for root in self._roots()):
            raise FailedPrecondition(
                f"{option} leads to the node's own files (its data, configuration, keys, snapshots or program):"
                " choose a separate directory, such as /var/log/holdfast"
            )

    def locate_protected(self) -> None:
        """Learn where the protected paths lead. Call it at startup, so that they stay protected if they hang later."""
        for name in self.protected:
            reserved = self.shared.get(name, _EVERY_NAME)
            if (name, reserved) not in _known_roots:
                _find_roots(name, reserved)

    def _roots(self) -> Iterator[_Root]:
        for name in self.protected:
            yield from _find_roots(name, self.shared.get(name, _EVERY_NAME))


def _is_within(real: Path, entry: str) -> bool:
    """Return whether a resolved path is in an allowed one. One that hangs allows only what is under its name."""
    if real.is_relative_to(entry):
        return True
    try:
        return real.is_relative_to(call_for_path(("allowed", entry), partial(_resolve, entry), _RESOLVE_TIMEOUT_S))
    except TimeoutError:
        return False


def _find_roots(name: str, reserved: tuple[str, ...]) -> list[_Root]:
    """Return a protected path, and the targets of links in it, such as a database moved to another disk.

    One that hangs, such as a share for snapshots, must not stop every device. It stays protected under its name, and
    wherever it was last seen to lead.
    """
    try:
        return call_for_path(("protected", name, reserved), partial(_follow_links, name, reserved), _RESOLVE_TIMEOUT_S)
    except TimeoutError:
        return [_Root(Path(name).absolute(), reserved, None), *_known_roots.get((name, reserved), ())]


def _follow_links(name: str, reserved: tuple[str, ...]) -> list[_Root]:
    """Record each root as soon as it is known, because the next link may hang."""
    known = _known_roots.setdefault((name, reserved), [])
    real = _resolve(name)
    root = _Root(real, reserved, _identity(real))
    known.append(root)
    links = []
    with contextlib.suppress(OSError), os.scandir(name) as entries:
        links = [entry.path for entry in entries if entry.is_symlink() and root.owns(entry.name)]
    for link in links:
        with contextlib.suppress(OSError):
            known.append(_Root(Path(os.path.normpath(real / Path(link).readlink())), _EVERY_NAME, None))
    roots = [root]
    for target in map(_resolve, links):
        roots.append(_Root(target, _EVERY_NAME, _identity(target)))
        known.append(roots[-1])
    _known_roots[name, reserved] = list(roots)
    return roots


@dataclass(frozen=True)
class _Root:
    """A protected file or directory. reserved: the patterns of the entries that never hold audit logs."""

    path: Path
    reserved: tuple[str, ...]
    identity: _Identity | None
    """A bind mount or a hard link has another name, but the same identity."""

    def owns(self, name: str) -> bool:
        """Return whether an entry of the directory is the node's."""
        return _matches(name, self.reserved) or not _matches(name, _LOG_NAMES)

    def covers(self, real: Path) -> bool:
        """Return whether a resolved path is the root, or is in one of the node's entries."""
        for part in (real, *real.parents):
            is_root = part == self.path or (self.identity is not None and _identity(part) == self.identity)
            if is_root and (part == real or self.owns(real.relative_to(part).parts[0])):
                return True
        return self._has_hard_link(real)

    def _has_hard_link(self, real: Path) -> bool:
        try:
            status = real.stat()
        except OSError:
            return False
        if status.st_nlink == 1 or is_directory(real):
            return False
        files = (Path(directory, name) for directory, _, names in os.walk(self.path) for name in names)
        links = (file for file in files if _identity(file) == (status.st_dev, status.st_ino))
        return any(self.owns(link.relative_to(self.path).parts[0]) for link in links)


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


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(name.lower(), pattern) for pattern in patterns)
