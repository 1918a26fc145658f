"""Extracts a provider's reason from its error response, without the secrets that it may quote. No I/O."""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

_LENGTH_MAX = 400
_REDACTED = "[redacted]"

_OPAQUE = re.compile(r"-----BEGIN.*|\b(?:eyJ|ya29\.)[\w.-]+|[A-Za-z0-9+_=%]{48,}")
"""PEM, JWTs, Google's access tokens and other long random values."""

_CODE = re.compile(r"[A-Z][A-Za-z_]{2,47}")
_OAUTH_CODES = ("invalid_request", "invalid_client", "invalid_grant", "invalid_scope", "unauthorized_client")


def redact_reason(text: str, secrets: Iterable[str]) -> str:
    """Return the first line of a provider's text, without the request's secrets or anything that resembles one."""
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        text = re.sub(rf"(?<![A-Za-z]){re.escape(secret)}(?![A-Za-z])", _REDACTED, text)
    line = _OPAQUE.sub(_REDACTED, text.strip().partition("\n")[0])
    return "".join(filter(str.isprintable, line[:_LENGTH_MAX])).rstrip(". ")


def parse_error(body: bytes) -> Mapping[str, Any]:
    """Return the JSON object in an error response, or an empty one."""
    try:
        return _as_object(json.loads(body))
    except ValueError, RecursionError:
        return {}


def describe_codes(status: int, document: Any) -> str:
    """Return the status and the error codes of Google, Azure or OAuth. Unauthenticated clients may see them."""
    document = _as_object(document)
    error = _as_object(document.get("error"))
    details = [_as_object(detail).get("reason") for detail in _first_items(error.get("details"))]
    candidates = (error.get("status"), error.get("code"), *details)
    codes = [code for code in candidates if isinstance(code, str) and _CODE.fullmatch(code)]
    codes += [code for code in _OAUTH_CODES if code == document.get("error")]
    codes += [f"AADSTS{code}" for code in _first_items(document.get("error_codes")) if isinstance(code, int)]
    return ", ".join((f"HTTP status {status}", *codes))[:_LENGTH_MAX]


def describe_error(status: int, document: Any, secrets: Iterable[str] = ()) -> str:
    """Like `describe_codes`, with the text of Google, Azure, OAuth, Kubernetes or RabbitMQ, which names resources."""
    document = _as_object(document)
    candidates = (
        _as_object(document.get("error")).get("message"),
        *map(document.get, ("error_description", "message", "reason")),
    )
    reason = next((redact_reason(text, secrets) for text in candidates if isinstance(text, str)), "")
    codes = describe_codes(status, document)
    return f"{codes}: {reason}" if reason else codes


def _as_object(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, dict) else {}


def _first_items(value: Any) -> list[Any]:
    return value[:3] if isinstance(value, list) else []
