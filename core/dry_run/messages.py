"""The parameters that describe a hypothetical request, and the result of deciding it."""

import enum
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.audit_search.messages import HASH_PREFIX
from holdfast.core.plugin import Boolean, Duration, Field, IfEmpty, Object, Operation, Text, Texts
from holdfast.core.plugin.presentation import ENTITY_ID, POLICY

UNKNOWN = HASH_PREFIX
"""Stands for a string that is not known, because an audit log has only its hash."""

HEAD_OPERATION = "header"
"""The operation of a HEAD request in Vault's audit log."""

_TEXT_BYTES_MAX = 16 * 1024
_POLICIES_MAX = 4096

QUESTION: Mapping[str, Field] = {
    "operation": Text(
        'Operation. "create" assumes that the object does not exist.',
        required=True,
        choices=(*Operation, HEAD_OPERATION),
    ),
    "path": Text("Path in the namespace.", bytes_max=_TEXT_BYTES_MAX),
    "namespace": Text("Namespace of the request.", bytes_max=_TEXT_BYTES_MAX),
    "data": Object(f'Parameters. "{UNKNOWN}" stands for an unknown string.', secret=True),
    "accessor": Text("Accessor of a stored token."),
    "policies": Texts(
        "Policies of a hypothetical token, which is used if the accessor names no valid token.",
        default=None,
        count_max=_POLICIES_MAX,
        refers_to=POLICY,
        if_empty=IfEmpty.NOTHING,
    ),
    "entity_id": Text("Entity of the hypothetical token.", refers_to=ENTITY_ID),
    "identity_policies": Texts(
        "Policies that replace those of that entity.",
        default=None,
        count_max=_POLICIES_MAX,
        refers_to=POLICY,
        if_empty=IfEmpty.NOTHING,
    ),
    "token_namespace": Text(
        "Namespace of the token. The default is the request's or any ancestor.", default=None, bytes_max=_TEXT_BYTES_MAX
    ),
    "batch": Boolean("Whether the hypothetical token is a batch token.", default=False),
    "wrap_ttl_s": Duration("TTL of the requested response wrapping.", default=0),
    "address": Text("IP address of the client. Without it, a token's bound CIDRs are not checked."),
    "metadata": Object(
        "Values that the metadata of the entity's aliases may have had.",
        values=Text("Value.", bytes_max=_TEXT_BYTES_MAX),
    ),
    "may_exist": Boolean("Whether an object that does not exist may have existed.", default=False),
}


class Outcome(enum.StrEnum):
    """What the cluster would do with a request."""

    ALLOWED = "allowed"
    DENIED = "denied"
    UNSUPPORTED = "unsupported"
    """The caller is authorized, but the cluster does not serve the path, the operation or a parameter."""
    UNKNOWN = "unknown"


class Result(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The decision about one request. `client/migration/replay/dry_run.py` describes the fields."""

    outcome: Outcome
    cause: str = ""
    detail: str = ""
    operation: str = ""
    route: str = ""
    mount: str = ""
    rule: str = ""
    rule_policies: tuple[str, ...] = ()
    uses_template: bool = False
    policies: tuple[str, ...] = ()
    is_stored_token: bool = False
    is_public: bool = False
    ttl_s: int | None = None


def has_unknown(value: Any) -> bool:
    """Return whether a JSON value is or contains an unknown string."""
    if isinstance(value, dict):
        return any(map(has_unknown, value.values()))
    return any(map(has_unknown, value)) if isinstance(value, list) else bool(value == UNKNOWN)
