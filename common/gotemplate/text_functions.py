"""The deterministic text functions that Vault and OpenBao add to templates in their configuration."""

import base64
import hashlib
from collections.abc import Mapping

from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Expanding
from holdfast.common.gotemplate.values import text as to_text


def _base64(value: object) -> str:
    return base64.b64encode(value if isinstance(value, bytes) else to_text(value).encode()).decode()


def _truncate(length: int, value: object) -> str:
    if int(length) < 0:
        raise TemplateError("truncate takes a length that is not negative")
    return to_text(value)[: int(length)]


def _truncate_sha256(length: int, value: object) -> str:
    """Truncate a string that is too long, ending it with 8 hex digits of its hash."""
    text = to_text(value)
    if length <= 8:
        raise TemplateError("truncate_sha256 takes a length greater than 8")
    return text if len(text) <= length else text[: length - 8] + _sha256(text)[:8]


def _sha256(value: object) -> str:
    return hashlib.sha256(to_text(value).encode()).hexdigest()


TEXT_FUNCTIONS: Mapping[str, Function] = {
    "truncate": _truncate,
    "truncate_sha256": _truncate_sha256,
    "uppercase": lambda text: text.upper(),
    "lowercase": lambda text: text.lower(),
    "replace": Expanding(
        lambda old, new, text: text.replace(old, new), lambda old, new, text: text.count(old) * (len(new) - len(old))
    ),
    "sha256": _sha256,
    "base64": _base64,
}
