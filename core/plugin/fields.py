"""The members of a request's data as an operation declares them: once, for reading, checking, help and OpenAPI.

A `Field` turns what was sent into what the handler gets, as forgiving as Vault: commands send numbers, booleans and
lists as strings. null stands for a member that was not sent, and the handler gets the field's `default` for it. Every
refusal is an InvalidArgument that names the member by its declared name and never repeats what was sent. Pure.
"""

from __future__ import annotations

import base64
import binascii
import re
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from holdfast.common.durations import parse_seconds
from holdfast.proto.errors import InvalidArgument

INTEGER_MAX = 2**63 - 1
"""The largest integer that is accepted unless a field says otherwise."""

DURATION_S_MAX = 100 * 366 * 86_400
"""The longest duration, in seconds: about a century."""

_DECIMAL = re.compile(r"[0-9]{1,19}", re.ASCII)


@dataclass(frozen=True, kw_only=True)
class Field(ABC):
    """One member. Subclass it for a form of your own: `read` and `schema` are all that there is to it.

    help: a sentence.
    required: refused when it is not sent, or sent empty.
    default: what the handler gets when it is not sent; never changed.
    secret: whether its value is one; shown in help and in the OpenAPI document.
    deprecated: what to send instead; empty for a member that is not deprecated.
    """

    help: str = field(kw_only=False)
    required: bool = False
    default: Any = None
    secret: bool = False
    deprecated: str = ""

    kind: ClassVar[str] = "any"
    """The name of the form, for people."""

    @abstractmethod
    def read(self, value: Any, name: str) -> Any:
        """What the handler gets for a value that is not null. name: how a refusal calls the member.

        Raises InvalidArgument, which never repeats the value."""

    @abstractmethod
    def schema(self) -> dict[str, Any]:
        """The JSON schema (2020-12) of what may be sent, without help and default."""


@dataclass(frozen=True, kw_only=True)
class Text(Field):
    """A string; "" when it is not sent.

    bytes_max: of UTF-8.
    choices: the only ones allowed beside "", if any.
    pattern: what it must match whole, unless it is empty.
    rule: says so in words, after "must be".
    """

    default: Any = ""
    bytes_max: int = 1024
    choices: tuple[str, ...] = ()
    pattern: str = ""
    rule: str = ""
    kind: ClassVar[str] = "string"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        if not isinstance(value, str):
            raise InvalidArgument(f"{name} must be a string", field=name)
        if len(value) * 4 > self.bytes_max and len(value.encode(errors="surrogatepass")) > self.bytes_max:
            raise InvalidArgument(f"{name} is over {self.bytes_max} bytes long", field=name)
        if self.choices and value not in self.choices and value:
            raise InvalidArgument(f"{name} must be one of {', '.join(self.choices)}", field=name)
        if self.pattern and value and not re.fullmatch(self.pattern, value, re.ASCII):
            raise InvalidArgument(f"{name} must be {self.rule}", field=name)
        return value

    def schema(self) -> dict[str, Any]:
        found: dict[str, Any] = {"type": "string"}
        if self.choices:
            found["enum"] = [*self.choices] if self.required else ["", *self.choices]
        if self.secret:
            found["format"] = "password"
        return found


@dataclass(frozen=True, kw_only=True)
class Integer(Field):
    """An integer, or its decimal digits in a string; None when it is not sent."""

    minimum: int = 0
    maximum: int = INTEGER_MAX
    kind: ClassVar[str] = "integer"

    def read(self, value: Any, name: str) -> Any:
        """See Field: an int."""
        return _integer(value, name, self.minimum, self.maximum)

    def schema(self) -> dict[str, Any]:
        found: dict[str, Any] = {"type": "integer", "minimum": self.minimum}
        return found if self.maximum == INTEGER_MAX else found | {"maximum": self.maximum}


@dataclass(frozen=True, kw_only=True)
class Boolean(Field):
    """A boolean, or "true" or "false" in a string; None when it is not sent."""

    kind: ClassVar[str] = "boolean"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a bool."""
        if isinstance(value, bool):
            return value
        if isinstance(value, str) and value.lower() in ("true", "false"):
            return value.lower() == "true"
        raise InvalidArgument(f"{name} must be true or false", field=name)

    def schema(self) -> dict[str, Any]:
        return {"type": "boolean"}


@dataclass(frozen=True, kw_only=True)
class Duration(Field):
    """A number of seconds, or Go's form such as "3h25m19s" (also "30d"); None when it is not sent. maximum: in seconds.
    exact: whether fractions of a second count; else they are cut off."""

    maximum: int = DURATION_S_MAX
    exact: bool = False
    kind: ClassVar[str] = "duration"

    def read(self, value: Any, name: str) -> Any:
        """See Field: an int, in seconds; a float when it is exact."""
        seconds: int | float
        if isinstance(value, str) and (given := parse_seconds(value, bare=False)) is not None:
            seconds = float(given) if self.exact else int(given)
        elif (isinstance(value, int) and not isinstance(value, bool)) or (
            isinstance(value, str) and _DECIMAL.fullmatch(value)
        ):
            seconds = int(value)
        else:
            raise InvalidArgument(f'{name} must be a duration, such as "3h25m19s" or a number of seconds', field=name)
        if not 0 <= seconds <= self.maximum:
            raise InvalidArgument(f"{name} must be a duration of 0 to {self.maximum} seconds", field=name)
        return seconds

    def schema(self) -> dict[str, Any]:
        return {"type": ["string", "integer"], "examples": ["1h30m", 5400]}


@dataclass(frozen=True, kw_only=True)
class Texts(Field):
    """A list of strings, or strings separated by commas, none empty: a tuple, () when it is not sent. distinct: whether
    each counts once. choices: the only ones allowed, if any."""

    default: Any = ()
    count_max: int = 1000
    distinct: bool = True
    choices: tuple[str, ...] = ()
    kind: ClassVar[str] = "list of strings"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        items = [item.strip() for item in value.split(",", self.count_max)] if isinstance(value, str) else value
        if not isinstance(items, list | tuple) or not all(isinstance(item, str) for item in items):
            raise InvalidArgument(f"{name} must be a list of strings", field=name)
        if len(items) > self.count_max:
            raise InvalidArgument(f"{name} holds over {self.count_max} strings", field=name)
        found = tuple(item for item in (dict.fromkeys(items) if self.distinct else items) if item)
        if self.choices and not set(found) <= set(self.choices):
            raise InvalidArgument(f"{name} may hold {', '.join(self.choices)}", field=name)
        return found

    def schema(self) -> dict[str, Any]:
        item: dict[str, Any] = {"type": "string"} | ({"enum": [*self.choices]} if self.choices else {})
        return {"type": ["array", "string"], "items": item}


@dataclass(frozen=True, kw_only=True)
class Integers(Field):
    """A list of integers, one integer, or integers separated by commas: a list, [] when it is not sent."""

    default: Any = ()
    minimum: int = 0
    maximum: int = INTEGER_MAX
    count_max: int = 1000
    kind: ClassVar[str] = "list of integers"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of int."""
        if value == "":
            return ()
        if isinstance(value, str):
            items: list[Any] = [item.strip() for item in value.split(",", self.count_max)]
        else:
            items = value if isinstance(value, list) else [value]
        if len(items) > self.count_max:
            raise InvalidArgument(f"{name} holds over {self.count_max} numbers: send several requests", field=name)
        return tuple(_integer(item, name, self.minimum, self.maximum) for item in items)

    def schema(self) -> dict[str, Any]:
        return {"type": ["array", "string", "integer"], "items": {"type": "integer", "minimum": self.minimum}}


@dataclass(frozen=True, kw_only=True)
class Object(Field):
    """A JSON object: a dict, None when it is not sent.

    members: the only ones that it may have, read as the request's own; None for any.
    values: the form of every value; None for any.
    count_max: how many members at most.
    key_bytes_max: of a name.
    """

    members: Mapping[str, Field] | None = None
    values: Field | None = None
    count_max: int | None = None
    key_bytes_max: int | None = None
    kind: ClassVar[str] = "object"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a dict."""
        if not isinstance(value, dict):
            raise InvalidArgument(f"{name} must be a JSON object", field=name)
        if self.members is not None:
            return parse(value, self.members, within=name)
        if self.count_max is not None and len(value) > self.count_max:
            raise InvalidArgument(f"{name} has over {self.count_max} members", field=name)
        longest = self.key_bytes_max
        if longest is not None and any(not 0 < len(key.encode(errors="surrogatepass")) <= longest for key in value):
            raise InvalidArgument(f"a member's name in {name} is empty or over {longest} bytes long", field=name)
        if self.values is None:
            return value
        return {key: self._value(item, name) for key, item in value.items()}

    def _value(self, item: Any, name: str) -> Any:
        assert self.values is not None
        if item is None:
            raise InvalidArgument(f"a value in {name} is null", field=name)
        return self.values.read(item, name)

    def schema(self) -> dict[str, Any]:
        if self.members is not None:
            return schema_of(self.members)
        found: dict[str, Any] = {"type": "object"}
        if self.values is not None:
            found["additionalProperties"] = self.values.schema()
        return found


@dataclass(frozen=True, kw_only=True)
class Json(Field):
    """Any JSON value but null; None when it is not sent."""

    kind: ClassVar[str] = "JSON"

    def read(self, value: Any, name: str) -> Any:  # noqa: ARG002  (the form of Field)
        return value

    def schema(self) -> dict[str, Any]:
        return {}


@dataclass(frozen=True, kw_only=True)
class Base64(Field):
    """Bytes, sent as base64 (RFC 4648, section 4), in lines or in one, as commands write it; None when they are not
    sent. bytes_max: of what is decoded."""

    bytes_max: int = 65_536
    kind: ClassVar[str] = "base64"

    def read(self, value: Any, name: str) -> Any:
        """See Field: bytes."""
        try:
            if not isinstance(value, str):
                raise ValueError
            if "\n" in value:
                value = value.replace("\r", "").replace("\n", "")
            if len(value) > (self.bytes_max + 2) // 3 * 4:
                raise ValueError
            decoded = base64.b64decode(value, validate=True)
        except (ValueError, binascii.Error):
            # Not chained: the cause may quote what was sent.
            raise InvalidArgument(f"{name} must be base64 of at most {self.bytes_max} bytes", field=name) from None
        return decoded

    def schema(self) -> dict[str, Any]:
        return {"type": "string", "contentEncoding": "base64"}


def parse(
    data: Mapping[str, Any],
    declared: Mapping[str, Field],
    *,
    free_form: bool = False,
    within: str = "",
    path: str = "",
) -> dict[str, Any]:
    """The members as declared, each there, and with `free_form` the others as they came.

    within: the member whose own members these are. path: the request's. Raises InvalidArgument naming the member; one
    that is not declared is not named, for who forgets a level of nesting sends the names inside a secret here. One that
    is not declared and asks for nothing (null, false, 0 or empty), or says again what stands in the path, is left out:
    Vault's clients send all that they know."""
    if not free_form and any(
        value and not stands_in(path, value) for name, value in data.items() if name not in declared
    ):
        takes = ", ".join(declared) or "none"
        raise InvalidArgument(
            f"{within} takes: {takes}"
            if within
            else f"the request has a member that the operation does not take; it takes: {takes}",
            field=within or "data",
        )
    parsed: dict[str, Any] = dict(data) if free_form else {}
    for name, spec in declared.items():
        value = data.get(name)
        if value is None:
            if spec.required:
                raise missing(spec, name, within)
            parsed[name] = spec.default
            continue
        value = spec.read(value, f"{within}.{name}" if within else name)
        if spec.required and value in ("", b"", (), {}):
            raise missing(spec, name, within)
        parsed[name] = value
    return parsed


def stands_in(path: str, value: Any) -> bool:
    """Whether a value only says again what stands in the request's path."""
    return isinstance(value, str) and f"/{value.strip('/')}/" in f"/{path}/"


def default_of(field: Field) -> Any:
    """What counts when a member is not sent, as JSON has it."""
    if isinstance(field.default, bytes):
        return base64.b64encode(field.default).decode()
    return list(field.default) if isinstance(field.default, tuple) else field.default


def schema_of(declared: Mapping[str, Field], *, free_form: bool = False) -> dict[str, Any]:
    """The JSON schema of an object with these members."""
    properties: dict[str, Any] = {}
    for name, spec in declared.items():
        described = {**spec.schema(), "description": spec.help}
        if (default := default_of(spec)) not in (None, "", []):
            described["default"] = default
        if spec.deprecated:
            described["deprecated"] = True
        if spec.secret:
            described["writeOnly"] = True
        properties[name] = described
    found: dict[str, Any] = {"type": "object", "properties": properties, "additionalProperties": free_form}
    required = [name for name, spec in declared.items() if spec.required]
    return found | ({"required": required} if required else {})


def missing(spec: Field, name: str, within: str = "") -> InvalidArgument:
    """The refusal of a request without a required member. within: see `parse`."""
    named = f"{within}.{name}" if within else name
    return InvalidArgument(f"{named} is missing: {spec.help[:1].lower()}{spec.help[1:]}", field=named)


def _integer(value: object, name: str, minimum: int, maximum: int) -> int:
    if isinstance(value, str) and _DECIMAL.fullmatch(value.removeprefix("-")):
        value = int(value)
    if isinstance(value, bool) or not isinstance(value, int):
        raise InvalidArgument(f"{name} must be an integer", field=name)
    if not minimum <= value <= maximum:
        raise InvalidArgument(f"{name} must be {minimum} to {maximum}", field=name)
    return value
