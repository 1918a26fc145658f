"""Tells a node's components when it is sealed or unsealed, or when its state is replaced.

A component registers by having the method of one of the protocols below. No list names it, so none can omit it.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from typing import Protocol, runtime_checkable

import structlog

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.seal.state import SealStatus
from holdfast.cluster.snapshot.copies import reason_for_sealing
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.host import Host

log = structlog.stdlib.get_logger(__name__)


@runtime_checkable
class SealListener(Protocol):
    """A component that holds keys or decrypted data, or whose own components do."""

    def on_sealed(self, reason: str) -> None:
        """Drop them. Must not block."""


@runtime_checkable
class UnsealListener(Protocol):
    """A component that rests while the node is sealed."""

    def on_unsealed(self) -> None:
        """Resume. Must not block."""


@runtime_checkable
class StateListener(Protocol):
    """A component that remembers something about the stored state."""

    def on_state_replaced(self) -> None:
        """Forget it, after a restore or an installed snapshot. Must not block."""


class Reactions:
    """Calls the listeners among the fields of a node's parts, in the order in which they were built.

    announce_change: called after the listeners of a change of the seal.
    """

    def __init__(
        self, parts: Iterable[object], consensus: ConsensusParts, host: Host, announce_change: Callable[[], None]
    ) -> None:
        self._consensus = consensus
        self._host = host
        self._announce_change = announce_change
        components = list(_list_components(parts))
        self.seal_listeners = [each for each in components if isinstance(each, SealListener)]
        self.unseal_listeners = [each for each in components if isinstance(each, UnsealListener)]
        self.state_listeners = [each for each in components if isinstance(each, StateListener)]

    def on_seal_change(self, status: SealStatus) -> None:
        """Drop everything that was decrypted, or resume after an unseal."""
        if status.sealed:
            self._on_sealed(status)
        else:
            for listener in self.unseal_listeners:
                listener.on_unsealed()
        log.info("seal_state", sealed=status.sealed, initialized=status.initialized, reason=status.last_seal_reason)
        self._announce_change()

    def on_replaced(self, keys_replaced: bool) -> None:  # noqa: FBT001 - a listener's form
        """Invalidate cached state after a restore or snapshot install, and seal if the keys were replaced."""
        for listener in self.state_listeners:
            listener.on_state_replaced()
        if keys_replaced:
            self._consensus.seal.seal(reason_for_sealing(self._consensus.raft.state))

    def _on_sealed(self, status: SealStatus) -> None:
        with ExitStack() as steps:  # one that raises must not keep the later ones from dropping their data
            if status.last_seal_reason or status.role is Role.LEADER:  # the node held or just generated keys
                steps.callback(self._host.overwrite_freed_memory)
            for listener in reversed(self.seal_listeners):
                steps.callback(listener.on_sealed, status.last_seal_reason)


def _list_components(parts: Iterable[object]) -> Iterator[object]:
    by_id = {id(component): component for part in parts for component in vars(part).values()}
    return iter(by_id.values())
