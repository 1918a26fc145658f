"""Reports the cluster's import state in health checks, `holdfast status`, `diagnose` and metrics.

These reports come from this node's applied state. Requests are admitted by the state that their transaction reads.
"""

from collections.abc import Callable, Iterator

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.core.imports.state import STATE_PATH, Phase, decode_state
from holdfast.proto.errors import HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record

DEACTIVATED = "deactivated"
"""The state after `holdfast migrate deactivate`. It is reported instead of the phase, unless an import is running."""

_ADVICE = {
    DEACTIVATED: (
        "This cluster was stopped with `holdfast migrate deactivate`: it rejects requests that contact an external"
        " system, and rotates and revokes nothing there. To undo this, stop Vault, then run"
        " `holdfast migrate activate`."
    ),
    Phase.IMPORTING: (
        "The import of a Vault snapshot is incomplete, so this cluster serves no requests. If the import was"
        " interrupted, run `holdfast migrate vault-snapshot` again with the same file."
    ),
    Phase.INACTIVE: (
        "This cluster was imported from a Vault snapshot and is not activated: it does not issue, rotate or revoke"
        " credentials in external systems. Stop Vault, then run `holdfast migrate activate`."
    ),
}


class ImportStatus(Collector):
    """Reads the import state without waiting.

    read: returns a record of this node's applied state.
    barrier: returns the unsealed barrier; raises Uninitialized or Sealed.
    """

    def __init__(self, read: Callable[[bytes], Record | None], barrier: Callable[[], Barrier]) -> None:
        self._read = read
        self._barrier = barrier

    def get_state(self) -> str:
        """Return the phase or DEACTIVATED, or "" if this node cannot read it, for example because it is sealed."""
        try:
            barrier = self._barrier()
            key = barrier.physical(STATE_PATH)
            record = self._read(key)
            state = decode_state(None if record is None else barrier.decrypt(key, record.value))
        except HoldfastError:
            return ""
        return DEACTIVATED if state.deactivated and state.phase is not Phase.IMPORTING else state.phase.value

    def collect(self) -> Iterator[Metric]:
        """Yield the gauge of the import state. It has no samples while the node is sealed."""
        gauge = GaugeMetricFamily(
            "holdfast_import_state",
            "1 for the cluster's state in a migration: none, importing, inactive, active or deactivated.",
            labels=["state"],
        )
        if current := self.get_state():
            for state in (*map(str, Phase), DEACTIVATED):
                gauge.add_metric([state], float(state == current))
        yield gauge


def advise(state: str) -> str:
    """Return what the operator must do next in a state; "" if nothing."""
    return _ADVICE.get(state, "")
