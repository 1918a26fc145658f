"""Reduces an audit entry of Vault or OpenBao to what decides its request, and to Vault's verdict."""

import enum
import json
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holdfast.client.migration.replay.dry_run import UNKNOWN
from holdfast.client.migration.replay.inventory import UNSET_VALUES, Inventory
from holdfast.client.migration.replay.sizes import Excess, find_excess

_TEXT_CHARS_MAX = 4000
_ID_CHARS_MAX = 250
_NAMES_MAX = 1000
_NAMES_CHARS_MAX = 32 * 1024
_DATA_CHARS_MAX = 8 * 1024
"""In a request with more JSON, long values count as unknown, which bounds the memory of the requests that wait."""

_DEPTH_MAX = 4
_WRAP_TTL_S_MAX = 2**31

_OPERATIONS = {
    **{name: name for name in ("read", "list", "create", "update", "patch", "delete")},
    "header": "header",
    "scan": "list",
}

_ROLE_KEYS = ("role_name", "role", "cert_name")
_ENCODE = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


class Verdict(enum.Enum):
    """What Vault did with a request."""

    SERVED = enum.auto()
    AUTHORIZED = enum.auto()
    """The policies allowed it, and the log lacks its response."""
    FAILED = enum.auto()
    """The policies allowed it, and it failed for another reason."""
    DENIED = enum.auto()
    """The policies of a valid token denied it."""
    UNDECIDED = enum.auto()
    """Its token was rejected, or the log does not say what the policies decided."""


class Call(NamedTuple):
    """Everything that decides a request. The fields are those of `Question`, in a form that can be compared."""

    operation: str
    """Empty for an operation that no capability covers, such as help."""
    path: str
    namespace: str
    data: str
    accessor: str
    policies: tuple[str, ...] | None
    entity_id: str
    identity_policies: tuple[str, ...]
    token_namespace: str | None
    batch: bool
    wrap_ttl_s: int
    address: str
    metadata: tuple[tuple[str, str], ...]


class Batch(NamedTuple):
    """A `batch_input` for which Vault returned results."""

    parameters: frozenset[str]
    """The names of those that have a value in some item."""
    has_invalid_item: bool


class Entry(NamedTuple):
    """One audit entry."""

    id: str
    is_response: bool
    time: datetime
    verdict: Verdict
    call: Call
    has_result: bool
    """The response has data, a lease or a token. Vault logs no error for a read that finds nothing."""
    mount_type: str
    mount_point: str
    mount_accessor: str
    display_name: str
    role: str
    """The role or, without one, the user with which the token logged in."""
    excess: Excess | None = None
    batch: Batch | None = None


def parse_entry(entry: dict[str, Any], inventory: Inventory) -> Entry:
    """Return an entry's facts. Raises ValueError, which never quotes a value."""
    request, auth = _get(entry, "request", dict), _get(entry, "auth", dict)
    response, kind = _get(entry, "response", dict), _text(entry, "type")
    if kind not in ("request", "response") or "operation" not in request:
        raise ValueError("it lacks the type or the operation of an audit entry")
    metadata, is_response = _get(auth, "metadata", dict), kind == "response"
    role = next((_text(metadata, key) for key in (*_ROLE_KEYS, "username") if key in metadata), "")
    return Entry(
        _text(request, "id", _ID_CHARS_MAX),
        is_response,
        _parse_time(_text(entry, "time")),
        _find_verdict(entry, auth, response, is_response=is_response),
        _parse_call(request, auth, metadata, inventory),
        bool(response.get("data") or response.get("auth") or response.get("secret") or response.get("wrap_info")),
        _text(request, "mount_type"),
        _text(request, "mount_point"),
        _text(request, "mount_accessor"),
        _text(auth, "display_name"),
        role,
        inventory.limits and find_excess(_get(request, "data", dict), _get(request, "headers", dict), inventory.limits),
        _parse_batch(_get(request, "data", dict), _get(response, "data", dict), inventory),
    )


def _parse_batch(request: dict[str, Any], response: dict[str, Any], inventory: Inventory) -> Batch | None:
    items = request.get("batch_input")
    results = response.get("batch_results")
    if not isinstance(items, list) or not isinstance(results, list):
        return None

    def find_names(objects: list[Any]) -> frozenset[str]:
        fields = (field for one in objects if isinstance(one, dict) for field in one.items())
        return frozenset(
            name for name, value in fields if value and inventory.values.get(str(value), value) not in UNSET_VALUES
        )

    return Batch(find_names(items), "error" in find_names(results))


def _parse_call(request: dict[str, Any], auth: dict[str, Any], metadata: dict[str, Any], inventory: Inventory) -> Call:
    accessor = inventory.accessors.get(_text(auth, "accessor"), "")
    identity_policies = _names(auth, "identity_policies")
    policies = _names(auth, "token_policies" if "token_policies" in auth or identity_policies else "policies")
    entity_id, namespace = _text(auth, "entity_id", _ID_CHARS_MAX), _text(_get(request, "namespace", dict), "path")
    wrap_ttl_s, data = _get(request, "wrap_ttl", int), _get(request, "data", dict)
    keys = inventory.metadata_keys
    return Call(
        _OPERATIONS.get(_text(request, "operation"), ""),
        _text(request, "path"),
        namespace,
        _encode_data(data, inventory) if data else "",
        accessor,
        policies if policies or identity_policies or entity_id or accessor else None,
        entity_id,
        identity_policies,
        _find_token_namespace(auth) if namespace else "",
        auth.get("token_type") == "batch",
        min(max(wrap_ttl_s, 0), _WRAP_TTL_S_MAX),
        _text(request, "remote_address", _ID_CHARS_MAX) if accessor or inventory.has_network_rules else "",
        tuple((key, _text(metadata, key)) for key in metadata if key in keys) if keys else (),
    )


def _find_verdict(
    entry: dict[str, Any], auth: dict[str, Any], response: dict[str, Any], *, is_response: bool
) -> Verdict:
    error, data = _get(entry, "error", str), _get(response, "data", dict)
    is_authorized = _get(auth, "policy_results", dict).get("allowed")
    if not error and not is_response:  # Vault logs sys/seal and sys/step-down like this even if it denies them
        return Verdict.AUTHORIZED if is_authorized else Verdict.UNDECIDED
    if not error and not (len(data) == 1 and "error" in data and response.get("mount_type") not in ("kv", "generic")):
        return Verdict.SERVED
    if is_authorized or "permission denied" not in error:
        return Verdict.FAILED
    has_token = auth.get("policies") or auth.get("entity_id") or auth.get("accessor")
    return Verdict.DENIED if has_token and "invalid token" not in error else Verdict.UNDECIDED


def _find_token_namespace(auth: dict[str, Any]) -> str | None:
    """Return the namespace of the policies that granted a request. An entry has no other trace of the token's."""
    for policy in _get(_get(auth, "policy_results", dict), "granting_policies", list):
        if isinstance(policy, dict) and (policy.get("namespace_path") or policy.get("namespace_id") == "root"):
            return _text(policy, "namespace_path")
    return None


def _encode_data(data: dict[str, Any], inventory: Inventory) -> str:
    """Return parameters as JSON, with each hash replaced by its value if that is known, and otherwise by UNKNOWN."""

    def resolve(value: Any, depth: int) -> Any:
        if isinstance(value, str):
            return inventory.values.get(value, UNKNOWN) if value.startswith(UNKNOWN) else value
        if isinstance(value, dict):
            return {name: resolve(item, depth - 1) for name, item in value.items()} if depth else UNKNOWN
        if isinstance(value, list):
            return [resolve(item, depth - 1) for item in value] if depth else UNKNOWN
        return UNKNOWN if isinstance(value, int) and value.bit_length() > 63 else value

    resolved = resolve(data, _DEPTH_MAX)
    try:
        text = _ENCODE(resolved)
    except ValueError:
        raise ValueError("a parameter is not a finite number") from None
    if len(text) > _DATA_CHARS_MAX:
        text = _ENCODE({name: UNKNOWN if len(repr(item)) > _ID_CHARS_MAX else item for name, item in resolved.items()})
    if "\\ud" in text and not _is_unicode(json.dumps(resolved, ensure_ascii=False)):
        raise ValueError("a parameter is not text in UTF-8")
    if len(text) > 8 * _DATA_CHARS_MAX:
        raise ValueError("its request has too many parameters")
    return text


def _parse_time(text: str) -> datetime:
    try:
        time = datetime.fromisoformat(text)
        return time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC)
    except ValueError, OverflowError:
        raise ValueError("its time is missing or invalid") from None


def _get[T](parent: dict[str, Any], name: str, expected: type[T]) -> T:
    """Return a field, or its type's empty value if it is missing or null."""
    value = parent.get(name)
    if value is None:
        return expected()
    if type(value) is not expected:
        raise ValueError(f"its field {name} has the wrong type")
    return value


def _text(parent: dict[str, Any], name: str, chars_max: int = _TEXT_CHARS_MAX) -> str:
    text = parent.get(name)
    if text is None:
        return ""
    if type(text) is not str or len(text) > chars_max or not (text.isascii() or _is_unicode(text)):
        raise ValueError(f"its field {name} is too long, or is not text in UTF-8")
    return text


def _names(parent: dict[str, Any], name: str) -> tuple[str, ...]:
    names = _get(parent, name, list)
    try:
        joined = "".join(names)
    except TypeError:
        raise ValueError(f"its field {name} has the wrong type") from None
    if len(names) > _NAMES_MAX or len(joined) > _NAMES_CHARS_MAX or not (joined.isascii() or _is_unicode(joined)):
        raise ValueError(f"its field {name} is too long, or is not text in UTF-8")
    return tuple(sorted(names))


def _is_unicode(text: str) -> bool:
    """Return False for text with a lone surrogate, or with the replacement for bytes that could not be decoded."""
    return not any(character == "\ufffd" or "\ud800" <= character <= "\udfff" for character in text)
