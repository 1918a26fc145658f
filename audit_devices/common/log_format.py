"""Recognizes an audit log by its first line, so that a device never appends to, truncates or deletes another file."""

from __future__ import annotations

import json
import os
import re

LINE_BYTES_MAX = 16 * 1024 * 1024
"""The longest line that is read from a log file, in bytes."""

_PROBE_BYTES = 64 * 1024

_PARTIAL_ENTRY = re.compile(rb'\{"time":"[0-9TZ:.-]+","type":"(request|response|event)","node_id":')
"""The start of each line that Holdfast writes."""

_VAULT_XML_ENTRY = re.compile(rb'<json:object name="request">.*<json:string name="type">re(quest|sponse)<')
"""An entry of Vault with `format=jsonx`."""


def is_audit_log(descriptor: int) -> bool:
    """Return whether a regular file is empty, or begins with an entry of Holdfast, Vault or OpenBao. Raises OSError."""
    head = os.pread(descriptor, _PROBE_BYTES, 0)
    if not head:
        return True
    if b"\n" not in head:
        head = os.pread(descriptor, LINE_BYTES_MAX, 0)
    line, newline, _ = head.partition(b"\n")
    if not newline:
        return _PARTIAL_ENTRY.match(line) is not None  # a crash interrupted the first write
    try:
        entry = json.loads(line[line.index(b"{") :])  # Vault's `prefix` option puts text before the entry
    except (ValueError, RecursionError):
        return _VAULT_XML_ENTRY.search(line[:_PROBE_BYTES]) is not None
    if isinstance(chain := entry.get("chain"), dict):
        return {"seq", "prev", "mac"} <= chain.keys()
    request = entry.get("request")
    return entry.get("type") in ("request", "response") and isinstance(request, dict) and "operation" in request
