"""The watches of an in-process node."""

from collections.abc import Callable
from typing import Any

from holdfast.cluster.runtime import Runtime
from holdfast.core.core import Core
from holdfast.core.watch import Watches
from holdfast.core.watch.event_source import EventSource
from holdfast.core.watch.publisher import Publisher
from holdfast.engines.kv.watch_events import WatchedSecrets
from holdfast.server.assembly.events import DESCRIBERS
from holdfast.storage.barrier import Barrier


def new_watches(
    consensus: Any, core: Core, *, barrier: Callable[[], Barrier], runtime: Runtime, raft: Any = None, **settings: Any
) -> Watches:
    """Connect watches as a node does. raft: reports the committed writes, if `consensus` is a wrapper."""
    publisher = Publisher(EventSource(DESCRIBERS, barrier, core.transaction, runtime))
    (raft or consensus).on_transitions = publisher.note
    settings.setdefault("access", core.access)
    return Watches(
        consensus, subject=WatchedSecrets(), publisher=publisher, barrier=barrier, runtime=runtime, **settings
    )
