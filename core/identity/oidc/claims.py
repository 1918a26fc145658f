"""What tokens say of somebody, by templates: JSON with `{{...}}` where a value is to stand. Pure.

    {"login": {{identity.entity.name}}, "groups": {{identity.entity.groups.names}}, "until": {{time.now.plus.1h}}}

The value brings its own quotes. A fact that is not there is an empty text, list or object, as Vault's.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from holdfast.common import json_codec
from holdfast.common.durations import parse_seconds
from holdfast.core.policy.templates import AliasFacts, Subject
from holdfast.proto.errors import InvalidArgument

TEMPLATE_BYTES_MAX = 16 * 1024

RESERVED = frozenset(
    ("iat", "aud", "exp", "iss", "sub", "namespace", "nonce", "auth_time", "at_hash", "c_hash", "azp", "jti", "nbf")
)
"""Claims that say what the token is, not who somebody is."""

_DIRECTIVE = re.compile(r"\{\{\s*([^{}\s]+)\s*\}\}")
_ALIAS = re.compile(r"identity\.entity\.aliases\.([^.]+)\.(id|name|metadata|custom_metadata)(?:\.(.+))?")
_TIME = re.compile(r"time\.now(?:\.(plus|minus)\.([0-9a-z]+))?")
_NOBODY = Subject("", "")


def check(template: str) -> None:
    """Raise InvalidArgument for a template that gives no claims, or reserved ones."""
    of(template, _NOBODY, datetime.fromtimestamp(0).astimezone())


def of(template: str, subject: Subject, now: datetime) -> dict[str, Any]:
    """The claims of a template for somebody. Raises InvalidArgument."""
    if not template.strip():
        return {}
    text = _DIRECTIVE.sub(lambda found: json_codec.dumps(_value(found[1], subject, now)), template)
    try:
        claims = json_codec.loads(text.encode())
    except (ValueError, RecursionError):
        claims = None
    if not isinstance(claims, dict):
        raise InvalidArgument(
            'the template must be a JSON object, with {{...}} where a value stands, without quotes: {"name":'
            " {{identity.entity.name}}}",
            field="template",
        )
    if reserved := sorted(RESERVED & claims.keys()):  # names may come out of somebody's metadata, too
        raise InvalidArgument(f"a template may not set {', '.join(reserved)}", field="template")
    return claims


def together(templates: Iterable[str], subject: Subject, now: datetime) -> dict[str, Any]:
    """The claims of several templates. Raises InvalidArgument when two of them set one claim."""
    found: dict[str, Any] = {}
    for template in templates:
        claims = of(template, subject, now)
        if found.keys() & claims.keys():
            raise InvalidArgument("two of the scopes set the same claim: ask for one of them", field="scope")
        found |= claims
    return found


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
    if found := _ALIAS.fullmatch(name):
        return _of_alias(subject.aliases.get(found[1]), found[2], found[3])
    if (found := _TIME.fullmatch(name)) and (shift := parse_seconds(found[2] or "0s")) is not None:
        return int(now.timestamp() + float(shift) * (-1 if found[1] == "minus" else 1))
    raise InvalidArgument(
        "there is no such template; there are identity.entity.id, name, metadata, groups.names, groups.ids and aliases,"
        " and time.now",
        field="template",
    )


def _of_alias(alias: AliasFacts | None, member: str, key: str | None) -> Any:
    if member in ("id", "name"):
        return "" if alias is None or key else getattr(alias, member)
    values: Mapping[str, str] = {} if alias is None else getattr(alias, member)
    return dict(values) if key is None else values.get(key, "")
