"""Parameter types that several engines share, and helpers for glob patterns and CIDR blocks."""

import ipaddress
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from holdfast.common import json_codec
from holdfast.common.passwords import without_final_newline
from holdfast.core.plugin import Field, IfEmpty, Object, Text, Texts
from holdfast.core.plugin.fields import BLANK, NullMap, coerce_map, coerce_pairs, coerce_text, schema_of
from holdfast.core.plugin.presentation import POLICY, Reference
from holdfast.core.request import PATH_BYTES_MAX
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.paths import check_name

POLICY_NAME_BYTES_MAX = 128
"""The maximum length of a policy name, in UTF-8 bytes."""


def names_policy(name: str) -> bool:
    """Return whether a policy name is valid. A token with an invalid name would fail the lookup on every request."""
    return (
        {"", ".", ".."}.isdisjoint(name.split("/"))
        and name.isprintable()
        and len(name.encode()) <= POLICY_NAME_BYTES_MAX
    )


def matches(pattern: str, text: str) -> bool:
    """Return whether a string matches a pattern in which `*` matches anything."""
    parts = pattern.split("*")
    if len(parts) == 1:
        return pattern == text
    if not (text.startswith(parts[0]) and text.endswith(parts[-1]) and len(text) >= len(parts[0]) + len(parts[-1])):
        return False
    at, end = len(parts[0]), len(text) - len(parts[-1])
    for part in parts[1:-1]:
        index = text.find(part, at, end)
        if index < 0:
            return False
        at = index + len(part)
    return True


def contained(remote_address: str, cidrs: Sequence[str]) -> bool:
    """Return whether "host:port" is in one of the CIDR blocks. An empty list allows every address."""
    if not cidrs:
        return True
    host = remote_address.rpartition(":")[0].strip("[]")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    return any(address in ipaddress.ip_network(cidr) for cidr in cidrs)


def inside(cidr: str, bound: str) -> bool:
    """Return whether a CIDR block is a subnet of another."""
    item, other = ipaddress.ip_network(cidr), ipaddress.ip_network(bound)
    if isinstance(item, ipaddress.IPv4Network):
        return isinstance(other, ipaddress.IPv4Network) and item.subnet_of(other)
    return isinstance(other, ipaddress.IPv6Network) and item.subnet_of(other)


def common(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...] | None:
    """Return the intersection of two CIDR lists, or None if they are disjoint. An empty list means all addresses."""
    if not first or not second:
        return first or second
    both = [cidr for cidr in first if any(inside(cidr, bound) for bound in second)]
    both += [cidr for cidr in second if cidr not in both and any(inside(cidr, bound) for bound in first)]
    return tuple(both) or None


@dataclass(frozen=True, kw_only=True)
class Policies(Texts):
    """Policy names: lowercased, deduplicated and sorted. as_written: `read` leaves that to `effective`."""

    count_max: int = 256
    distinct: bool = False
    as_written: bool = False
    refers_to: Reference | None = POLICY
    kind: ClassVar[str] = "list of policies"

    def effective(self, value: Any) -> Any:
        return tuple(sorted({text.strip().lower() for text in value} - {""}))

    def read(self, value: Any, name: str) -> Any:
        written = super().read(value, name)
        if written == BLANK:
            return BLANK
        names = self.effective(written)
        if not all(map(names_policy, names)):
            raise InvalidArgument(
                f"{name} must be policy names of up to {POLICY_NAME_BYTES_MAX} bytes of printable characters,"
                ' with "/" only between other characters',
                field=name,
            )
        return written if self.as_written else names


@dataclass(frozen=True, kw_only=True)
class Networks(Texts):
    """CIDR blocks (RFC 4632). A plain address is a block with only that address.

    By default, an empty list means every address, as it does for `contained`.
    as_written: `read` keeps the spelling, and `effective` returns the blocks.
    bare_hosts: in that spelling a single address has no prefix length, as in Vault's `token_bound_cidrs`.
    """

    count_max: int = 256
    if_empty: IfEmpty | None = IfEmpty.EVERYTHING
    as_written: bool = False
    bare_hosts: bool = False
    kind: ClassVar[str] = "list of networks"

    def effective(self, value: Any) -> Any:
        return tuple(str(ipaddress.ip_network(text, strict=False)) for text in value)

    def read(self, value: Any, name: str) -> Any:
        written = super().read(value, name)
        try:
            blocks = self.effective(written)
        except ValueError:
            raise InvalidArgument(f"{name} must be networks such as 10.0.0.0/8, or addresses", field=name) from None
        if self.bare_hosts:
            written = tuple(map(without_host_prefix, written))
        return written if self.as_written else blocks


def without_host_prefix(block: str) -> str:
    """Return a CIDR block as Vault spells it: a single address has no prefix length."""
    host = ipaddress.ip_interface(block)
    return str(host.ip if host.network.num_addresses == 1 else host)


@dataclass(frozen=True, kw_only=True)
class Metadata(Field):
    """A map of strings: an object, an object as a JSON string, or `name=value` strings from the CLI; None if omitted.

    bytes_max: the limit for all keys and values together. key_bytes_max, value_bytes_max: the limits for each.
    """

    count_max: int = 64
    bytes_max: int = 16 * 1024
    key_bytes_max: int = 16 * 1024
    value_bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "map of strings"

    def read(self, value: Any, name: str) -> Any:
        mapping = _parse_mapping(value)
        if mapping is None or not all(isinstance(text, str) for text in mapping.values()):
            raise InvalidArgument(f"{name} must be a map of strings", field=name)
        if len(mapping) > self.count_max:
            raise InvalidArgument(f"{name} can have at most {self.count_max} keys", field=name)
        sizes = [(_size(key), _size(text)) for key, text in mapping.items()]
        if not all(0 < key <= self.key_bytes_max for key, _ in sizes):
            raise InvalidArgument(f"a key in {name} must have 1 to {self.key_bytes_max} bytes", field=name)
        if not all(text <= self.value_bytes_max for _, text in sizes):
            raise InvalidArgument(f"a value in {name} can have at most {self.value_bytes_max} bytes", field=name)
        if sum(map(sum, sizes)) > self.bytes_max:
            raise InvalidArgument(f"{name} is over {self.bytes_max} bytes long", field=name)
        return mapping

    def schema(self) -> dict[str, Any]:
        return {
            "type": ["object", "array", "string"],
            "additionalProperties": {"type": "string"},
            "items": {"type": "string"},
        }


def _parse_mapping(value: Any) -> dict[str, Any] | None:
    if isinstance(value, str) and value.lstrip().startswith("{"):
        try:
            value = json.loads(value)
        except ValueError, RecursionError:
            return None
    value = {} if value == "" else coerce_map(coerce_pairs(value))
    return {key: coerce_text(item) for key, item in value.items()} if isinstance(value, dict) else None


def _size(text: str) -> int:
    return len(text.encode(errors="surrogatepass"))


@dataclass(frozen=True, kw_only=True)
class Objects(Field):
    """A list of objects with the same fields, parsed to a tuple of dicts; () if omitted."""

    default: Any = ()
    members: Mapping[str, Field]
    count_max: int = 1000
    kind: ClassVar[str] = "list of objects"

    def read(self, value: Any, name: str) -> Any:
        if not isinstance(value, list | tuple) or len(value) > self.count_max:
            raise InvalidArgument(f"{name} must be a list of at most {self.count_max} objects", field=name)
        one = Object(self.help, members=self.members)
        return tuple(one.read(item, name) for item in value)

    def schema(self) -> dict[str, Any]:
        return {"type": "array", "items": schema_of(self.members), "maxItems": self.count_max}


@dataclass(frozen=True, kw_only=True)
class Options(Object):
    """A map of options, with numbers and booleans converted to strings; None if omitted."""

    pairs: bool = True
    kind: ClassVar[str] = "map of strings"

    def read(self, value: Any, name: str) -> Any:
        mapping = super().read(value, name)
        if not all(isinstance(item, str | int | bool) for item in mapping.values()):
            raise InvalidArgument(f"a value in {name} is not a string, a number or a boolean", field=name)
        return {key: str(item).lower() if isinstance(item, bool) else str(item) for key, item in mapping.items()}

    def schema(self) -> dict[str, Any]:
        return {"type": "object", "additionalProperties": {"type": ["string", "integer", "boolean"]}}


@dataclass(frozen=True, kw_only=True)
class Defaulted(Text):
    """A string for which "" means `fallback`, while a read still returns "" (`declared.py`)."""

    fallback: str

    def effective(self, value: Any) -> Any:
        return value or self.fallback


@dataclass(frozen=True, kw_only=True)
class Password(Text):
    """A password or a similar credential that another system checks. A final newline is not part of it."""

    secret: bool = True

    def read(self, value: Any, name: str) -> Any:
        text = super().read(value, name)
        password = without_final_newline(text)
        if text and not password:
            raise InvalidArgument(f"{name} is only a line break: check for an unset variable", field=name)
        return password


@dataclass(frozen=True, kw_only=True)
class JsonText(Text):
    """A JSON object, sent as an object or as a string and parsed to compact JSON; "" if omitted.

    if_empty: what "" means. With `IfEmpty.EVERYTHING`, a string of white space is rejected instead of read as "".
    """

    if_empty: IfEmpty | None = None
    bytes_max: int = 64 * 1024
    kind: ClassVar[str] = "JSON object"

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, NullMap):
            return ""
        if isinstance(value, str):
            text = super().read(value, name).removeprefix("\ufeff").strip()
            if value and not text and self.if_empty is IfEmpty.EVERYTHING:
                raise InvalidArgument(
                    f'{name} has only white space: check for an unset variable, or send "" if it should be empty',
                    field=name,
                )
            if not text:
                return ""
            value = json_codec.parse_object(text.encode(errors="surrogatepass"), field=name)
        if not isinstance(value, dict):
            raise InvalidArgument(f"{name} must be a JSON object", field=name)
        return json_codec.encode(value, field=name, bytes_max=self.bytes_max).decode()

    def schema(self) -> dict[str, Any]:
        return {"type": ["string", "object"]}


@dataclass(frozen=True, kw_only=True)
class After(Text):
    """A list cursor: the last key of the previous page, or "" for the first page."""

    help: str = field(default="The last key of the previous page.", kw_only=False)

    def read(self, value: Any, name: str) -> Any:
        after = super().read(value, name)
        if after:
            _check_segments([after.removesuffix("/")], name)
        return after


@dataclass(frozen=True, kw_only=True)
class PathPattern(Text):
    """A path, optionally ending in the wildcard "*"; "" for every path."""

    def read(self, value: Any, name: str) -> Any:
        return _path_pattern(super().read(value, name), name)


@dataclass(frozen=True, kw_only=True)
class PathPatterns(Texts):
    """A list of path patterns."""

    def read(self, value: Any, name: str) -> Any:
        return tuple(_path_pattern(path, name) for path in super().read(value, name))


def _path_pattern(path: str, name: str) -> str:
    whole = path.removesuffix("*").removesuffix("/")
    if _size(path) > PATH_BYTES_MAX:
        raise InvalidArgument(f"{name} is over {PATH_BYTES_MAX} bytes long", field=name)
    if "*" in whole or path.startswith("/"):
        raise InvalidArgument(f'{name} must not begin with "/", and may contain "*" only at the end', field=name)
    _check_segments(whole.split("/") if whole else (), name)
    return path


def _check_segments(segments: Sequence[str], name: str) -> None:
    for segment in segments:
        try:
            check_name(segment)
        except InvalidArgument as error:
            raise InvalidArgument(f"{name} is invalid: {error.message}", field=name) from None
