"""This process: its standard streams, core dumps and exit."""

import contextlib
import errno
import io
import os
import signal
import sys
from typing import NoReturn


def prepare_streams() -> None:
    """Open missing standard streams, and make redirected output the same bytes on every system."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:  # closed by a scheduler: a socket would reuse the descriptor
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115
    if getattr(sys.stdout, "write_through", False):  # unbuffered; other starts do not pay for the import
        from holdfast.common import standard_output

        standard_output.ensure_buffered()
    if sys.platform == "win32":  # the default code page and CRLF would alter a secret
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=stream.errors, newline=None if stream.isatty() else "\n")


def is_broken_pipe(error: OSError) -> bool:
    """Return whether a write failed because the reader closed its pipe."""
    if sys.platform == "win32" and error.errno == errno.EINVAL:
        return error.filename is None
    return isinstance(error, BrokenPipeError)


def is_out_of_space(error: OSError) -> bool:
    """Return whether a write failed because a disk is full, or a quota or the limit of a file's size is reached."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


def disable_core_dumps() -> None:
    """Keep this process's memory off the disk if it crashes. On Windows, the machine's policy decides."""
    if sys.platform != "win32":
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))


def exit_now(code: int) -> NoReturn:
    """Exit without cleanup. A negative code is the negated number of a signal.

    On Unix that signal terminates the process, so that a shell ends a loop on Ctrl-C and restores its terminal.
    """
    if code >= 0:
        os._exit(code if code < 2**31 else code - 2**32)  # Windows reports unsigned codes, but takes signed ones
    if sys.platform != "win32":
        disable_core_dumps()
        with contextlib.suppress(OSError):  # SIGKILL's handler cannot be set
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)  # has no effect in a container's PID 1
    os._exit(128 - code)
