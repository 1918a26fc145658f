"""Kills child processes when their parent exits, even if the parent is killed with SIGKILL.

A small watcher process shares a socket with the parent and receives a pidfd for each child. Unlike a PID, a pidfd can
never refer to a later process. When the socket closes for any reason, the watcher kills the remaining children and
exits.

PR_SET_PDEATHSIG is unsuitable because it follows the *thread* that started the child. The watcher runs this file by
path in isolated mode, so only the standard library may be imported here. Systems without pidfds (all but Linux 5.3
and later) are not watched.
"""

import contextlib
import errno
import functools
import os
import selectors
import signal
import socket
import sys
import threading

_PIDFD_LINE = b"p"

# The Linux package's Python has no functions for these system calls.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434

_ONE_AT_A_TIME = threading.Lock()
"""Ensures that concurrent threads start only one watcher; a second watcher's socket would be closed."""


class WatcherGone(Exception):
    """The watcher was killed, so children would outlive this process. Restart this process."""


def kill_on_exit(pid: int) -> None:
    """Have the child killed with SIGKILL when this process exits. The child may exit and be reaped earlier.

    Call this immediately after starting the child, which is unwatched until then. Raises WatcherGone.
    """
    if sys.platform != "linux":
        return
    try:
        pidfd = _call_kernel(_PIDFD_OPEN, pid, 0)  # the child is not reaped yet, so the PID is still its own
    except OSError as error:
        if error.errno == errno.ENOSYS:
            return
        raise
    try:
        with _ONE_AT_A_TIME:
            watcher = socket.socket(fileno=_watcher())
            try:
                socket.send_fds(watcher, [_PIDFD_LINE], [pidfd])
            finally:
                watcher.detach()  # stays open until this process exits
    except OSError as error:
        raise WatcherGone("the watcher of child processes has exited; restart this process") from error
    finally:
        os.close(pidfd)


def _call_kernel(number: int, *arguments: int) -> int:
    import ctypes  # most commands start no child

    result = int(ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (number, *arguments))))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


@functools.cache
def _watcher() -> int:
    """Start this process's watcher on first use, and return the descriptor of the socket to it."""
    if sys.platform != "linux":  # type checkers skip the rest on other systems
        raise AssertionError("kill_on_exit starts a watcher only on Linux")
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with theirs:
        os.posix_spawn(
            sys.executable,
            [sys.executable, "-I", "-S", __file__],
            {},
            file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)],
            setpgroup=0,  # the watcher must not receive Ctrl-C; the Linux package's Python lacks `setsid`
        )
    return ours.detach()


def watch(parent: socket.socket) -> None:
    """Run the watcher: collect pidfds until the socket closes, then kill the remaining processes."""
    if sys.platform != "linux":  # type checkers skip the rest on other systems
        raise AssertionError("kill_on_exit starts a watcher only on Linux")
    with selectors.DefaultSelector() as ready:
        ready.register(parent, selectors.EVENT_READ)
        running: set[int] = set()
        while True:
            for key, _ in ready.select():
                if key.fileobj is not parent:  # a child exited
                    ready.unregister(key.fd)
                    running.discard(key.fd)
                    os.close(key.fd)
                    continue
                message, pidfds, _flags, _address = socket.recv_fds(parent, len(_PIDFD_LINE), 1)
                if not message:
                    for pidfd in running:
                        with contextlib.suppress(ProcessLookupError):
                            _call_kernel(_PIDFD_SEND_SIGNAL, pidfd, signal.SIGKILL, 0, 0)
                    return
                for pidfd in pidfds:
                    running.add(pidfd)
                    ready.register(pidfd, selectors.EVENT_READ)


if __name__ == "__main__":
    os.closerange(3, 256)
    watch(socket.socket(fileno=0))
