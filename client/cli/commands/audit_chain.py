"""Verifies the hash chains of audit logs. The MACs, which prove who wrote the lines, are left to the cluster.

A file written by a node is one unnamed chain: its lines have no chain ID. Lines sent over the network carry a chain ID.
They may have a syslog prefix, be interleaved with other nodes' lines, be duplicated, and arrive out of order.
Each worker process writes a named chain, whose start and end are events in the node's chain.
"""

import contextlib
import hashlib
import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import is_file

LINE_BYTES_MAX = 32 * 1024 * 1024

_FINGERPRINT_BYTES = 16
"""How much of a line's hash is kept, to tell a duplicate from a different line with the same sequence number."""

_PAGE_LINES = 256
"""The number of fingerprints that are allocated together."""

_ABSENT = bytes(_FINGERPRINT_BYTES)
_FIRST = "0" * 64
_MAC = b',"mac":"'
_NAMED = b'"chain":{"id":'
_WORKER_STARTED = "worker_chain_started"
_WORKER_EVENTS = (_WORKER_STARTED, "worker_chain_ended")


class Line(NamedTuple):
    """One audit log line.

    digest: the hash of the part that the MAC covers.
    hash_: the hash of the whole line.
    where: the file name and line number.
    """

    seq: int
    prev: str
    hash_: str
    digest: str
    mac: str
    where: str

    @property
    def claim(self) -> tuple[str, str, str]:
        """The digest, MAC and location that the cluster must verify."""
        return self.digest, self.mac, self.where


@dataclass
class ChainRange:
    """The first and last sequence numbers of one audit hash chain that has an ID. Both are 0 until `finish`."""

    first: int = 0
    last: int = 0
    lines: int = 0


class Chains:
    """The verification state of all lines read so far.

    problems: messages, each with its file and line.
    signed_checkpoints: (digest, mac, where) of the last line of each unbroken run, for the cluster to verify.
    lines: the number of audit lines.
    skipped: the number of other lines, which `mixed` allows.
    first_seq, seq: the first and last sequence numbers of the unnamed chain.
    worker_chains: the recorded length of each worker's chain, by ID; None if the worker is running or was killed.
    earlier_chains: the IDs of the workers' chains that ended before the given files begin.
    """

    def __init__(self, *, mixed: bool = False) -> None:
        self.lines = 0
        self.skipped = 0
        self.first_seq = 0
        self.seq = 0
        self.problems: list[str] = []
        self.signed_checkpoints: list[tuple[str, str, str]] = []
        self.worker_chains: dict[str, int | None] = {}
        self.earlier_chains: list[str] = []
        self._in_own_files: set[str] = set()
        self._started: set[str] = set()
        self._mixed = mixed
        self._prev = ""
        self._last: Line | None = None
        self._named: dict[str, _NamedChain] = {}

    @property
    def named(self) -> dict[str, ChainRange]:
        """The hash chains of network audit devices and worker processes, whose lines carry a chain ID, by that ID."""
        return {name: run.seen for name, run in sorted(self._named.items())}

    @property
    def complete_from_start(self) -> bool:
        """Whether the first line of every chain was read."""
        if self.earlier_chains:
            return False
        unnamed = [self.first_seq] if self.first_seq or not self._named else []
        return all(first == 1 for first in [*unnamed, *(run.seen.first for run in self._named.values())])

    def read(self, file: Path) -> None:
        """Verify the lines of the next file."""
        for number, line in enumerate(_lines(file), 1):
            self._line(line, f"{file}:{number}")
        if self._last is not None:
            self.signed_checkpoints.append(self._last.claim)

    def finish(self) -> None:
        """Report the missing lines and chains after the last file."""
        for run in self._named.values():
            run.finish(self.problems, self.signed_checkpoints)
        for name, length in self.worker_chains.items():
            if name not in self._named and self._precedes_files(name):
                self.earlier_chains.append(name)
            elif name not in self._named:
                self.problems.append(
                    f"{name}: the node recorded this worker's chain, but none of its lines is in these files: include"
                    " the workers' files, such as audit.worker-1.log for audit.log"
                )
            elif length is not None and (last := self._named[name].seen.last) != length:
                self.problems.append(
                    f"{name}: the node recorded {length} lines, but this worker's chain ends at {last}"
                )
        for name, run in self._named.items():
            if run.seen.first > 1 and name in self._in_own_files and not self._is_oldest(name):
                self.problems.append(
                    f"{name}: lines 1 to {run.seen.first - 1} are missing, although these files have older lines of"
                    " this worker"
                )

    def _is_oldest(self, name: str) -> bool:
        """Return whether the files have lines of a chain's worker, and none from before that chain."""
        writer, opened = _split_chain_id(name)
        retained = [time for other, time in map(_split_chain_id, self._named) if other == writer]
        return bool(retained) and opened <= min(retained)

    def _precedes_files(self, name: str) -> bool:
        """Return whether rotation explains why a worker's chain is absent.

        A worker's files are rotated separately, so the node's files can reach further back. A receiver stores the chain
        together with the event of its start.
        """
        if name not in self._in_own_files:
            return name not in self._started
        return self._is_oldest(name)

    def _note_worker_event(self, entry: dict[str, Any]) -> None:
        """Remember the start or the end of a worker's chain."""
        data = entry.get("data")
        if isinstance(data, dict) and self.worker_chains.get(name := str(data.get("chain"))) is None:
            self.worker_chains[name] = data.get("lines")
            if entry["event"] == _WORKER_STARTED:
                self._started.add(name)
            if "id" not in entry["chain"]:
                self._in_own_files.add(name)

    def _line(self, text: bytes, where: str) -> None:
        ends = text.endswith(b"\n")
        text = text.rstrip(b"\n")
        if _NAMED in text:
            text = text[max(0, text.find(b'{"')) :]
        try:
            entry = json.loads(text)
            chain = entry["chain"]
            seq, prev, mac = int(chain["seq"]), str(chain["prev"]), str(chain["mac"])
            name = str(chain.get("id", ""))
        except ValueError, KeyError, TypeError, AttributeError, OverflowError:
            self._handle_foreign_line(where)
            return
        self.lines += 1
        if entry.get("event") in _WORKER_EVENTS:
            self._note_worker_event(entry)
        if not ends:
            self.problems.append(f"{where}: the line has no newline: it was truncated or is still being written")
        if not text.endswith(_MAC + mac.encode(errors="replace") + b'"}}'):
            self.problems.append(f"{where}: unauthenticated data follows the MAC")
        digest = hashlib.sha256(text[: text.rfind(_MAC) + 1]).hexdigest()
        line = Line(seq, prev, hashlib.sha256(text).hexdigest(), digest, mac, where)
        if name:
            self._named.setdefault(name, _NamedChain()).take(line, self.problems, self.signed_checkpoints)
        else:
            self._follow(line)

    def _handle_foreign_line(self, where: str) -> None:
        if self._mixed:
            self.skipped += 1
            return
        self.lines += 1
        self.problems.append(f"{where}: not an audit log line")
        self._prev, self._last = "", None

    def _follow(self, line: Line) -> None:
        """Verify the next line of the hash chain that has no ID, which is the one that a file audit device writes."""
        if self.first_seq and (line.prev != self._prev or line.seq != self.seq + 1):
            self.problems.append(_describe_gap(line.where, line.seq, self.seq))
            if self._last is not None:
                self.signed_checkpoints.append(self._last.claim)
        if not self.first_seq:
            self.first_seq = line.seq
            if (line.seq == 1) != (line.prev == _FIRST):
                self.problems.append(f"{line.where}: the first line of the chain has an invalid previous hash")
        self.seq, self._prev, self._last = line.seq, line.hash_, line


class _NamedChain:
    """Links the audit lines with one hash chain ID, in any order.

    A receiver that has stalled reads several connections at once, so a line or its duplicate can be arbitrarily late.
    Only the first and last line of each unbroken run are kept, and a fingerprint of every line.
    """

    def __init__(self) -> None:
        self.seen = ChainRange()
        self._run_starts: dict[int, Line] = {}
        self._run_ends: dict[int, Line] = {}
        self._fingerprints: defaultdict[int, bytearray] = defaultdict(lambda: bytearray(_ABSENT * _PAGE_LINES))

    def take(self, line: Line, problems: list[str], signed_checkpoints: list[tuple[str, str, str]]) -> None:
        page, offset = divmod(line.seq * _FINGERPRINT_BYTES, _PAGE_LINES * _FINGERPRINT_BYTES)
        slot = slice(offset, offset + _FINGERPRINT_BYTES)
        stored = self._fingerprints[page][slot]
        fingerprint = bytes.fromhex(line.hash_)[:_FINGERPRINT_BYTES]
        if stored == fingerprint:
            return  # a duplicate
        if stored != _ABSENT or line.seq < 1:
            problems.append(f"{line.where}: a different line has the same sequence number, {line.seq}")
            signed_checkpoints.append(line.claim)
            return
        self._fingerprints[page][slot] = fingerprint
        self.seen.lines += 1
        self._run_starts[line.seq] = line
        self._run_ends[line.seq] = line
        self._join_runs(line.seq - 1, problems)
        self._join_runs(line.seq, problems)

    def finish(self, problems: list[str], signed_checkpoints: list[tuple[str, str, str]]) -> None:
        for start, end in zip(sorted(self._run_starts.values()), sorted(self._run_ends.values()), strict=True):
            if self.seen.last or (start.seq == 1 and start.prev != _FIRST):
                problems.append(_describe_gap(start.where, start.seq, self.seen.last))
            signed_checkpoints.append(end.claim)
            self.seen.first = self.seen.first or start.seq
            self.seen.last = end.seq

    def _join_runs(self, seq: int, problems: list[str]) -> None:
        """Join the run that ends at a sequence number with the run that starts after it, if both exist."""
        if seq in self._run_ends and seq + 1 in self._run_starts:
            later = self._run_starts.pop(seq + 1)
            if later.prev != self._run_ends.pop(seq).hash_:
                problems.append(_describe_gap(later.where, later.seq, seq))


def verify_files(files: Sequence[Path], *, mixed: bool = False) -> Chains:
    """Verify files in the given order or, if that has fewer problems, in the order of their first entries.

    A shell sorts the current file before the rotated ones. No order can hide a change, because the hashes must match.
    """
    chains = _verify_in_order(files, mixed=mixed)
    if not chains.problems:
        return chains
    if not all(is_file(file) for file in files):  # a pipe can be read only once
        return chains
    ordered = sorted(files, key=_find_position)
    if ordered == list(files):
        return chains
    return min(chains, _verify_in_order(ordered, mixed=mixed), key=lambda result: len(result.problems))


def _verify_in_order(files: Sequence[Path], *, mixed: bool) -> Chains:
    chains = Chains(mixed=mixed)
    for file in files:
        chains.read(file)
    chains.finish()
    return chains


def _find_position(file: Path) -> tuple[str, int]:
    """Return the sort key of a file's first entry. It begins with the time for a named chain, since those restart."""
    for text in _lines(file):
        with contextlib.suppress(ValueError, KeyError, TypeError, OverflowError):
            entry = json.loads(text[text.index(b'{"') :])
            time = str(entry["time"]) if "id" in entry["chain"] else ""
            return time, int(entry["chain"]["seq"])
    return "", 0


def _split_chain_id(name: str) -> tuple[str, str]:
    """Return the writer and time of NODE/DEVICE/TIME/WORKER. A re-enabled device has a new ID and its old files."""
    match name.split("/"):
        case [node, _, time, worker]:
            return f"{node}/{worker}", time
        case _:
            return name, ""


def _describe_gap(where: str, seq: int, last: int) -> str:
    return f"{where}: line {seq} of the chain does not follow line {last}: lines were removed, changed or inserted"


def _lines(file: Path) -> Iterator[bytes]:
    with file.open("rb") as opened:
        while line := opened.readline(LINE_BYTES_MAX + 1):
            if len(line) > LINE_BYTES_MAX:
                raise LocalError(
                    f"{file} is not an audit log: it has a line longer than {LINE_BYTES_MAX} bytes.", field="files"
                )
            yield line
