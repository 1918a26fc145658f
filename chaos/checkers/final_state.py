"""Checks the state after a run: replicas, files, exit codes and audit logs."""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.recovery import time_to_serve_s, time_to_write_s
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import Entry, operations
from holdfast.chaos.world import AUDIT_FILES, CAPTURES, MARKERS

_READ_BYTES = 4 * 1024 * 1024


@dataclass(frozen=True)
class ReplicasAgree:
    """Checks that all nodes end with the same state digest at the same index."""

    name: str = "replicas-agree"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        states = {
            node_id: (node.replica.get("applied_index"), node.replica.get("state_digest"))
            for node_id, node in evidence.nodes.items()
        }
        silent = sorted(node_id for node_id, (index, digest) in states.items() if index is None or digest is None)
        if silent:
            return Verdict(self.name, None, f"no state from {', '.join(silent)}", {"silent": silent})
        if len(set(states.values())) == 1:
            index = next(iter(states.values()))[0]
            return Verdict(self.name, True, f"{len(states)} replicas are the same at index {index}")
        return Verdict(self.name, False, "replicas differ", {"states": {name: list(s) for name, s in states.items()}})


@dataclass(frozen=True)
class NoUnexpectedEnd:
    """Checks that no node exited unexpectedly. allowed: nodes that are expected to exit on their own."""

    allowed: frozenset[str] = frozenset()
    name: str = "no-unexpected-end"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        ends = {name: list(node.exit_codes) for name, node in evidence.nodes.items() if node.exit_codes}
        wrong: list[object] = [
            {"node": name, "exit_codes": codes} for name, codes in ends.items() if name not in self.allowed
        ]
        return verdict(
            self.name,
            wrong,
            f"{len(evidence.nodes)} nodes kept running or were stopped by the harness",
            "nodes exited unexpectedly",
            len(evidence.nodes),
        )


@dataclass(frozen=True)
class NothingReadable:
    """Checks that no secret marker appears in plaintext in a node's files or logs, or in captured traffic.

    Uses the facts `plaintext_markers` and `captures`.
    """

    name: str = "nothing-readable"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        markers = [str(marker).encode() for marker in evidence.facts.get(MARKERS, ())]
        if not markers:
            return Verdict(self.name, None, "no workload registered secret markers to search for")
        captures = [Path(path) for path in evidence.facts.get(CAPTURES, ())]
        if any(path.stat().st_size == 0 for path in captures):
            return Verdict(self.name, None, "nothing was captured from the wire")
        leaks: list[object] = []
        read = 0
        for path in [*_files(evidence), *captures]:
            read += 1
            leaks += [str(path) for marker in markers if _file_contains(path, marker)]
        wire_mib = sum(path.stat().st_size for path in captures) / 2**20
        where = f"disks, logs, and {wire_mib:.1f} MiB from the wire" if captures else "disks and logs"
        return verdict(
            self.name,
            leaks,
            f"{len(markers)} markers are in none of {read} files ({where})",
            "files contain secret data in plaintext",
            read,
        )


def _files(evidence: Evidence) -> Iterator[Path]:
    for node in evidence.nodes.values():
        inside = node.data_dir.is_relative_to(node.directory)
        for root in (node.directory,) if inside else (node.directory, node.data_dir):
            yield from (path for path in root.rglob("*") if path.is_file() and not path.is_symlink())


def _file_contains(path: Path, marker: bytes) -> bool:
    tail = b""
    with path.open("rb") as file:
        while part := file.read(_READ_BYTES):
            if marker in tail + part:
                return True
            tail = part[-len(marker) :]
    return False


@dataclass(frozen=True)
class EverythingAudited:
    """Checks that every successful `audited` operation has a response entry in some audit log.

    Entries are matched by path (the operation's key), which is unique per operation.
    """

    name: str = "everything-audited"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:
        files = [Path(path) for path in evidence.facts.get(AUDIT_FILES, ())]
        recorded = Counter(path for file in files for path in _responses(file))
        served = [op for op in operations(entries) if op.invoke.f == "audited" and op.outcome == "ok"]
        missing: list[object] = [
            {"entry": op.invoke.index, "path": op.invoke.key} for op in served if not recorded[op.invoke.key]
        ]
        return verdict(
            self.name,
            missing,
            f"{len(served)} responses have audit entries in {len(files)} logs",
            "responses have no entry in any audit log",
            len(served),
        )


def _responses(file: Path) -> Iterator[str]:
    for path in sorted(file.parent.glob(file.name + "*")):
        with path.open("rb") as lines:
            for line in lines:
                try:
                    entry = json.loads(line)
                except ValueError:
                    continue  # the truncated last line of a killed node
                if entry.get("type") == "response" and not entry.get("error"):
                    yield str(entry["request"]["path"])


@dataclass(frozen=True)
class Recovers:
    """Checks that a write succeeds within `within_s` real seconds of the last fault's end, and of the timeline's."""

    within_s: float
    name: str = "recovers"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        took_s = serving_after_healing_s(entries)
        if took_s is None:
            return Verdict(self.name, False, "no request succeeded after all faults were healed")
        took_s = max(took_s, time_to_serve_s(entries) or 0.0)
        summary = f"first write succeeded {took_s:.2f} s after healing; the limit is {self.within_s:g} s"
        return Verdict(self.name, took_s <= self.within_s, summary)


def serving_after_healing_s(entries: Sequence[Entry]) -> float | None:
    """Return the seconds from the start of the healing phase until a write invoked after that succeeded."""
    healing = next((e for e in entries if e.process == "runner" and e.f == "phase" and e.value == "healing"), None)
    return None if healing is None else time_to_write_s(entries, healing)
