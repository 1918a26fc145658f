"""The default checkers, used by nearly every scenario."""

from holdfast.chaos.checkers.contract import Checker
from holdfast.chaos.checkers.final_state import NothingReadable, NoUnexpectedEnd, Recovers, ReplicasAgree
from holdfast.chaos.checkers.linearizable import Linearizable
from holdfast.chaos.checkers.simple import NothingLost, NothingSealed, NothingStale

RECOVERY_S = 20.0


def safe(*more: Checker, within_s: float = RECOVERY_S, may_end: frozenset[str] | None = frozenset()) -> list[Checker]:
    """Return the checkers for the invariants that hold under any fault, followed by `more`.

    The history is linearizable, no acknowledged write is lost, no response is stale or comes from a sealed node, no
    secret is stored in plaintext, the replicas converge, and the cluster recovers.

    may_end: nodes that are expected to exit on their own; None allows any.
    """
    checks: list[Checker] = [
        Linearizable(),
        NothingLost(),
        NothingStale(),
        NothingSealed(),
        NothingReadable(),
        ReplicasAgree(),
        Recovers(within_s=within_s),
    ]
    if may_end is not None:
        checks.append(NoUnexpectedEnd(allowed=may_end))
    return [*checks, *more]
