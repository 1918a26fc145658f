"""Compares the audit entries that one request leaves in Holdfast and in Vault, field by field.

Holdfast may add fields and may hash more than Vault. It must have each field of Vault's, and must hash all that Vault
hashes. As for responses, a value on which the two Vaults disagree is compared by type.
"""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

_HASH = "hmac-sha256:"
_DENIED = "permission denied"
_DATA = ("request.data.", "response.data.")

_NOT_COMPARED = re.compile(
    r"re\w+\.mount_running_\w+"  # versions of Vault's plug-ins
    r"|request\.headers\..+"  # Holdfast records no header by default
    r"|response\.(warnings|headers\..+|redirect)"  # each server has its own warnings
    r"|(response\.)?auth\.entity_created"
)
_BY_TYPE = re.compile(r"time|.+_time|request\.(id|remote_port)|.+\.(mount_accessor|entity_id|lease_id)")
_OF_ENGINE = re.compile(
    r"error|request\.(operation|path|client_id|mount_\w+)|response\.(mount_\w+|secret\..+|auth\..+|wrap_info\..+)"
    r"|auth\..+|request\.client_token_accessor"  # Holdfast does not look up a token where none is needed
)
"""The fields that also depend on the engine or the token. A lenient comparison checks only a denial's phrase."""
_OF_ROUTE = re.compile(r"request\.(operation|path|mount_(point|type|class))|auth\.policy_results\.allowed")
"""Those among them that must always be present, and equal if the request succeeds."""


class AuditLogs:
    """The logs of Holdfast, Vault and the control.

    strict: also compare the fields that depend on the engine or the token, and require entries wherever Vault has some.
    """

    def __init__(self, paths: Sequence[Path]) -> None:
        self.paths = paths
        self.strict = False
        self.compared = 0
        self._offsets = [0] * len(paths)

    def skip(self) -> None:
        """Ignore all entries so far."""
        self._offsets = [path.stat().st_size for path in self.paths]

    def differences(self, *, succeeded: bool) -> list[str]:
        """Compare the entries of the first request since `skip`."""
        logs = [_read_entries(path, offset) for path, offset in zip(self.paths, self._offsets, strict=True)]
        logs = [[entry for entry in log if _identify(entry) == _identify(log[0])] for log in logs]
        found: list[str] = []
        for kind, index in (("request", 0), ("response", -1)):
            ours, theirs, control = ([entry for entry in log if entry.get("type") == kind] for log in logs)
            if ours and theirs and control:
                self.compared += 1
                differences = compare_entries(
                    ours[index], theirs[index], control[index], strict=self.strict, succeeded=succeeded
                )
                found += [f"{kind} entry: {difference}" for difference in differences]
            elif theirs and self.strict:
                found.append(f"no {kind} entry in Holdfast")
        return found


def compare_entries(holdfast: Any, vault: Any, control: Any, *, strict: bool, succeeded: bool) -> Iterator[str]:
    """Describe each field in which Holdfast's entry differs from Vault's."""
    ours, other = dict(_flatten(holdfast)), dict(_flatten(control))
    is_allowed = other.get("auth.policy_results.allowed")
    for field, value in _flatten(vault):
        own = ours.get(field)
        if field.startswith(_DATA):
            is_equal = not (_is_hash(value) and own and isinstance(own, str)) or _is_hash(own)
        elif _NOT_COMPARED.fullmatch(field) or field not in other:
            continue
        elif not strict and not _is_hash(value) and _OF_ENGINE.fullmatch(field):
            if _OF_ROUTE.fullmatch(field):
                is_equal = own == value if succeeded and value == other[field] else own is not None
            else:
                is_equal = field != "error" or is_allowed or _DENIED not in value or _DENIED in (own or "")
        elif not strict and own is None and _OF_ENGINE.fullmatch(field):
            continue
        elif field == "request.request_uri":
            is_equal = _is_same_uri(own, value) if value == other[field] else own is not None
        elif field == "error":  # Vault wraps its phrases in a list of errors
            is_equal = all(phrase in (own or "") for phrase in re.findall(r"\* (.+)", value) or [value])
        elif _is_hash(value) or value != other[field] or _BY_TYPE.fullmatch(field):
            is_equal = type(own) is type(value) and _is_hash(own) == _is_hash(value)
        else:
            is_equal = own == value
        if not is_equal:
            yield f"{field}: Vault {value!r:.200}; Holdfast {own!r:.200}"
    if strict and "error" in ours and "error" not in vault:
        yield f"error: none in Vault; Holdfast {ours['error']!r}"


def _is_same_uri(own: str | None, uri: str) -> bool:
    """Return whether the URIs are equal, except for the query values that Holdfast hashes."""
    pattern = "[^&]+".join(map(re.escape, re.split(f"{_HASH}[0-9a-f]+", own or "")))
    return bool(re.fullmatch(pattern, uri))


def _flatten(value: Any, field: str = "") -> Iterator[tuple[str, Any]]:
    if field.endswith("granting_policies"):  # Vault's list begins with an empty item
        yield field, sorted((item for item in value if item.get("name")), key=lambda item: item["name"])
    elif isinstance(value, dict):
        for name, item in value.items():
            yield from _flatten(item, f"{field}.{name}" if field else name)
    elif isinstance(value, list) and field.startswith(_DATA):
        for index, item in enumerate(value):
            yield from _flatten(item, f"{field}.{index}")
    else:
        yield field, value


def _identify(entry: Any) -> tuple[str, str]:
    return entry["request"].get("id"), entry["request"].get("path")


def _is_hash(value: Any) -> bool:
    return isinstance(value, str) and value.startswith(_HASH)


def _read_entries(path: Path, offset: int) -> list[dict[str, Any]]:
    with path.open("rb") as file:
        file.seek(offset)
        entries = [json.loads(line) for line in file if line.endswith(b"\n")]
    return [entry for entry in entries if "request" in entry]
