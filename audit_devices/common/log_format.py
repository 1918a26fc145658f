"""Recognizes an audit log by its content, so that a device never appends to, truncates or deletes another file."""

import json
import os
import re
from datetime import datetime

LINE_BYTES_MAX = 16 * 1024 * 1024
"""The longest line that is read from a log file, in bytes."""

_PROBE_BYTES = 64 * 1024

_PARTIAL_ENTRY = re.compile(rb'\{"time":"[0-9TZ:.-]+","type":"(request|response|event)","node_id":')
"""The start of each line that Holdfast writes."""

_VAULT_XML_ENTRY = re.compile(rb'<json:object name="request">.*<json:string name="type">re(quest|sponse)<')
"""An entry of Vault with `format=jsonx`."""


def is_audit_log(descriptor: int) -> bool:
    """Return whether a regular file is an audit log, or an emptied one. Raises OSError.

    A log begins with an entry of Holdfast, Vault or OpenBao. If another program has overwritten or cut off its
    beginning, it ends with an entry that the node has written since.
    """
    return _begins_as_log(descriptor) or _ends_with_own_entry(descriptor)


def first_entry_time(descriptor: int) -> float | None:
    """Return the Unix time of a log's first entry, or None if the log does not begin with one. Raises OSError."""
    match = re.match(rb'\{"time":"([^"]+)"', os.pread(descriptor, _PROBE_BYTES, 0))
    try:
        return datetime.fromisoformat(match[1].decode()).timestamp() if match else None
    except ValueError:
        return None


def count_earlier_lines(descriptor: int) -> int:
    """Return how many lines of its first hash chain precede a file, or 0 if that is unknown. Raises OSError."""
    line = os.pread(descriptor, LINE_BYTES_MAX, 0).partition(b"\n")[0]
    try:
        return int(json.loads(line)["chain"]["seq"]) - 1
    except ValueError, KeyError, TypeError, OverflowError, RecursionError:
        return 0


def _ends_with_own_entry(descriptor: int) -> bool:
    start = max(0, os.fstat(descriptor).st_size - LINE_BYTES_MAX)
    complete_lines = os.pread(descriptor, LINE_BYTES_MAX, start).rpartition(b"\n")[0]
    try:
        entry = json.loads(complete_lines.rpartition(b"\n")[2])
    except ValueError, RecursionError:
        return False
    return isinstance(entry, dict) and _is_chain(entry.get("chain"))


def _is_chain(chain: object) -> bool:
    return isinstance(chain, dict) and {"seq", "prev", "mac"} <= chain.keys()


def _begins_as_log(descriptor: int) -> bool:
    start = int(os.pread(descriptor, 1, 0) == b"\n")  # `echo > FILE` leaves a newline
    head = os.pread(descriptor, _PROBE_BYTES, start)
    if not head:
        return True
    if b"\n" not in head:
        head = os.pread(descriptor, LINE_BYTES_MAX, start)
    line, newline, _ = head.partition(b"\n")
    if not newline:
        return _PARTIAL_ENTRY.match(line) is not None  # a crash interrupted the first write
    try:
        entry = json.loads(line[line.index(b"{") :])  # Vault's `prefix` option puts text before the entry
    except ValueError, RecursionError:
        return _VAULT_XML_ENTRY.search(line[:_PROBE_BYTES]) is not None
    if isinstance(chain := entry.get("chain"), dict):
        return _is_chain(chain)
    request = entry.get("request")
    return entry.get("type") in ("request", "response") and isinstance(request, dict) and "operation" in request
