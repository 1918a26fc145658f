"""Compares Holdfast's response with Vault's. Pure.

A second Vault is the control: a value on which the two Vaults disagree, such as an ID or a key, is compared by type.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

EMPTY_FOR_NULL = " is empty for null"
"""Ends the field of a difference in which Vault has null and Holdfast has an empty list or object."""

_TIMESTAMP = re.compile(r"2\d{3}-\d\d-\d\d[T ]\d\d:\d\d:\d\d.*")
_UNIX_TIME_MIN = 1_700_000_000
_COUNTDOWN = re.compile(r"(.+\.)?(ttl|lease_duration|expires_in)")
_MEASUREMENT = re.compile(
    r"(.+\.)?(encryptions|clock_skew_ms|echo_duration_ms|replication_primary_canary_age_ms|raft_\w+_index)"
)
"""Values that a server measures. Any two servers can agree on one by chance, so only its type is compared."""


class Response(NamedTuple):
    """body: parsed JSON, other content as text, or None."""

    status: int
    body: Any


@dataclass(frozen=True)
class Difference:
    """field: a dotted path in the body, where * is a list item or a generated key; or "status" or "error"."""

    field: str
    detail: str


def compare_responses(holdfast: Response, vault: Response, control: Response, phrase: str = "") -> list[Difference]:
    """Return the differences. Of an error response, only the status and the given phrase are compared."""
    if holdfast.status != vault.status:
        detail = f"Vault {vault.status} {vault.body!s:.200}; Holdfast {holdfast.status} {holdfast.body!s:.300}"
        return [Difference("status", detail)]
    if vault.status >= 400 and (not isinstance(vault.body, dict) or "errors" in vault.body):
        return [] if phrase in message_of(holdfast) else [Difference("error", f"{holdfast.body} lacks {phrase!r}")]
    has_envelope = isinstance(vault.body, dict) and "request_id" in vault.body  # some paths in sys/ have none
    ours = _comparable(holdfast.body) if has_envelope else holdfast.body
    return list(dict.fromkeys(_compare(ours, _comparable(vault.body), control.body, "")))


def message_of(response: Response) -> str:
    """Return the errors and warnings of a response as one text."""
    body = response.body
    if not isinstance(body, dict):
        return str(body)
    return "\n".join([*(body.get("errors") or ()), *(body.get("warnings") or ())])


def _comparable(body: Any) -> Any:
    """Drop Vault's request ID, warnings and empty mount type, and the top-level copy of `data` in sys/ responses."""
    if not isinstance(body, dict) or "request_id" not in body:
        return body
    envelope = "lease_id", "renewable", "lease_duration", "data", "wrap_info", "auth"
    return {key: value for key, value in body.items() if key in envelope or (key == "mount_type" and value)}


def _compare(ours: Any, theirs: Any, control: Any, field: str) -> Iterator[Difference]:
    mismatch = Difference(field or "body", f"Vault {theirs!r:.200}; Holdfast {ours!r:.200}")
    if theirs is None and ours in ([], {}):
        yield Difference(field + EMPTY_FOR_NULL, mismatch.detail)
    elif _json_type(ours) is not _json_type(theirs):
        yield mismatch
    elif isinstance(theirs, dict):
        control = control if isinstance(control, dict) else theirs
        stable = [key for key in theirs if key in control]
        for key in stable:
            child = f"{field}.{key}" if field else key
            if key in ours:
                yield from _compare(ours[key], theirs[key], control[key], child)
            else:
                yield Difference(child, f"Vault {theirs[key]!r:.200}; missing in Holdfast")
        for key in ours.keys() - theirs.keys():
            if ours[key] is None:  # clients with static types fail on it
                yield Difference(f"{field}.{key}" if field else key, "missing in Vault; null in Holdfast")
        generated = [[value for key, value in side.items() if key not in stable] for side in (ours, theirs, control)]
        yield from _compare_items(*generated, field)
    elif isinstance(theirs, list):
        items = list(_compare_items(ours, theirs, control if isinstance(control, list) else theirs, field))
        if len(ours) != len(theirs) or any(item.field == f"{field}.*" for item in items):
            yield mismatch
        else:
            yield from items
    elif not _is_equivalent(ours, theirs, control, field):
        yield mismatch


def _compare_items(ours: list[Any], theirs: list[Any], control: list[Any], field: str) -> Iterator[Difference]:
    """Compare each of Vault's items with the closest of Holdfast's: Go's maps give many lists a random order."""
    field = f"{field}.*" if field else "*"
    for item in theirs:
        leaves = set(_leaves(item))
        twin = max(control, key=lambda other: len(leaves.intersection(_leaves(other))), default=item)
        candidates = (list(_compare(own, item, twin, field)) for own in ours)
        yield from min(candidates, key=_distance, default=[Difference(field, f"Vault {item!r:.200}; none in Holdfast")])


def _leaves(value: Any, field: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the scalars in a value with their fields, except timestamps, which can be equal by chance."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, f"{field}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from _leaves(item, field)
    elif not (isinstance(value, str) and _TIMESTAMP.fullmatch(value)):
        yield field, value


def _distance(differences: list[Difference]) -> int:
    return sum(not difference.field.endswith(EMPTY_FOR_NULL) for difference in differences)


def _json_type(value: Any) -> type:
    return int if type(value) is float else type(value)


def _is_equivalent(ours: Any, theirs: Any, control: Any, field: str) -> bool:
    """Return whether two scalars of one type are equal, apart from the clock and randomness."""
    if ours == theirs or _MEASUREMENT.fullmatch(field):
        return True
    if isinstance(theirs, str):
        if _TIMESTAMP.fullmatch(theirs):
            return bool(_TIMESTAMP.fullmatch(ours))
        return theirs != control and bool(ours)
    if theirs >= _UNIX_TIME_MIN and re.search(r"time|expir|_at|date|exp$|iat$|nbf$|keys\.\d+$", field):
        return bool(ours >= _UNIX_TIME_MIN)
    if _COUNTDOWN.fullmatch(field):
        return bool(abs(ours - theirs) <= theirs / 10)
    return bool(theirs != control)
