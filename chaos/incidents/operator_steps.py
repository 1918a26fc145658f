"""Operator steps for incident scenarios, and measures of them. Steps never record unseal key shares."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from holdfast.chaos.checkers.measures import Figure
from holdfast.chaos.history import NEMESIS, Entry
from holdfast.chaos.incident_timeline import Finder, served_from
from holdfast.chaos.nemesis.contract import Fault, FaultError
from holdfast.chaos.scenario import do
from holdfast.chaos.world import World
from holdfast.client import errors

PERSON = "person"


def operator_step(
    who: str, does: str, action: Callable[[World], Mapping[str, Any]], *, needs: Sequence[str] = ()
) -> Fault:
    """Return a scenario step in which an operator runs `action`. The history records the operator and the result.

    who, does: the operator and a description of the action, which together name the step.
    needs: the host capabilities that the action requires.
    """
    return do(f"{who} {does}", lambda world: {PERSON: who, **action(world)}, needs=needs)


def mistyped(share: str) -> str:
    """Return the share with one character changed."""
    index = len(share) // 2
    return share[:index] + ("A" if share[index] != "A" else "B") + share[index + 1 :]


def submits_share(holder: int, *nodes: str, wrong: bool = False, cluster: bool = False) -> Fault:
    """Return a step in which share holder number `holder` (starting at 1) submits a share to each node.

    wrong: mistype the share and expect it to be rejected.
    cluster: submit the share for the whole cluster (`operator unseal -cluster`).
    """

    def submit(world: World) -> Mapping[str, Any]:
        share = world.cluster.shares[holder - 1]
        if wrong:
            share = mistyped(share)
        results: list[str] = []
        for node_id in nodes:
            with world.cluster.client(node_id, timeout_s=20.0) as client:
                results.append(f"{node_id}: {_submit_share(client.sys, share, wrong=wrong, cluster=cluster)}")
        return {"inputs": len(nodes), "said": "; ".join(results)}

    to = nodes[0] if len(nodes) == 1 else f"{nodes[0]} to {nodes[-1]}"
    does = f"{'mistypes a share' if wrong else 'submits a share'} to {to}{' for all nodes' if cluster else ''}"
    return operator_step(f"share holder {holder}", does, submit)


def _submit_share(sys: Any, share: str, *, wrong: bool, cluster: bool) -> str:
    try:
        status = sys.unseal_cluster(share).status if cluster else sys.unseal(share)
    except errors.HoldfastError as error:
        if not wrong:
            raise FaultError(f"a valid share was rejected: {type(error).__name__}: {error}") from error
        return "rejected as mistyped" if isinstance(error, errors.ShareRejected) else type(error).__name__
    if wrong:
        raise FaultError("a mistyped share was accepted")
    return "unsealed" if not status.sealed else f"{status.progress} of {status.threshold}"


def resets_unseal(who: str, *nodes: str) -> Fault:
    """Return a step that discards the shares submitted so far (`operator unseal -reset`)."""

    def reset(world: World) -> Mapping[str, Any]:
        for node_id in nodes:
            with world.cluster.client(node_id) as client:
                client.sys.unseal(reset=True)
        return {"inputs": 0, "said": "0 shares submitted"}

    return operator_step(who, f"resets the unseal attempt on {nodes[0]}", reset)


def checks_seal_status(who: str) -> Fault:
    """Return a step that checks the seal status of every node (`holdfast status`)."""

    def list_sealed(world: World) -> Mapping[str, Any]:
        sealed = []
        for node_id in world.cluster.nodes:
            with world.cluster.client(node_id) as client:
                if client.sys.seal_status().sealed:
                    sealed.append(node_id)
        return {"said": f"sealed: {', '.join(sealed) or 'no node'}"}

    return operator_step(who, "checks which nodes are sealed", list_sealed)


def steps(entries: Sequence[Entry]) -> list[Entry]:
    """Return the history entries of operator steps."""
    return [e for e in entries if e.process == NEMESIS and e.f == "inject" and PERSON in e.details]


RUNBOOK_STEPS = Figure("runbook_steps", lambda entries: len(steps(entries)))
PEOPLE = Figure(
    "people", lambda entries: ", ".join(dict.fromkeys(str(e.details[PERSON]) for e in steps(entries))) or "none"
)
SHARE_INPUTS = Figure("share_inputs", lambda entries: sum(int(e.details.get("inputs", 0)) for e in steps(entries)))


def between_s(name: str, begin: Finder, end: Finder) -> Figure:
    """Return a measure of the real seconds between two events."""

    def of(entries: Sequence[Entry]) -> float | None:
        first, last = begin(entries), end(entries)
        if first is None or last is None or first.time_ns is None or last.time_ns is None:
            return None
        return round((last.time_ns - first.time_ns) / 1e9, 2)

    return Figure(name, of)


def failed_requests(begin: Finder, f: frozenset[str]) -> Figure:
    """Return a report figure that counts the failed operations from an event until the next successful operation.

    begin: finds that event in the run's history.
    f: the kinds of operations that count, such as "write".
    """

    def of(entries: Sequence[Entry]) -> int | None:
        began = begin(entries)
        if began is None or began.time_ns is None:
            return None
        served = served_from(began.time_ns, entries, f)
        end = served.time_ns if served is not None else entries[-1].time_ns
        return sum(
            1
            for e in entries
            if e.op is not None
            and e.type != "ok"
            and e.error not in ("Conflict", "NotFound")
            and began.time_ns <= e.time_ns <= end
        )

    return Figure("requests_failed", of)
