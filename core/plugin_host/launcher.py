"""A script that restricts its own process and then replaces itself with a binary plugin.

The node has threads, so it cannot safely run this code between fork and exec. The request arrives as JSON on stdin.
"""

import ctypes
import json
import os
import resource
import signal
import sys

_PR_SET_PDEATHSIG = 1
_PR_SET_NO_NEW_PRIVS = 38
_CAPABILITY_VERSION_3 = 0x20080522


def _enable(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), "prctl failed")


def _drop_capabilities() -> None:
    """Clear all capability sets. A change between two unprivileged users would keep the node's ambient set."""
    header, empty = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0), (ctypes.c_uint32 * 6)()
    if ctypes.CDLL(None, use_errno=True).capset(header, empty):
        raise OSError(ctypes.get_errno(), "capset failed")


def _main() -> None:
    request = json.load(sys.stdin)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.umask(0o077)
    if request["user"] is not None:
        uid, gid = request["user"]
        os.setgroups([])
        os.setresgid(gid, gid, gid)
        os.setresuid(uid, uid, uid)
    _drop_capabilities()
    _enable(_PR_SET_NO_NEW_PRIVS, 1)
    # A change of user clears this setting, so it comes last.
    _enable(_PR_SET_PDEATHSIG, signal.SIGKILL)
    for ignored in (signal.SIGPIPE, signal.SIGXFSZ):  # by Python
        signal.signal(ignored, signal.SIG_DFL)
    if os.getppid() == request["parent"]:
        os.execve(request["descriptor"], request["argv"], request["env"])  # noqa: S606


if __name__ == "__main__":
    _main()
