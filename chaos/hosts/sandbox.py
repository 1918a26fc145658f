"""Runs a command as process 1 of namespaces of its own, so that whatever it starts and makes ends with it.

    python -m holdfast.chaos.hosts.sandbox COMMAND ARGUMENT...

New user (where allowed, so that no root is needed), network, mount and PID namespaces. When process 1 ends, the kernel
kills every process of its PID namespace; with the last of them go the interfaces, packet filters and mounts. Process 1
is killed when this process ends, and this process when its parent ends, however that happens. SIGINT, SIGTERM and
SIGHUP are passed on. The exit status is the command's; 125 when the namespaces cannot be had (the reason is on stderr).

Imports nothing but the standard library: it must have one thread only, or the system refuses a user namespace.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence

ENCLOSED = "HOLDFAST_CHAOS_ENCLOSED"
"""Set in the environment of the command."""

IMPOSSIBLE = 125
"""The exit status when the namespaces cannot be had."""

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x10000000, 0x20000000, 0x40000000
MS_REC, MS_PRIVATE = 0x4000, 0x40000
PR_SET_PDEATHSIG = 1


class Impossible(Exception):
    """This machine does not allow the namespaces."""


def command(argv: Sequence[str]) -> list[str]:
    """How to run `argv` enclosed."""
    return [sys.executable, "-m", "holdfast.chaos.hosts.sandbox", *argv]


def possible() -> str:
    """Why commands cannot be enclosed on this machine; empty when they can."""
    done = subprocess.run(command(["true"]), capture_output=True, text=True, check=False)
    return "" if done.returncode == 0 else done.stderr.strip() or f"exit status {done.returncode}"


def main(argv: Sequence[str]) -> int:
    """Run the command; its exit status."""
    parent = os.getppid()
    os.environ["PATH"] = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"  # who is not root has no such tools there
    _end_with_parent()
    if os.getppid() != parent:
        return IMPOSSIBLE
    try:
        _unshare()
    except (Impossible, OSError) as problem:
        sys.stderr.write(f"namespaces cannot be created: {problem}\n")
        return IMPOSSIBLE
    ours, theirs = socket.socketpair()
    child = os.fork()
    if child == 0:
        ours.close()
        os._exit(_first_process(argv, theirs))
    theirs.close()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _frame: _send(child, number))
    with ours, contextlib.suppress(OSError):
        if ours.recv(1):  # it is bound to this process from here on
            ours.send(b"g")
    _, status = os.waitpid(child, 0)
    return os.waitstatus_to_exitcode(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status)


def _first_process(argv: Sequence[str], parent: socket.socket) -> int:
    """Process 1: a view of /proc and a /run of its own, then the command."""
    try:
        _end_with_parent()
        with parent:
            parent.send(b"r")
            if not parent.recv(1):
                return IMPOSSIBLE
        os.setsid()  # the terminal's signals come by way of the parent
        _mount(b"none", b"/", None, MS_REC | MS_PRIVATE)
        _mount(b"proc", b"/proc", b"proc", 0)
        _mount(b"tmpfs", b"/run", b"tmpfs", 0)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        os.execvpe(argv[0], list(argv), {**os.environ, ENCLOSED: "1"})  # noqa: S606
    except (OSError, subprocess.SubprocessError) as problem:
        sys.stderr.write(f"namespaces cannot be used: {problem}\n")
        sys.stderr.flush()
    return IMPOSSIBLE


def _send(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _checked(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def _end_with_parent() -> None:
    _checked(_libc().prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0), "prctl")


def _mount(source: bytes, target: bytes, kind: bytes | None, flags: int) -> None:
    _checked(_libc().mount(source, target, kind, flags, None), f"mount {target.decode()}")


def _unshare() -> None:
    """New namespaces: a user namespace where that is allowed, else with root's powers."""
    uid, gid = os.getuid(), os.getgid()
    rest = CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET
    libc = _libc()
    if libc.unshare(CLONE_NEWUSER | rest) == 0:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")):
            with open(f"/proc/self/{name}", "w", encoding="ascii") as file:
                file.write(text)
        return
    number = ctypes.get_errno()
    refused = "user.max_user_namespaces is reached" if number == errno.ENOSPC else os.strerror(number)
    if os.geteuid() != 0:
        raise Impossible(f"user namespaces are not allowed here ({refused}); run as root, or use the host 'proxy'")
    _checked(libc.unshare(rest), "unshare as root")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
