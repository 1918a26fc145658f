"""What a cluster owes to those who relied on a copy of it (the workload CopiedWrites)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import SHOWN_MAX
from holdfast.chaos.history import FINAL, Entry, Operation, operations


@dataclass(frozen=True)
class CopiedIsKept:
    """What the primary reported as copied is at the other cluster after a failover. Every other acknowledged write is
    there as well, or listed as not sent by the cluster that took it."""

    name: str = "copied-is-kept"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        """See Checker."""
        done = [operation for operation in operations(entries) if operation.outcome == "ok"]
        lists = {operation.invoke.key: set(_value(operation)) for operation in done if _is_final(operation)}
        if len(lists) != 2:
            return Verdict(self.name, None, "the final contents of both clusters were not read")
        there, unsent = (lists[path] for path in sorted(lists, key=lambda path: path.startswith("sys/")))
        written = {operation.invoke.key: operation for operation in done if operation.invoke.f == "write"}
        reported = _reported(done, written)
        broken = {
            "reported as replicated but missing": sorted(reported - there),
            "missing and not listed as unsent": sorted(written.keys() - there - unsent),
        }
        if any(broken.values()):
            said = "; ".join(f"{len(names)} {what}" for what, names in broken.items() if names)
            return Verdict(self.name, False, said, {what: names[:SHOWN_MAX] for what, names in broken.items()})
        missing = len(written.keys() - there)
        return Verdict(
            self.name,
            True if reported else None,
            f"{len(written)} acknowledged writes: {len(reported)} reported as replicated are present,"
            f" {missing} were unsent and are listed",
            {"acknowledged": len(written), "reported": len(reported), "not_sent": missing},
        )


def _reported(done: Sequence[Operation], written: dict[str, Operation]) -> set[str]:
    """Writes that were acknowledged before the primary said how far it had come, where the copy came as far."""
    told = [operation for operation in done if operation.invoke.f == "copied"]
    copied = max((_value(operation)["copied"] for operation in told), default=0)
    since_ns = max((one.invoke.time_ns for one in told if _value(one)["written"] <= copied), default=0)
    return {key for key, one in written.items() if one.done is not None and one.done.time_ns < since_ns}


def _is_final(operation: Operation) -> bool:
    return operation.invoke.f == "list" and operation.invoke.process.startswith(FINAL)


def _value(operation: Operation) -> dict[str, int]:
    assert operation.done is not None
    return operation.done.value  # type: ignore[no-any-return]
