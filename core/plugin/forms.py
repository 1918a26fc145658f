"""Forms of members that several engines have, whether a text is as a pattern says, and whether an address is in one of
some networks."""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from holdfast.common import json_codec
from holdfast.core.plugin import Field, Object, Text, Texts
from holdfast.core.plugin.fields import schema_of
from holdfast.core.request import PATH_BYTES_MAX
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.paths import check_name

POLICY_NAME_BYTES_MAX = 128
"""The longest name of a policy, in bytes of UTF-8."""


def names_policy(name: str) -> bool:
    """Whether a policy can have a name. Who was given another could ask for nothing: it is looked for with every
    request."""
    return (
        name not in ("", ".", "..")
        and "/" not in name
        and name.isprintable()
        and len(name.encode()) <= POLICY_NAME_BYTES_MAX
    )


def matches(pattern: str, text: str) -> bool:
    """Whether a text is what a pattern says, in which each * stands for anything."""
    parts = pattern.split("*")
    if len(parts) == 1:
        return pattern == text
    if not (text.startswith(parts[0]) and text.endswith(parts[-1]) and len(text) >= len(parts[0]) + len(parts[-1])):
        return False
    at, end = len(parts[0]), len(text) - len(parts[-1])
    for part in parts[1:-1]:
        found = text.find(part, at, end)
        if found < 0:
            return False
        at = found + len(part)
    return True


def contained(remote_address: str, cidrs: Sequence[str]) -> bool:
    """Whether "host:port" is in one of some networks; always when there are none."""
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
    """Whether a network is part of another one."""
    one, other = ipaddress.ip_network(cidr), ipaddress.ip_network(bound)
    if isinstance(one, ipaddress.IPv4Network):
        return isinstance(other, ipaddress.IPv4Network) and one.subnet_of(other)
    return isinstance(other, ipaddress.IPv6Network) and one.subnet_of(other)


def common(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...] | None:
    """The networks that are in both of two lists, of which an empty one stands for all; None where there are none."""
    if not first or not second:
        return first or second
    both = [cidr for cidr in first if any(inside(cidr, bound) for bound in second)]
    both += [cidr for cidr in second if cidr not in both and any(inside(cidr, bound) for bound in first)]
    return tuple(both) or None


@dataclass(frozen=True, kw_only=True)
class Policies(Texts):
    """Names of policies, each once, in lower case and in order."""

    count_max: int = 256
    kind: ClassVar[str] = "list of policies"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        names = {text.strip().lower() for text in super().read(value, name)} - {""}
        if not all(map(names_policy, names)):
            raise InvalidArgument(
                f"{name} must be names of policies: up to {POLICY_NAME_BYTES_MAX} bytes of printable characters without"
                ' "/"',
                field=name,
            )
        return tuple(sorted(names))


@dataclass(frozen=True, kw_only=True)
class Networks(Texts):
    """Networks (RFC 4632); an address stands for itself alone."""

    count_max: int = 256
    kind: ClassVar[str] = "list of networks"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        try:
            return tuple(str(ipaddress.ip_network(text, strict=False)) for text in super().read(value, name))
        except ValueError:
            raise InvalidArgument(f"{name} must be networks such as 10.0.0.0/8, or addresses", field=name) from None


@dataclass(frozen=True, kw_only=True)
class Metadata(Field):
    """Strings by name: an object, one as JSON in a string, or texts `name=value` as commands send them; None when they
    are not sent. bytes_max: of all names and values together; key_bytes_max, value_bytes_max: of each."""

    count_max: int = 64
    bytes_max: int = 16 * 1024
    key_bytes_max: int = 16 * 1024
    value_bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "strings by name"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a dict of str."""
        given = _strings_by_name(value)
        if given is None or not all(isinstance(text, str) for text in given.values()):
            raise InvalidArgument(f"{name} must be strings by name", field=name)
        if len(given) > self.count_max:
            raise InvalidArgument(f"{name} may have {self.count_max} names", field=name)
        sizes = [(_size(key), _size(text)) for key, text in given.items()]
        if not all(0 < key <= self.key_bytes_max for key, _ in sizes):
            raise InvalidArgument(f"a name in {name} has 1 to {self.key_bytes_max} bytes", field=name)
        if not all(text <= self.value_bytes_max for _, text in sizes):
            raise InvalidArgument(f"a value in {name} has up to {self.value_bytes_max} bytes", field=name)
        if sum(map(sum, sizes)) > self.bytes_max:
            raise InvalidArgument(f"{name} is over {self.bytes_max} bytes long", field=name)
        return given

    def schema(self) -> dict[str, Any]:
        return {
            "type": ["object", "array", "string"],
            "additionalProperties": {"type": "string"},
            "items": {"type": "string"},
        }


def _strings_by_name(value: Any) -> dict[str, Any] | None:
    if isinstance(value, str) and value.lstrip().startswith("{"):
        try:
            value = json.loads(value)
        except (ValueError, RecursionError):
            return None
    if isinstance(value, str):
        value = [value] if value else []
    if isinstance(value, list | tuple) and all(isinstance(one, str) and "=" in one for one in value):
        return dict(one.split("=", 1) for one in value)
    return dict(value) if isinstance(value, dict) else None


def _size(text: str) -> int:
    return len(text.encode(errors="surrogatepass"))


@dataclass(frozen=True, kw_only=True)
class Objects(Field):
    """A list of objects, each with the same members: a tuple of dicts, () when it is not sent."""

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
    """Options by name, numbers and booleans as their text: a dict of str, None when they are not sent."""

    kind: ClassVar[str] = "strings by name"

    def read(self, value: Any, name: str) -> Any:
        given = super().read(value, name)
        if not all(isinstance(one, str | int | bool) for one in given.values()):
            raise InvalidArgument(f"one of {name} is not a string, a number or a boolean", field=name)
        return {key: str(one).lower() if isinstance(one, bool) else str(one) for key, one in given.items()}

    def schema(self) -> dict[str, Any]:
        return {"type": "object", "additionalProperties": {"type": ["string", "integer", "boolean"]}}


@dataclass(frozen=True, kw_only=True)
class JsonText(Text):
    """A JSON object, as text or as it is: its text without spaces between members, "" for none."""

    bytes_max: int = 64 * 1024
    kind: ClassVar[str] = "JSON object"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        if isinstance(value, str):
            text = super().read(value, name).removeprefix("\ufeff").strip()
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
    """Where a list goes on: the last name of the page before; "" for its beginning."""

    help: str = field(default="The last of the page before.", kw_only=False)

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        after = super().read(value, name)
        if after:
            _check_segments([after.removesuffix("/")], name)
        return after


@dataclass(frozen=True, kw_only=True)
class PathPattern(Text):
    """A path, or one with "*" at its end for all that begin so; "" for every path."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        return _path_pattern(super().read(value, name), name)


@dataclass(frozen=True, kw_only=True)
class PathPatterns(Texts):
    """Several of them."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        return tuple(_path_pattern(path, name) for path in super().read(value, name))


def _path_pattern(path: str, name: str) -> str:
    whole = path.removesuffix("*").removesuffix("/")
    if _size(path) > PATH_BYTES_MAX:
        raise InvalidArgument(f"{name} is over {PATH_BYTES_MAX} bytes long", field=name)
    if "*" in whole or path.startswith("/"):
        raise InvalidArgument(f'{name} begins with no "/", and has a "*" at its end only', field=name)
    _check_segments(whole.split("/") if whole else (), name)
    return path


def _check_segments(segments: Sequence[str], name: str) -> None:
    for segment in segments:
        try:
            check_name(segment)
        except InvalidArgument as error:
            raise InvalidArgument(f"{name} cannot be: {error.message}", field=name) from None
