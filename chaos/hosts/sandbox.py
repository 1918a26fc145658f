"""Runs a command as PID 1 of new namespaces, so that its processes and resources are destroyed when it exits.

    python -m holdfast.chaos.hosts.sandbox COMMAND ARGUMENT...

Creates network, mount and PID namespaces and, where allowed, a user namespace so that root is not required. When PID 1
exits, the kernel kills every process in its PID namespace, which releases the interfaces, packet filters and mounts.
PID 1 is killed when this process exits, and this process is killed when its parent exits for any reason. SIGINT,
SIGTERM and SIGHUP are forwarded. The exit status is the command's, or 125 if the namespaces cannot be created (the
reason is written to stderr).

Imports only the standard library, because only a single-threaded process can create a user namespace.
"""

import contextlib
import ctypes
import errno
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence

SANDBOX_ENV_VAR = "HOLDFAST_CHAOS_ENCLOSED"
"""The environment variable that tells a command that it runs in the sandbox."""

EXIT_UNAVAILABLE = 125
"""The exit status if the namespaces cannot be created."""

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x10000000, 0x20000000, 0x40000000
MS_REC, MS_PRIVATE = 0x4000, 0x40000
PR_SET_PDEATHSIG = 1


class SandboxUnavailable(Exception):
    """This machine does not allow creating the Linux namespaces that the sandbox needs."""


def command(argv: Sequence[str]) -> list[str]:
    """Return the command line that runs `argv` in the sandbox."""
    return [sys.executable, "-m", "holdfast.chaos.hosts.sandbox", *argv]


def unavailable_reason() -> str:
    """Return the reason why the sandbox is unavailable on this machine, or "" if it is available."""
    result = subprocess.run(command(["true"]), capture_output=True, text=True, check=False)
    return "" if result.returncode == 0 else result.stderr.strip() or f"exit status {result.returncode}"


def main(argv: Sequence[str]) -> int:
    """Run the command and return its exit status."""
    parent = os.getppid()
    os.environ["PATH"] = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"  # a non-root user's PATH lacks these
    _set_parent_death_signal()
    if os.getppid() != parent:
        return EXIT_UNAVAILABLE
    try:
        _unshare()
    except (SandboxUnavailable, OSError) as problem:
        sys.stderr.write(f"namespaces cannot be created: {problem}\n")
        return EXIT_UNAVAILABLE
    ours, theirs = socket.socketpair()
    child = os.fork()
    if child == 0:
        ours.close()
        os._exit(_run_as_init(argv, theirs))
    theirs.close()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _frame: _send(child, number))
    with ours, contextlib.suppress(OSError):
        if ours.recv(1):  # the child has set its parent-death signal
            ours.send(b"g")
    _, status = os.waitpid(child, 0)
    return os.waitstatus_to_exitcode(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status)


def _run_as_init(argv: Sequence[str], parent: socket.socket) -> int:
    """As PID 1, mount a private /proc and /run, then exec the command."""
    try:
        _set_parent_death_signal()
        with parent:
            parent.send(b"r")
            if not parent.recv(1):
                return EXIT_UNAVAILABLE
        os.setsid()  # terminal signals are forwarded by the parent
        _mount(b"none", b"/", None, MS_REC | MS_PRIVATE)
        _mount(b"proc", b"/proc", b"proc", 0)
        _mount(b"tmpfs", b"/run", b"tmpfs", 0)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        os.execvpe(argv[0], list(argv), {**os.environ, SANDBOX_ENV_VAR: "1"})  # noqa: S606
    except (OSError, subprocess.SubprocessError) as problem:
        sys.stderr.write(f"namespaces cannot be used: {problem}\n")
        sys.stderr.flush()
    return EXIT_UNAVAILABLE


def _send(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _checked(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def _set_parent_death_signal() -> None:
    _checked(_libc().prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0), "prctl")


def _mount(source: bytes, target: bytes, kind: bytes | None, flags: int) -> None:
    _checked(_libc().mount(source, target, kind, flags, None), f"mount {target.decode()}")


def _unshare() -> None:
    """Enter new namespaces, using a user namespace if allowed and root privileges otherwise."""
    uid, gid = os.getuid(), os.getgid()
    flags = CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET
    libc = _libc()
    if libc.unshare(CLONE_NEWUSER | flags) == 0:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")):
            with open(f"/proc/self/{name}", "w", encoding="ascii") as file:
                file.write(text)
        return
    number = ctypes.get_errno()
    reason = "user.max_user_namespaces is reached" if number == errno.ENOSPC else os.strerror(number)
    if os.geteuid() != 0:
        raise SandboxUnavailable(
            f"user namespaces are not allowed here ({reason}); run as root, or use the host 'proxy'"
        )
    _checked(libc.unshare(flags), "unshare as root")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
