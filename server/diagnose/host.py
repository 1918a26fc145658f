"""Checks the host's resource limits, swap and core dumps."""

import resource
import sys
from collections.abc import Iterator

from holdfast.gateways.http.connection_limit import connections_max
from holdfast.server.diagnose.finding import Context, Finding, failed, passed, warned
from holdfast.server.process.memory import lock_problem, swap_is_on
from holdfast.server.process.setup import FILES_MAX

CONNECTIONS_WARN = 20_000
"""A node should be able to hold this many client connections, as when the other nodes of its cluster restart."""


def check_host(context: Context) -> Iterator[Finding]:
    """Check the limits of the current process. Run the command as the node's user, with the node's limits."""
    yield judge_files(resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    yield judge_memory(context.config.memory_lock, lock_problem(), swap=swap_is_on())
    yield judge_swap(swap=swap_is_on(), locked=context.config.memory_lock != "off" and not lock_problem())
    yield judge_core_dumps(sys.platform)


def judge_files(hard: int) -> Finding:
    """Evaluate the hard limit on open files. The node raises its soft limit to this value."""
    connections = connections_max(hard)
    files = "unlimited" if hard == resource.RLIM_INFINITY else f"at most {hard}"
    detail = f"{files}, enough for {connections} client connections"
    if connections < CONNECTIONS_WARN:
        remedy = f"for {CONNECTIONS_WARN} connections, allow {FILES_MAX} (LimitNOFILE= in systemd)"
        return warned("host.open_files", detail, remedy)
    return passed("host.open_files", detail)


def judge_memory(mode: str, problem: str, *, swap: bool) -> Finding:
    """Check that the `memory_lock` setting can be satisfied."""
    check = "host.memory_lock"
    if mode == "off":
        detail = "switched off"
        return warned(check, detail, "memory_lock: auto") if swap else passed(check, detail)
    if not problem:
        return passed(check, "memory can be locked")
    if mode == "on":
        return failed(check, problem, "allow memory locking, or set memory_lock: auto")
    return (
        warned(check, problem, "allow memory locking, or disable swap")
        if swap
        else passed(check, f"{problem}; no swap is on")
    )


def judge_swap(*, swap: bool, locked: bool) -> Finding:
    """Warn if swap is enabled and the node's memory is not locked."""
    if not swap:
        return passed("host.swap", "off")
    if locked:
        return passed("host.swap", "on; the node's memory is locked")
    return warned("host.swap", "on: keys may be written to disk", "swapoff -a, encrypt it, or let the node lock memory")


def judge_core_dumps(platform: str) -> Finding:
    """Report on core dumps. The node sets RLIMIT_CORE to zero and, on Linux, marks itself non-dumpable."""
    if platform != "linux":
        return warned("host.core_dumps", "off by limit only", "disable this system's crash reporter too")
    return passed("host.core_dumps", "the node disables core dumps for its own process")
