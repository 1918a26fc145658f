"""What the clusters may contain. Each primary epoch has a history, which is a sequence of states of all secrets."""

import itertools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

Value = str | None
"""The value of a secret, which is unique to one write; None if the secret does not exist."""

State = Mapping[str, frozenset[Value]]
"""The possible values of each secret. There are several after a write with an unknown outcome."""

ABSENT: frozenset[Value] = frozenset({None})


def to_state(values: Mapping[str, Value]) -> State:
    return {path: frozenset({value}) for path, value in values.items()}


def allows(state: State, values: Mapping[str, Value]) -> bool:
    return all(value in state.get(path, ABSENT) for path, value in values.items())


@dataclass
class History:
    """The epoch of one primary.

    states: each with the logical time at which it began.
    fence_s: the value of `stop-writes-after` that all secondaries know; None if that is uncertain.
    fenced_by: the secondary whose promotion must have stopped this primary; empty if there is none.
    fenced_as: that secondary's ID.
    shared_ids: the IDs of replaced performance secondaries. Two clusters may report under each, so neither fences.
    revoked: the clusters that this primary may have revoked.
    filters: the denied paths for each secondary ID; an ID is missing if its filter is uncertain.
    """

    primary: str
    states: list[tuple[int, State]]
    fence_s: int | None = None
    fenced_by: str = ""
    fenced_as: str = ""
    shared_ids: set[str] = field(default_factory=set)
    revoked: set[str] = field(default_factory=set)
    filters: dict[str, tuple[str, ...]] = field(default_factory=dict)

    @property
    def current(self) -> State:
        return self.states[-1][1]

    def states_since(self, time: int) -> Iterator[State]:
        """Yield the states that were current at `time` or later."""
        for (_, state), (ended, _) in itertools.pairwise(self.states):
            if ended > time:
                yield state
        yield self.current


class Model:
    """The histories by epoch ID, and the promises that hold across them.

    paths: every secret that a client tried to write.
    current_at: for each cluster, the latest time at which it is known to have had all of its primary's writes.
    converged_at: the latest time at which that held for all clusters.
    durable: the acknowledged last write of each secret. It must survive all promotions, at least as an unsent change.
    deletions_are_durable: false from a revocation until the clusters converge; see `waive_deletions`.
    withheld: the secondary IDs that a filter excluded each value from when the value was written.
    use_limits: the secrets that one limited-use token tried to write, and its number of uses.
    """

    def __init__(self) -> None:
        self.time = 0
        self.histories: dict[str, History] = {}
        self.paths: dict[str, None] = {}
        self.current_at: dict[str, int] = {}
        self.converged_at = 0
        self.durable: dict[str, Value] = {}
        self.deletions_are_durable = True
        self.withheld: dict[Value, list[str]] = {}
        self.use_limits: list[tuple[list[str], int]] = []

    def begin_history(self, epoch: str, primary: str, state: State) -> History:
        self.time += 1
        self.histories[epoch] = History(primary, [(self.time, state)])
        return self.histories[epoch]

    def record(self, history: History, changes: State) -> None:
        """Record changes that took effect together."""
        self.time += 1
        self.paths.update(dict.fromkeys(changes))
        history.states.append((self.time, {**history.current, **changes}))

    def record_possible(self, history: History, changes: State) -> None:
        """Record changes that may have taken effect."""
        self.record(history, {path: values | history.current.get(path, ABSENT) for path, values in changes.items()})
        self.waive(changes)

    def waive(self, paths: Iterable[str]) -> None:
        """Stop expecting the last acknowledged writes of these secrets to survive."""
        for path in paths:
            self.durable.pop(path, None)

    def waive_deletions(self) -> None:
        """Stop expecting deletions to survive: as documented, a primary does not keep them for a revoked secondary."""
        self.deletions_are_durable = False
        self.waive([path for path, value in self.durable.items() if value is None])

    def possible_states(self, cluster: str, epoch: str) -> list[State]:
        """Return the states that a secondary may have. epoch: that of its data; empty if unknown."""
        if epoch in self.histories:
            return list(self.histories[epoch].states_since(self.current_at.get(cluster, self.converged_at)))
        return [state for history in self.histories.values() for state in history.states_since(self.converged_at)]
