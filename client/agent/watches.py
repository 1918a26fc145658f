"""Watches the KV version 2 secrets that are in use."""

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from holdfast.client.cache.watch_plan import WATCHED_MAX
from holdfast.client.results import KvEventKind
from holdfast.proto.errors import HoldfastError, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from holdfast.client.sync import Client
    from holdfast.client.watch import KvWatch

log = logging.getLogger("holdfast.agent")

RETRY_S = 5.0


class Watches:
    """Watches the secrets in use, with as few streams per mount as the API allows.

    `changed` is called with the mount and name of a changed secret, and `on_outage` when a stream cannot reconnect.
    """

    def __init__(
        self, client: Client, changed: Callable[[tuple[str, str]], None], on_outage: Callable[[], None] = lambda: None
    ) -> None:
        self._client = client
        self._on_outage = on_outage
        self._changed = changed
        self._watched: dict[tuple[str, tuple[str, ...]], _Stop] = {}

    def watch(self, places: set[tuple[str, str]]) -> None:
        """Watch exactly the given secrets for changes, and stop watching all others."""
        names: dict[str, list[str]] = {}
        for mount, name in sorted(places):
            names.setdefault(mount, []).append(name)
        wanted = {
            (mount, tuple(of_mount[first : first + WATCHED_MAX]))
            for mount, of_mount in names.items()
            for first in range(0, len(of_mount), WATCHED_MAX)
        }
        rejected = {which for which, stop in self._watched.items() if stop.over}
        for which, stop in list(self._watched.items()):
            if stop.over or which not in wanted:
                self._watched.pop(which).stop()
        for which in wanted - self._watched.keys():
            stop = self._watched[which] = _Stop(was_rejected=which in rejected)
            threading.Thread(target=self._follow, args=(*which, stop), daemon=True).start()

    def is_interrupted(self, place: tuple[str, str]) -> bool:
        """Return whether an outage hides the changes of a secret."""
        return any(
            stop.is_interrupted and mount == place[0] and place[1] in names
            for (mount, names), stop in self._watched.items()
        )

    def _follow(self, mount: str, names: tuple[str, ...], stop: _Stop) -> None:
        while not stop.stopped.is_set():
            try:
                with self._client.kv.watch(names, mount=mount) as watch:
                    stop.begin(watch)
                    for event in watch.events():
                        stop.was_rejected = False
                        stop.is_interrupted = False
                        if event.kind in (KvEventKind.STANDING, KvEventKind.RESYNCHRONIZE):
                            for name in names:  # it may have changed since it was read
                                self._changed((mount, name))
                        elif event.kind is not KvEventKind.HEARTBEAT:
                            self._changed((mount, event.path))
            except Unavailable:
                stop.is_interrupted = True
                self._on_outage()
                stop.stopped.wait(RETRY_S)
            except (HoldfastError, RuntimeError) as error:  # RuntimeError: the client is closed
                stop.over = True
                if stop.stopped.is_set():
                    return
                log.info("cannot currently watch secrets under %s: %s", mount, error)
                if not stop.was_rejected or isinstance(error, Unauthenticated):
                    for name in names:  # reading again shows which access has ended
                        self._changed((mount, name))
                return


class _Stop:
    """Stops a watch from another thread. `over` is set if the watch ended with an error."""

    def __init__(self, *, was_rejected: bool) -> None:
        self.was_rejected = was_rejected
        """The previous stream for these secrets ended with an error, and this one has had no event yet."""
        self.stopped = threading.Event()
        self.over = False
        self.is_interrupted = False
        self._watch: KvWatch | None = None

    def begin(self, watch: KvWatch) -> None:
        """Register the current watch, and close it if a stop was already requested."""
        self._watch = watch
        if self.stopped.is_set():
            watch.close()

    def stop(self) -> None:
        """Stop the watch."""
        self.stopped.set()
        if self._watch is not None:
            self._watch.close()
