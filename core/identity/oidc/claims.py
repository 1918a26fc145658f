"""Claim templates: JSON with `{{...}}` directives in place of values.

    {"login": {{identity.entity.name}}, "groups": {{identity.entity.groups.names}}, "until": {{time.now.plus.1h}}}

A directive expands to a complete JSON value, including quotes. As in Vault, a missing attribute becomes an empty
string, list or object.
"""

import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from holdfast.common import json_codec
from holdfast.common.durations import parse_seconds
from holdfast.core.identity_templates import AliasFacts, Subject
from holdfast.proto.errors import InvalidArgument

TEMPLATE_BYTES_MAX = 16 * 1024

RESERVED = frozenset(("iat", "aud", "exp", "iss", "sub", "namespace", "nonce", "auth_time", "at_hash", "c_hash"))
"""Claims that describe the token itself and that templates cannot set."""


_DIRECTIVE = re.compile(r"\{\{\s*([^{}\s]+)\s*\}\}")
_ALIAS = re.compile(r"identity\.entity\.aliases\.([^.]+)\.(id|name|metadata|custom_metadata)(?:\.(.+))?")
_TIME = re.compile(r"time\.now(?:\.(plus|minus)\.([0-9a-z]+))?")
_NOBODY = Subject("", "")


def check(template: str) -> None:
    """Raise InvalidArgument if a template is invalid or sets reserved claims."""
    of(template, _NOBODY, datetime.fromtimestamp(0).astimezone())


def of(template: str, subject: Subject, now: datetime) -> dict[str, Any]:
    """Render a template's claims for a subject. Raises InvalidArgument."""
    if not template.strip():
        return {}
    text = _DIRECTIVE.sub(lambda result: json_codec.dumps(_value(result[1], subject, now)), template)
    try:
        claims = json_codec.loads(text.encode())
    except ValueError, RecursionError:
        claims = None
    if not isinstance(claims, dict):
        raise InvalidArgument(
            "the template must be a JSON object with unquoted {{...}} directives as values, such as"
            ' {"name": {{identity.entity.name}}}',
            field="template",
        )
    if reserved := sorted(RESERVED & claims.keys()):  # claim names can also come from entity metadata
        raise InvalidArgument(f"a template may not set {', '.join(reserved)}", field="template")
    return claims


def render_all(templates: Iterable[str], subject: Subject, now: datetime) -> dict[str, Any]:
    """Render and merge several templates. Raises InvalidArgument if two of them set the same claim."""
    result: dict[str, Any] = {}
    for template in templates:
        claims = of(template, subject, now)
        if result.keys() & claims.keys():
            raise InvalidArgument("two of the scopes set the same claim: request only one of them", field="scope")
        result |= claims
    return result


def _value(name: str, subject: Subject, now: datetime) -> Any:
    match name:
        case "identity.entity.id":
            return subject.id
        case "identity.entity.name":
            return subject.name
        case "identity.entity.metadata":
            return dict(subject.metadata)
        case "identity.entity.groups.names":
            return [group.name for group in subject.groups]
        case "identity.entity.groups.ids":
            return [group.id for group in subject.groups]
    if name.startswith("identity.entity.metadata."):
        return subject.metadata.get(name.removeprefix("identity.entity.metadata."), "")
    if result := _ALIAS.fullmatch(name):
        return _of_alias(subject.aliases.get(result[1]), result[2], result[3])
    if (result := _TIME.fullmatch(name)) and (shift := parse_seconds(result[2] or "0s")) is not None:
        return int(now.timestamp() + float(shift) * (-1 if result[1] == "minus" else 1))
    raise InvalidArgument(
        "no such template directive; the valid ones are identity.entity.id, name, metadata, groups.names,"
        " groups.ids and aliases, and time.now",
        field="template",
    )


def _of_alias(alias: AliasFacts | None, attribute: str, key: str | None) -> Any:
    if attribute in ("id", "name"):
        return "" if alias is None or key else getattr(alias, attribute)
    values: Mapping[str, str] = {} if alias is None else getattr(alias, attribute)
    return dict(values) if key is None else values.get(key, "")
