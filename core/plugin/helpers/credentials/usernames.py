"""Username templates: Go templates with the functions that Vault provides for them.

{{ printf "v-%s-%s" (.RoleName | truncate 8) (random 20) | truncate 63 }}

Loops and functions such as `replace` and `base64` multiply the length of a value, so the number of steps and the total
length of all intermediate values are limited in proportion to the template.
"""

import re
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import NoReturn

from holdfast.common import insecure
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Budget
from holdfast.common.gotemplate.render import Template
from holdfast.common.gotemplate.text_functions import TEXT_FUNCTIONS
from holdfast.common.gotemplate.values import text as to_text
from holdfast.common.random_text import random_text
from holdfast.proto.errors import InvalidArgument

_LENGTH_MAX = 200
_UNFIT = re.compile(r"[^A-Za-z0-9_.@-]")


@dataclass(frozen=True)
class TemplateData:
    """The data of a template. display_name: the caller's. more: additional fields, by name."""

    display_name: str
    role_name: str
    now: datetime
    random_bytes: Callable[[int], bytes] = field(repr=False)
    more: Mapping[str, str] = field(default_factory=dict)


def risks(
    template: str, more: Mapping[str, str] | None = None, *, name: str = "username_template"
) -> list[insecure.Risk]:
    """Return a risk if a template has no random part. Raises InvalidArgument unless it generates valid names.

    template: empty for an engine's default. name: the parameter's name."""
    now = datetime.fromtimestamp(0).astimezone()
    samples = (TemplateData("display", "role", now, partial(_repeated, byte), more or {}) for byte in (1, 2))
    if not template or len({_generate(template, facts, _LENGTH_MAX) for facts in samples}) > 1:
        return []
    problem = f"{name} has no random part, so two leases could share a user, which revoking either would drop"
    return [insecure.Risk(name, problem, "add {{random 20}}")]


def check(template: str, more: Mapping[str, str] | None = None) -> None:
    """Raise InvalidArgument unless the template generates valid names with a random part."""
    if not template:
        _reject("is empty")
    for risk in risks(template, more):
        raise InvalidArgument(str(risk), field=risk.field)


def plain(text: str) -> str:
    """Replace each character that would need quoting in SQL, a DN or a URL with "-"."""
    return _UNFIT.sub("-", text)


def generate(template: str, facts: TemplateData, *, length_max: int = _LENGTH_MAX) -> str:
    """Generate a username that needs no quoting. Raises InvalidArgument or FailedPrecondition."""
    if insecure.is_forbidden():
        insecure.enforce(risks(template, facts.more))
    return _generate(template, facts, length_max)


def _generate(template: str, facts: TemplateData, length_max: int) -> str:
    name = plain(filled(template, facts))
    if not 0 < len(name) <= length_max:
        _reject(f"generates a name of {len(name)} characters: the length must be 1 to {length_max}")
    return name


def filled(template: str, facts: TemplateData) -> str:
    """Render a template without sanitizing the output. Raises InvalidArgument."""
    data = {**facts.more, "DisplayName": facts.display_name, "RoleName": facts.role_name}
    functions: dict[str, Function] = {
        **_FUNCTIONS,
        "random": partial(_random, facts),
        "uuid": lambda: str(uuid.UUID(bytes=facts.random_bytes(16), version=4)),
        "unix_time": lambda: str(int(facts.now.timestamp())),
        "unix_time_millis": lambda: str(int(facts.now.timestamp() * 1000)),
    }
    try:
        parsed = Template(template, functions, strict=True, propagate=(InvalidArgument,))
        return parsed.render(data, Budget.proportional(template, data))
    except TemplateError as error:
        _reject(f"is invalid: {error.message} (available fields: {', '.join(f'.{name}' for name in sorted(data))})")


def _repeated(byte: int, size: int) -> bytes:
    return bytes([byte]) * size


def _random(facts: TemplateData, length: int) -> str:
    if type(length) is not int or not 0 <= length <= _LENGTH_MAX:
        raise TemplateError(f"random takes a length of at most {_LENGTH_MAX}")
    return random_text(length, facts.random_bytes)


def _equals_as_text(first: object, second: object, *more: object) -> bool:
    """Unlike Go's `eq`, this compares a number with a string. Stored templates may rely on that."""
    return to_text(first) in map(to_text, (second, *more))


def _to_utf16le(value: object) -> bytes:
    return to_text(value).encode("utf-16-le")


_FUNCTIONS: Mapping[str, Function] = dict(TEXT_FUNCTIONS, eq=_equals_as_text, utf16le=_to_utf16le)


def _reject(what: str) -> NoReturn:
    raise InvalidArgument(f"username_template {what}", field="username_template")
