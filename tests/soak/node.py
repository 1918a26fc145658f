"""`holdfastd` with accelerated periodic work and small buffers, so that it reaches its steady state within minutes.

On SIGUSR1, the node writes its resource usage to the file that `SOAK_USAGE_FILE` names. The node measures itself
because other processes may not inspect it, and only it can decrypt the names of its records.
"""

import asyncio
import gc
import json
import os
import pkgutil
import re
import signal
import sys
from collections import Counter, deque
from pathlib import Path
from typing import Any

USAGE_FILE_VARIABLE = "SOAK_USAGE_FILE"

PERIOD_S = 20.0
"""The interval of the work that normally runs every hour."""

OVERRIDES = {
    "holdfast.core.background.housekeeping:SWEEP_S": PERIOD_S,
    "holdfast.auth.approle.engine:ApproleMethod.period_s": PERIOD_S,
    # Bounded buffers and caches would otherwise look like leaks for hours.
    "holdfast.server.config:CACHE_BYTES_MIN": 0,
    "holdfast.storage.barrier:CACHED_PATHS_MAX": 512,
    "holdfast.storage.barrier:LISTED_NAMES_MAX": 512,
    "holdfast.storage.cache:_CANDIDATES_MAX": 256,
    "holdfast.storage.rocksdb:WRITE_BUFFER_BYTES": 512 * 1024,
    "holdfast.storage.rocksdb:BLOCK_CACHE_BYTES": 1024 * 1024,
}

_FOLDER_DEPTH = 4
_IDENTIFIER = re.compile(r".*[0-9].*|.{20,}")


def apply_overrides() -> None:
    for target, value in OVERRIDES.items():
        owner_name, name = re.findall(r"(.*)[.:](\w+)", target)[0]
        owner = pkgutil.resolve_name(owner_name)
        assert hasattr(owner, name), f"{target} no longer exists"
        setattr(owner, name, value)


def track_latest(cls: type) -> deque[Any]:
    """Return a queue that holds the most recently created instance of a class."""
    instances: deque[Any] = deque(maxlen=1)
    initialize = cls.__init__

    def tracking(self: Any, *args: Any, **kwargs: Any) -> None:
        initialize(self, *args, **kwargs)
        instances.append(self)

    cls.__init__ = tracking
    return instances


def folder_of(key: bytes, barrier: Any) -> str:
    """Return the top folders of a record's path, with `*` in place of identifiers."""
    from holdfast.storage.keys import segment_at

    if not key.startswith((b"ds", b"dl")):
        return "requests" if key.startswith((b"r", b"t")) else "cluster"
    key, offset = key[1:], 1
    names = ["shared" if key.startswith(b"s") else "local"]
    while offset < len(key) and len(names) <= _FOLDER_DEPTH:
        segment = segment_at(key, offset)
        name = barrier.open_segment(key[:offset], segment)
        names.append("*" if _IDENTIFIER.fullmatch(name) else name)
        offset += len(segment)
    return "/".join(names)


def usage(state: Any, barrier: Any) -> dict[str, Any]:
    """Measure this process. `folders` and `types` show where records and objects accumulate."""
    gc.collect(1)  # the node does this several times a second; older garbage counts as usage
    status = Path("/proc/self/status").read_text()
    blocks = sys.getallocatedblocks()
    folders = Counter(folder_of(key, barrier) for key, _ in state._store.scan(b""))
    types = Counter(type(one).__qualname__ for one in gc.get_objects())
    return {
        "memory_mib": int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) / 1024,
        "heap_blocks": blocks,
        "descriptors": len(os.listdir("/proc/self/fd")),
        "threads": int(re.findall(r"Threads:\s+(\d+)", status)[0]),
        "records": folders.total() - folders["requests"],
        "request_records": folders["requests"],
        "folders": dict(folders),
        "types": dict(types.most_common(60)),
    }


def main() -> None:
    from holdfast.cluster.raft.state_machine import StateMachine
    from holdfast.server import main as daemon
    from holdfast.storage.barrier import Barrier

    apply_overrides()
    states, barriers = track_latest(StateMachine), track_latest(Barrier)
    file = Path(os.environ[USAGE_FILE_VARIABLE])

    def report() -> None:
        (state,), (barrier,) = states, barriers
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(usage(state, barrier)))
        partial.replace(file)

    signal.signal(signal.SIGUSR1, lambda *_: asyncio.get_running_loop().call_soon_threadsafe(report))
    daemon.main()


if __name__ == "__main__":
    main()
