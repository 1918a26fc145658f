"""Checkers that scan the history directly. They are independent, so that a bug in one does not affect all."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.registers import by_key
from holdfast.chaos.checkers.versioned_register import OperationKind, OperationOutcome, Step
from holdfast.chaos.history import FINAL, Entry

SHOWN_MAX = 20


def verdict(name: str, wrong: Sequence[object], fine: str, broken: str, looked_at: int) -> Verdict:
    """Return the verdict of the checker `name`.

    wrong: the violations, of which the verdict lists the first few.
    fine: the summary if there are no violations.
    broken: the summary, after their count, if there are violations.
    looked_at: the number of operations checked. With 0 and no violations, the verdict is undecided.
    """
    if wrong:
        return Verdict(name, False, f"{len(wrong)} {broken}", {"shown": list(wrong[:SHOWN_MAX]), "count": len(wrong)})
    return Verdict(name, True if looked_at else None, fine if looked_at else "the history has no operations to check")


@dataclass(frozen=True)
class NothingLost:
    """Checks that no acknowledged write is lost.

    The final read of the key must return at least the write's version, and every read of that version its value.
    """

    name: str = "nothing-lost"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        finals = {entry.index for entry in entries if entry.type == "invoke" and entry.process.startswith(FINAL)}
        lost: list[object] = []
        looked_at = 0
        unread: list[str] = []
        for key, steps in by_key(entries).items():
            done = [step for step in steps if step.outcome is OperationOutcome.DONE]
            reads = [step for step in done if step.kind is OperationKind.READ]
            written = {step.version: step for step in done if step.kind is not OperationKind.READ}
            final = [step.version for step in reads if step.index in finals]
            if not final:
                unread.append(key)
                continue
            looked_at += len(written)
            lost += [
                {"key": key, "entry": step.index, "version": version, "final": max(final)}
                for version, step in written.items()
                if version > max(final)
            ]
            lost += [
                {"key": key, "entry": written[read.version].index, "read": read.index}
                for read in reads
                if read.version in written and written[read.version].value != read.value
            ]
        if unread and not lost:
            return Verdict(self.name, None, f"{len(unread)} keys have no final read", {"keys": unread[:SHOWN_MAX]})
        return verdict(
            self.name,
            lost,
            f"{looked_at} acknowledged writes are all present",
            "acknowledged writes are lost",
            looked_at,
        )


@dataclass(frozen=True)
class NothingStale:
    """Checks that no operation returns a version older than one acknowledged or observed before it began."""

    name: str = "nothing-stale"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        stale: list[object] = []
        looked_at = 0
        for key, steps in by_key(entries).items():
            done = [step for step in steps if step.outcome is OperationOutcome.DONE]
            looked_at += len(done)
            seen = _newest_by_end(done)
            ends = [end for end, _ in seen]
            for step in done:
                before = bisect_left(ends, step.called)
                newest = seen[before - 1][1] if before else 0
                if step.version < newest:
                    stale.append({"key": key, "entry": step.index, "version": step.version, "known": newest})
        return verdict(self.name, stale, f"{looked_at} responses were current", "responses were stale", looked_at)


def _newest_by_end(done: Iterable[Step]) -> list[tuple[float, int]]:
    """Return each operation's completion time with the newest version that any client knew by then."""
    newest, known = 0, []
    for step in sorted(done, key=lambda step: step.returned):
        newest = max(newest, step.version)
        known.append((step.returned, newest))
    return known


@dataclass(frozen=True)
class NothingSealed:
    """Checks that no node served a request between two consecutive reports of being sealed.

    Each client must send its requests to a single node (`Entry.node`).
    """

    name: str = "nothing-from-sealed-nodes"
    served: tuple[str, ...] = ("read", "write", "cas", "list", "delete")

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        spans = sealed_spans(entries)
        begun = {entry.index: entry for entry in entries if entry.type == "invoke"}
        wrong: list[object] = []
        looked_at = 0
        for entry in entries:
            if entry.type != "ok" or entry.op is None or entry.f not in self.served:
                continue
            looked_at += 1
            began = begun[entry.op]
            if any(start <= began.time_ns and entry.time_ns <= end for start, end in spans.get(entry.node, ())):
                wrong.append({"entry": entry.index, "node": entry.node})
        count = sum(map(len, spans.values()))
        return verdict(
            self.name,
            wrong,
            f"{looked_at} responses, {count} times a node was sealed",
            "responses came from sealed nodes",
            looked_at,
        )


def sealed_spans(entries: Sequence[Entry]) -> dict[str, list[tuple[int, int]]]:
    """Return, per node, the intervals (ns) between consecutive reports of being sealed."""
    spans: dict[str, list[tuple[int, int]]] = {}
    since: dict[str, int] = {}
    for entry in entries:
        if entry.process != "monitor" or entry.f != "state" or not isinstance(entry.value, dict):
            continue
        if entry.value.get("sealed") is True:
            if entry.node in since:
                # The node may have been unsealed between its response and the record of it.
                asked_ns = entry.details.get("asked_ns", entry.time_ns)
                spans.setdefault(entry.node, []).append((since[entry.node], asked_ns))
            since[entry.node] = entry.time_ns
        else:
            since.pop(entry.node, None)
    return spans


@dataclass(frozen=True)
class RevokedStaysRevoked:
    """Checks that no token is accepted after its revocation was acknowledged (f = use, revoke; key = token name)."""

    name: str = "revoked-stays-revoked"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        revoked: dict[str, int] = {}
        for entry in entries:
            if entry.f == "revoke" and entry.type == "ok":
                revoked[entry.key] = min(entry.time_ns, revoked.get(entry.key, entry.time_ns))
        begun = {entry.index: entry for entry in entries if entry.type == "invoke"}
        wrong: list[object] = [
            {"entry": entry.index, "token": entry.key, "node": entry.node}
            for entry in entries
            if entry.type == "ok"
            and entry.f == "use"
            and entry.op is not None
            and entry.key in revoked
            and begun[entry.op].time_ns > revoked[entry.key]
        ]
        return verdict(
            self.name,
            wrong,
            f"{len(revoked)} revoked tokens were not accepted again",
            "times a revoked token was accepted",
            len(revoked),
        )


@dataclass(frozen=True)
class NothingDestroyed:
    """Checks that the objects of the retention workload exist at the end (f = retained)."""

    name: str = "nothing-destroyed"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        outcomes = [entry for entry in entries if entry.f == "retained" and entry.type != "invoke"]
        gone: list[object] = [{"entry": entry.index, "key": entry.key} for entry in outcomes if entry.type != "ok"]
        return verdict(self.name, gone, f"{len(outcomes)} objects were retained", "objects are gone", len(outcomes))
