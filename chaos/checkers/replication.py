"""Checks the replication guarantees across a failover, for the ReplicatedWrites workload."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import SHOWN_MAX
from holdfast.chaos.history import FINAL, NEMESIS, Entry, Operation, operations


@dataclass(frozen=True)
class CopiedIsKept:
    """Checks that every write that the primary reported as replicated is on the secondary after a failover.

    Every other acknowledged write must be there too, or be listed as unsent by the cluster that accepted it.

    disks_lost: the name of a fault that destroys the primary's disks. Of the writes before it, only those that were
        reported as replicated had another copy. Later reports count the entries of another history, and are ignored.
    """

    name: str = "copied-is-kept"
    disks_lost: str = ""

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        done = [operation for operation in operations(entries) if operation.outcome == "ok"]
        lists = {operation.invoke.key: set(_value(operation)) for operation in done if _is_final(operation)}
        if len(lists) != 2:
            return Verdict(self.name, None, "the final contents of both clusters were not read")
        replicated, unsent = (lists[path] for path in sorted(lists, key=lambda path: path.startswith("sys/")))
        written = {operation.invoke.key: operation for operation in done if operation.invoke.f == "write"}
        losses = [e.index for e in entries if (e.process, e.f, e.value) == (NEMESIS, "inject", self.disks_lost)]
        before_loss = [operation for operation in done if operation.invoke.index < losses[0]] if losses else []
        reported = _reported(before_loss if losses else done, written)
        destroyed = {operation.invoke.key for operation in before_loss} - reported - replicated
        written = {key: operation for key, operation in written.items() if key not in destroyed}
        broken = {
            "reported as replicated but missing": sorted(reported - replicated),
            "missing and not listed as unsent": sorted(written.keys() - replicated - unsent),
        }
        if any(broken.values()):
            summary = "; ".join(f"{len(names)} {what}" for what, names in broken.items() if names)
            return Verdict(self.name, False, summary, {what: names[:SHOWN_MAX] for what, names in broken.items()})
        missing = len(written.keys() - replicated)
        return Verdict(
            self.name,
            True if reported else None,
            f"{len(written)} acknowledged writes: {len(reported)} reported as replicated are present,"
            f" {missing} were unsent and are listed",
            {"acknowledged": len(written), "reported": len(reported), "not_sent": missing},
        )


@dataclass(frozen=True)
class DecryptsAfterRotations:
    """Checks that both clusters can decrypt their data after each of them has rotated the data key.

    Every secret of the promoted cluster must have its value, and the old primary must pass the readiness check.
    """

    name: str = "decrypts-after-rotations"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        recorded = list(operations(entries))
        final = {op.invoke.f: op for op in recorded if op.invoke.process.startswith(FINAL)}
        if not final.keys() >= {"ready", "verify"}:
            return Verdict(self.name, None, "the final state of the clusters was not read")
        if final["ready"].outcome != "ok":
            return Verdict(self.name, False, "the old primary did not become a secondary that can be promoted")
        if final["verify"].outcome != "ok":
            return Verdict(self.name, False, "the secrets of the promoted cluster cannot be read")
        if wrong := list(_value(final["verify"])):
            return Verdict(self.name, False, f"{len(wrong)} secrets have a wrong value", {"wrong": wrong[:SHOWN_MAX]})
        rotations = Counter(op.invoke.node for op in recorded if op.invoke.f == "rotate" and op.outcome == "ok")
        if len(rotations) < 2:
            return Verdict(self.name, None, "the data key was not rotated in both clusters")
        summary = f"both clusters decrypt their data after {rotations.total()} key rotations"
        return Verdict(self.name, True, summary, {"rotations": dict(rotations)})


def _reported(done: Sequence[Operation], written: dict[str, Operation]) -> set[str]:
    """Return the acknowledged writes that the primary's replication status showed to have reached the secondary."""
    reports = [operation for operation in done if operation.invoke.f == "copied"]
    copied = max((_value(operation)["copied"] for operation in reports), default=0)
    since_ns = max((op.invoke.time_ns for op in reports if _value(op)["written"] <= copied), default=0)
    return {key for key, op in written.items() if op.done is not None and op.done.time_ns < since_ns}


def _is_final(operation: Operation) -> bool:
    return operation.invoke.f == "list" and operation.invoke.process.startswith(FINAL)


def _value(operation: Operation) -> dict[str, int]:
    assert operation.done is not None
    return operation.done.value  # type: ignore[no-any-return]
