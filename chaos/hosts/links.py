"""Combines concurrent network faults into one link state.

Each fault contributes its own state until it is healed. The effective state is the union of all contributions, so
healing one fault never heals another.
"""

import itertools
import threading
from collections.abc import Callable, Iterable, Mapping

from holdfast.chaos.hosts.contract import Link, LinkImpairment, LinkState


class Links:
    """The active network faults. `apply` is the host's `apply` method."""

    def __init__(self, apply: Callable[[LinkState], None]) -> None:
        self._apply = apply
        self._lock = threading.Lock()
        self._held: dict[int, LinkState] = {}
        self._numbers = itertools.count()

    def cut(self, links: Iterable[Link]) -> Callable[[], None]:
        """Drop all traffic on these links. Return an idempotent function that restores them."""
        return self._hold(LinkState(cut=frozenset(links)))

    def shape(self, quality: Mapping[Link, LinkImpairment]) -> Callable[[], None]:
        """Impair links and return a function that restores them. If faults overlap on a link, the latest wins."""
        return self._hold(LinkState(quality=dict(quality)))

    def heal(self) -> None:
        """Restore all links."""
        with self._lock:
            self._held.clear()
            self._apply(LinkState())

    def state(self) -> LinkState:
        """Return the effective link state."""
        with self._lock:
            return self._combined_state()

    def _hold(self, state: LinkState) -> Callable[[], None]:
        with self._lock:
            number = next(self._numbers)
            self._held[number] = state
            self._apply(self._combined_state())

        def release() -> None:
            with self._lock:
                if self._held.pop(number, None) is not None:
                    self._apply(self._combined_state())

        return release

    def _combined_state(self) -> LinkState:
        quality: dict[Link, LinkImpairment] = {}
        for state in self._held.values():
            quality.update(state.quality)
        return LinkState(frozenset().union(*(state.cut for state in self._held.values())), quality)
