"""Parameter declarations, which drive parsing, validation, help and OpenAPI.

A `Field` converts a request value for the handler as leniently as Vault does: the CLI sends everything as a string,
hvac and Kubernetes operators send "" for unset values, and HCL encodes a map as a list of maps. null is the same as an
omitted parameter, which gets the field's `default`; for Vault's API, see `nulls_as_empty`. Every error is an
InvalidArgument that names the declared parameter and never includes the value.
"""

import base64
import binascii
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, ClassVar, NamedTuple

from holdfast.common.blank_lists import is_blank_list
from holdfast.common.durations import NEEDS_UNIT, lacks_unit, parse_seconds, whole_seconds
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER, NULL_PARAMETER, UNDECODABLE
from holdfast.core.plugin.internal.labels import label_of
from holdfast.core.plugin.presentation import Format, Reference
from holdfast.proto.errors import InvalidArgument

INTEGER_MAX = 2**63 - 1
"""The largest integer that is accepted unless a field says otherwise."""

DURATION_S_MAX = 100 * 366 * 86_400
"""The maximum duration in seconds: about a century."""

_DECIMAL = re.compile(r"[0-9]{1,19}", re.ASCII)
_BOOLEANS = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False, "": False}


def coerce_text(value: Any) -> Any:
    """Convert a number or a boolean to a string, as Vault does. Return any other value unchanged.

    A fraction keeps its spelling in the request (`json_codec.SpelledFloat`): 1.10 becomes "1.10".
    """
    if isinstance(value, float):
        return str(value)
    return str(int(value)) if isinstance(value, int) else value


def coerce_map(value: Any) -> Any:
    """Merge a list of maps into one map, as Vault does. Return any other value unchanged."""
    if isinstance(value, list) and all(isinstance(item, dict) for item in value):
        return {key: member for item in value for key, member in item.items()}
    return value


def coerce_pairs(value: Any) -> Any:
    """Convert `KEY=VALUE`, or a list of such strings, to a map. Return any other value unchanged, such as JSON text."""
    pairs = [value] if isinstance(value, str) and not value.lstrip().startswith("{") else value
    if isinstance(pairs, list | tuple) and all(isinstance(pair, str) and "=" in pair for pair in pairs):
        return dict(pair.split("=", 1) for pair in pairs)
    return value


EMPTY: Any = object()
"""As `Field.null_value`: the empty value of the parameter's type."""


@dataclass(frozen=True)
class NotNull:
    """As `Field.null_value`: null is rejected, because the empty value that Vault reads it as is invalid.

    unless_captured: a capture of the path that takes precedence over the parameter, which is then ignored.
    """

    unless_captured: str = ""


class NullMap(dict[str, Any]):
    """A parameter's value after null has cleared it, where a read tells null from empty. Vault does so for maps."""


class FormHints(NamedTuple):
    """What a form needs to know about a parameter of a stored object, beyond the schema of a write."""

    initial: Any
    """The value that a new object has if the parameter is omitted."""
    required_to_create: bool
    has_effect: bool


@dataclass(frozen=True, kw_only=True)
class Field(ABC):
    """The declaration of one parameter. To add a type, subclass it and implement `read` and `schema`.

    help: a one-sentence description.
    required: reject a request that omits the parameter or sends it empty.
    default: the value for an omitted parameter. It must not be modified.
    secret: the value is sensitive. Help and the OpenAPI document say so.
    deprecated: the name of the replacement; empty if the parameter is not deprecated.
    instead_of: the parameter that this one sets in another form. A policy that denies that one denies this one.
    hints: for the web UI. `declared.parameters` derives them.
    """

    help: str = field(kw_only=False)
    required: bool = False
    default: Any = None
    secret: bool = False
    deprecated: str = ""
    instead_of: str = ""
    hints: FormHints | None = None
    null_value: Any = EMPTY
    """What null stands for on Vault's API. None: an omitted parameter. `EMPTY`: see `nulls_as_empty`."""
    restricts: bool | Callable[[Any], bool] | None = None
    """Whether a stored value, or which, is a restriction. None: `internal/restricting_parameters.py` derives it."""
    label: str = ""
    """The label in a form, if the one that `labels.label_of` derives from the name is not clear."""
    value_format: Format | None = None
    refers_to: Reference | None = None
    prominent: bool = False
    """Whether a long form shows it with the first parameters, instead of under "More options"."""

    kind: ClassVar[str] = "any"
    """The type's name in help."""
    null_is_empty: ClassVar[bool] = False
    """Whether null is read as "" instead of as an omitted parameter."""

    @abstractmethod
    def read(self, value: Any, name: str) -> Any:
        """Parse a non-null value. Raises InvalidArgument without including the value. name: the parameter's name in
        errors.
        """

    @abstractmethod
    def schema(self) -> dict[str, Any]:
        """Return the JSON Schema (2020-12) of accepted values, without the description and default."""

    def effective(self, value: Any) -> Any:
        """Return the value that applies, for a type whose `read` keeps the client's spelling (`declared.py`)."""
        return value

    def unwrapped(self) -> Field:
        """Return the declaration of the value's structure. A type that wraps another declaration returns that one."""
        return self


@dataclass(frozen=True, kw_only=True)
class Text(Field):
    """A string, or a number or boolean that is converted to one; "" if omitted.

    bytes_max: the maximum length in UTF-8 bytes.
    choices: the allowed values besides "", if restricted.
    pattern: a regular expression that a non-empty value must match completely.
    rule: describes the pattern in errors, after "must be".
    """

    default: Any = ""
    bytes_max: int = 1024
    choices: tuple[str, ...] = ()
    pattern: str = ""
    rule: str = ""
    kind: ClassVar[str] = "string"

    def read(self, value: Any, name: str) -> Any:
        if not isinstance(value, str):
            value = coerce_text(value)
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
        result: dict[str, Any] = {"type": "string"}
        if self.choices:
            result["enum"] = [*self.choices] if self.required else ["", *self.choices]
        if self.secret:
            result["format"] = "password"
        return result


@dataclass(frozen=True, kw_only=True)
class Integer(Field):
    """An integer, or a decimal string; None if omitted. "" is 0, or the default if 0 is out of range."""

    minimum: int = 0
    maximum: int = INTEGER_MAX
    kind: ClassVar[str] = "integer"

    def read(self, value: Any, name: str) -> Any:
        if value == "":
            return 0 if self.minimum <= 0 else self.default
        return _integer(value, name, self.minimum, self.maximum)

    def schema(self) -> dict[str, Any]:
        result: dict[str, Any] = {"type": "integer", "minimum": self.minimum}
        return result if self.maximum == INTEGER_MAX else result | {"maximum": self.maximum}


@dataclass(frozen=True, kw_only=True)
class Boolean(Field):
    """A boolean, also written as "true", "t" or 1 and as "false", "f", 0 or ""; None if omitted."""

    kind: ClassVar[str] = "boolean"

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, bool):
            return value
        if isinstance(text := coerce_text(value), str) and text.lower() in _BOOLEANS:
            return _BOOLEANS[text.lower()]
        raise InvalidArgument(f"{name} must be true or false", field=name)

    def schema(self) -> dict[str, Any]:
        return {"type": "boolean"}


@dataclass(frozen=True, kw_only=True)
class Duration(Field):
    """A number of seconds, or a Go duration such as "3h25m19s" (also "30d"); None if omitted. "" is 0.

    maximum: in seconds. exact: keep fractions of a second. Otherwise they are dropped, but 500ms is one second.
    """

    maximum: int = DURATION_S_MAX
    exact: bool = False
    null_value: Any = None
    value_format: Format | None = Format.DURATION
    kind: ClassVar[str] = "duration"

    def read(self, value: Any, name: str) -> Any:
        """Return seconds: an int, or a float if `exact` is set."""
        seconds: int | float
        if value == "":
            seconds = 0
        elif isinstance(value, str) and (given := parse_seconds(value, bare=False)) is not None:
            seconds = float(given) if self.exact else whole_seconds(given)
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
class Retention(Duration):
    """A duration after which data is deleted. It rejects `30`, meant as days, and `30ms`, meant as minutes.

    takes_integers: accept any JSON integer as seconds, because Vault's clients cannot send a unit.
    """

    takes_integers: bool = False

    def read(self, value: Any, name: str) -> Any:
        seconds = super().read(value, name)
        if lacks_unit(value) and not (self.takes_integers and isinstance(value, int)):
            raise InvalidArgument(f"{name} {NEEDS_UNIT}", field=name)
        if isinstance(value, str) and 0 < (parse_seconds(value) or 0) < 1:
            raise InvalidArgument(
                f"{name} must be at least one second: m means minutes, and ms milliseconds", field=name
            )
        return seconds


class IfEmpty(Enum):
    """What an empty list means. That decides how a blank list is read: one whose entries are all blank."""

    NOTHING = auto()
    """It grants, selects or sets nothing, so a blank list is read as an empty one."""
    EVERYTHING = auto()
    """It allows or inherits everything, or lifts a requirement, so a blank list is never read as an empty one."""


_JSON_LIST = r"""\[\s*["'].*["']\s*,?\s*\]"""
_LIST_IN_ENTRY = re.compile(rf"\s*{_JSON_LIST}\s*", re.DOTALL)
_LIST_IN_TEXT = re.compile(
    rf"""["']?(?:{_JSON_LIST}|\[(?![0-9A-Fa-f]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f.]*\])[^][]*\])["']?""", re.DOTALL
)
"""A list in JSON, also after a shell has removed its quotes, as in `[a,b]`. An IPv6 address in brackets is none."""
_QUOTED_TEXT = re.compile(r"""(["']).*\1""", re.DOTALL)

BLANK = ("",)
"""A blank list that `Texts.keeps_blank` has kept. The handler must grant nothing for it."""


@dataclass(frozen=True, kw_only=True)
class Texts(Field):
    """A list of strings or a comma-separated string, parsed to a tuple without empty items; () if omitted.

    distinct: remove duplicates. choices: the allowed values, if restricted.
    if_empty: what an empty list means. Every built-in list declares it; None is read like `IfEmpty.NOTHING`.
    keeps_blank: with `IfEmpty.EVERYTHING`, read a blank list as `BLANK` instead of rejecting it.
    verbatim: an entry may be any text, so brackets and quotes are not taken for a list in another syntax.
    """

    default: Any = ()
    verbatim: bool = False
    if_empty: IfEmpty | None = None
    keeps_blank: bool = False
    count_max: int = 1000
    distinct: bool = True
    choices: tuple[str, ...] = ()
    value_format: Format | None = Format.NAMES
    kind: ClassVar[str] = "list of strings"

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, str):
            items = [item.strip() for item in value.split(",", self.count_max)]
        elif isinstance(value, list | tuple):
            items = ["" if item is None else coerce_text(item) for item in value[: self.count_max + 1]]
        else:
            items = [] if value == {} else [coerce_text(value)]
        if not all(isinstance(item, str) for item in items):
            raise InvalidArgument(f"{name} must be a list of strings", field=name)
        if len(items) > self.count_max:
            raise InvalidArgument(f"{name} has over {self.count_max} strings", field=name)
        if self.check_blank(value, name):
            return BLANK
        if value and not self.verbatim:
            self.check_syntax(value, name)
        result = tuple(item for item in (dict.fromkeys(items) if self.distinct else items) if item)
        if self.choices and not set(result) <= set(self.choices):
            raise InvalidArgument(f"{name} may contain only {', '.join(self.choices)}", field=name)
        return result

    def check_syntax(self, value: Any, name: str) -> None:
        """Raise InvalidArgument for brackets or quotes that would become part of the entries, which then match nothing.

        Such a text is not parsed as JSON, because a policy's parameter constraints would not see its entries.
        """
        if isinstance(value, str):
            text = value.strip()
            is_quoted = self.value_format is Format.NAMES and _QUOTED_TEXT.fullmatch(text)
            is_wrong = bool(is_quoted or _LIST_IN_TEXT.fullmatch(text))
        elif isinstance(value, list | tuple):
            is_wrong = any(map(_LIST_IN_ENTRY.fullmatch, [entry for entry in value if type(entry) is str]))
        else:
            return
        if is_wrong:
            raise InvalidArgument(
                f"{name} is a string with brackets or quotes, which would become part of its entries: write"
                f' {name}=a,b without them, or send a list in a JSON body, as in {{"{name}": ["a", "b"]}}',
                field=name,
            )

    def check_blank(self, value: Any, name: str) -> bool:
        """Return whether a value is a blank list that must be kept. Raises InvalidArgument if it is rejected."""
        if self.if_empty is not IfEmpty.EVERYTHING or not is_blank_list(value):
            return False
        if not self.keeps_blank:
            raise InvalidArgument(
                f"{name} has only blank entries, and an empty list would not restrict anything: check for an unset"
                ' variable, or send [] or "" if the list should be empty',
                field=name,
                details={"blank_list": name},
            )
        return True

    def schema(self) -> dict[str, Any]:
        item: dict[str, Any] = {"type": "string"} | ({"enum": [*self.choices]} if self.choices else {})
        return {"type": ["array", "string"], "items": item}


@dataclass(frozen=True, kw_only=True)
class Integers(Field):
    """A list of integers, one integer or a comma-separated string, parsed to a tuple; () if omitted."""

    default: Any = ()
    minimum: int = 0
    maximum: int = INTEGER_MAX
    count_max: int = 1000
    value_format: Format | None = Format.NAMES
    kind: ClassVar[str] = "list of integers"

    def read(self, value: Any, name: str) -> Any:
        if value == "":
            return ()
        if isinstance(value, str):
            items: list[Any] = [item.strip() for item in value.split(",", self.count_max)]
        else:
            items = value if isinstance(value, list) else [value]
        if len(items) > self.count_max:
            raise InvalidArgument(f"{name} has over {self.count_max} numbers: send several requests", field=name)
        return tuple(_integer(item, name, self.minimum, self.maximum) for item in items)

    def schema(self) -> dict[str, Any]:
        return {"type": ["array", "string", "integer"], "items": {"type": "integer", "minimum": self.minimum}}


@dataclass(frozen=True, kw_only=True)
class Object(Field):
    """A JSON object, or a list of objects that are merged, parsed to a dict; None if omitted.

    members: the allowed fields, parsed like request parameters; None for any.
    values: the type of every value; None for any.
    count_max: the maximum number of keys.
    key_bytes_max: the maximum length of a key.
    pairs: also accept `KEY=VALUE` strings, which a command line can send.
    """

    members: Mapping[str, Field] | None = None
    values: Field | None = None
    count_max: int | None = None
    key_bytes_max: int | None = None
    pairs: bool = False
    kind: ClassVar[str] = "object"

    def read(self, value: Any, name: str) -> Any:
        value = coerce_map(coerce_pairs(value) if self.pairs else value)
        if isinstance(value, str) and value.lstrip().startswith("{"):
            raise InvalidArgument(
                f"{name} must be a JSON object, but KEY=VALUE and KEY=@FILE send a string. Put all parameters in one"
                " JSON file, and pass it as @FILE",
                field=name,
            )
        if not isinstance(value, dict):
            forms = "a JSON object or KEY=VALUE" if self.pairs else "a JSON object"
            raise InvalidArgument(f"{name} must be {forms}", field=name)
        if self.members is not None:
            return parse(value, self.members, within=name)
        if self.count_max is not None and len(value) > self.count_max:
            raise InvalidArgument(f"{name} has over {self.count_max} keys", field=name)
        longest = self.key_bytes_max
        if longest is not None and any(not 0 < len(key.encode(errors="surrogatepass")) <= longest for key in value):
            raise InvalidArgument(f"a key in {name} is empty or over {longest} bytes long", field=name)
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
        result: dict[str, Any] = {"type": "object"}
        if self.values is not None:
            result["additionalProperties"] = self.values.schema()
        return result


@dataclass(frozen=True, kw_only=True)
class OtherParameters(Object):
    """An object that also receives the undeclared parameters that a request may ignore. They still cause a warning."""


@dataclass(frozen=True, kw_only=True)
class Json(Field):
    """Any JSON value except null; None if omitted."""

    kind: ClassVar[str] = "JSON"

    def read(self, value: Any, name: str) -> Any:  # noqa: ARG002  (the form of Field)
        return value

    def schema(self) -> dict[str, Any]:
        return {}


@dataclass(frozen=True, kw_only=True)
class Base64(Field):
    """Bytes, sent as base64 (RFC 4648, section 4) with optional line breaks; None if omitted.

    bytes_max: the maximum decoded length.
    """

    bytes_max: int = 65_536
    kind: ClassVar[str] = "base64"

    def read(self, value: Any, name: str) -> Any:
        try:
            if not isinstance(value, str):
                raise ValueError
            if "\n" in value:
                value = value.replace("\r", "").replace("\n", "")
            if len(value) > (self.bytes_max + 2) // 3 * 4:
                raise ValueError
            decoded = decode_padded(value)
        except ValueError, binascii.Error:
            # Not chained: the cause may quote the value.
            raise InvalidArgument(
                f"{name} must be base64 of at most {self.bytes_max} bytes", field=name, details=UNDECODABLE
            ) from None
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
    """Parse request data: every declared parameter and, with `free_form`, the undeclared ones unchanged.

    within: the parent parameter, for a nested object. path: the request's path.

    Raises InvalidArgument that names the parameter. An undeclared parameter is never named, because a client that
    forgets a level of nesting sends a secret's keys here. An undeclared parameter that is empty (null, false, 0 or "")
    or repeats part of the path is ignored, because Vault's clients send every parameter that they know.
    """
    if not free_form and any(
        value and not repeats_path(path, value) for name, value in data.items() if name not in declared
    ):
        takes = ", ".join(declared) or "none"
        raise InvalidArgument(
            f"{within} takes: {takes}"
            if within
            else f"the request has an unsupported parameter; the operation takes: {takes}",
            field=within or "data",
        )
    parsed: dict[str, Any] = dict(data) if free_form else {}
    for name, spec in declared.items():
        value = data.get(name)
        if value is None and spec.null_is_empty and name in data:
            value = ""
        if value is None:
            if spec.required:
                raise missing(spec, name, within)
            parsed[name] = spec.default
            continue
        value = spec.read(value, f"{within}.{name}" if within else name)
        if spec.required and (value in ("", b"", (), {}) or data[name] == ""):
            raise missing(spec, name, within)
        parsed[name] = data[name] if not value and type(data.get(name)) is NullMap else value
    return parsed


def nulls_as_empty(
    data: Mapping[str, Any], declared: Mapping[str, Field], *, clears: bool, captures: Container[str]
) -> dict[str, Any]:
    """Replace each null that does not count as an omitted parameter. Raises InvalidArgument.

    Vault reads null as the zero value of the parameter's type. In an action, that mostly has the effect of omitting
    the parameter, so only the exceptions declare a `null_value`. In a stored object, a zero value can lift a
    restriction, so null clears only what grants or describes. `pipeline/restriction_guard.py` rejects a null for a
    stored restriction.

    clears: the request writes a stored object. captures: the names of the path's captures.
    """
    result = dict(data)
    for name, value in data.items():
        if value is not None or (spec := declared.get(name)) is None:
            continue
        if isinstance(spec.null_value, NotNull):
            if spec.null_value.unless_captured not in captures:
                raise not_null(name)
        elif spec.required:
            continue
        elif spec.null_value is not EMPTY or (clears and _restricts_nothing(name, spec)):
            result[name] = _null_value(spec)
        elif clears and initial_value(spec) is True:  # either reading may allow more than the client intends
            raise not_null(name)
    return result


DESCRIPTIVE = frozenset({"custom_metadata", "data", "description", "metadata", "options"})
"""The parameters that describe an object or hold a secret, in every engine that has them."""


def _restricts_nothing(name: str, spec: Field) -> bool:
    return name in DESCRIPTIVE or (isinstance(spec, Texts) and spec.if_empty is IfEmpty.NOTHING)


def initial_value(spec: Field) -> Any:
    """Return the value that a new object gets if a parameter is omitted; None if only the handler knows it."""
    return spec.default if spec.hints is None else spec.hints.initial


def not_null(name: str) -> InvalidArgument:
    """Return the error for a parameter that must not be null."""
    return InvalidArgument(
        f"{name} must not be null: send a value, or omit the parameter", field=name, details=NULL_PARAMETER
    )


def _null_value(spec: Field) -> Any:
    return empty_value(spec) if spec.null_value is EMPTY else spec.null_value


def empty_value(spec: Field) -> Any:
    """Return the zero value of a parameter's type, or None if it has none."""
    types = spec.schema().get("type", "")
    empty = _EMPTY.get(types if isinstance(types, str) else types[0])
    return None if empty is None else empty()


_EMPTY: Mapping[str, type] = {"string": str, "integer": int, "boolean": bool, "array": list, "object": NullMap}


def repeats_path(path: str, value: Any) -> bool:
    """Return whether a value only repeats segments of the request's path."""
    return isinstance(value, str) and f"/{value.strip('/')}/" in f"/{path}/"


def default_of(field: Field) -> Any:
    """Return a field's default as a JSON value."""
    if isinstance(field.default, bytes):
        return base64.b64encode(field.default).decode()
    return list(field.default) if isinstance(field.default, tuple) else field.default


def form_schema(name: str, spec: Field) -> dict[str, Any]:
    """Return a parameter's JSON Schema with its label, format and reference."""
    schema = {**spec.schema(), "title": spec.label or label_of(name)}
    if spec.value_format:
        schema["x-holdfast-format"] = spec.value_format.value
    if spec.refers_to:
        schema["x-holdfast-reference"] = spec.refers_to.describe()
    if spec.prominent:
        schema["x-holdfast-prominent"] = True
    return schema


def schema_of(declared: Mapping[str, Field], *, free_form: bool = False) -> dict[str, Any]:
    """Return the JSON Schema of an object with these parameters."""
    properties: dict[str, Any] = {}
    for name, spec in declared.items():
        described = {**form_schema(name, spec), "description": spec.help}
        if (default := default_of(spec)) not in (None, "", []):
            described["default"] = default
        if spec.deprecated:
            described["deprecated"] = True
        if spec.secret:
            described["writeOnly"] = True
        if spec.hints is not None:
            described |= _described_hints(spec, spec.hints)
        properties[name] = described
    result: dict[str, Any] = {"type": "object", "properties": properties, "additionalProperties": free_form}
    required = [name for name, spec in declared.items() if spec.required]
    return result | ({"required": required} if required else {})


def _described_hints(spec: Field, hints: FormHints) -> dict[str, Any]:
    extensions = {
        "x-holdfast-initial": None if spec.secret else default_of(replace(spec, default=hints.initial)),
        "x-holdfast-required-to-create": hints.required_to_create,
        "x-holdfast-no-effect": not hints.has_effect,
    }
    return {name: value for name, value in extensions.items() if value}


def missing(spec: Field, name: str, within: str = "") -> InvalidArgument:
    """Return the error for a missing required parameter. within: the parent parameter, if any."""
    full_name = f"{within}.{name}" if within else name
    starts_with_acronym = any(letter.isupper() for letter in spec.help.partition(" ")[0][1:])
    description = spec.help if starts_with_acronym else spec.help[:1].lower() + spec.help[1:]
    return InvalidArgument(f"{full_name} is missing: {description}", field=full_name, details=MISSING_PARAMETER)


def _integer(value: object, name: str, minimum: int, maximum: int) -> int:
    if isinstance(value, str) and _DECIMAL.fullmatch(value.removeprefix("-")):
        value = int(value)
    if isinstance(value, bool) or not isinstance(value, int):
        raise InvalidArgument(f"{name} must be an integer", field=name)
    if not minimum <= value <= maximum:
        raise InvalidArgument(f"{name} must be {minimum} to {maximum}", field=name)
    return value
