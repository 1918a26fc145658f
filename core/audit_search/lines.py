"""Parses audit log lines, and decides whether they match a filter."""

import ipaddress
from collections.abc import Callable, Mapping
from functools import lru_cache
from operator import attrgetter
from os.path import commonprefix
from typing import Annotated, Any

import msgspec

from holdfast.core.audit_search.messages import (
    DENIED,
    ERROR,
    HASH_PREFIX,
    OUTCOME_UNKNOWN,
    SUCCESS,
    UNKNOWN,
    Entry,
    Filter,
    SecretReads,
)

FULL_LINE_BYTES_MAX = 64 * 1024
"""The longest log line that is returned whole."""

_EFFECTS_MAX = 16
"""The number of effects in an entry's summary."""

_CLEAR_VALUE_BYTES_MAX = 256
"""The longest unhashed parameter value that is part of a group's key. A longer one is treated as hashed."""

_OUTCOME_BY_ERROR = {"": SUCCESS, "PERMISSION_DENIED": DENIED, "UNAUTHENTICATED": DENIED, OUTCOME_UNKNOWN: UNKNOWN}

MALFORMED = (msgspec.MsgspecError, ValueError, RecursionError)
"""The errors that parsing a damaged line can raise."""


class Limit(msgspec.Struct, frozen=True, gc=False):
    """A set of policies that must allow a token's requests too: its creator's, or one with lapsed groups."""

    policies: tuple[str, ...] = ()
    entity_id: str = ""
    """The entity that fills the templates, if it is not the token's."""


class _Auth(msgspec.Struct, frozen=True, gc=False):
    client_token: str = ""
    accessor: str = ""
    accessor_hmac: str = ""
    display_name: str = ""
    policies: tuple[str, ...] = ()
    entity_id: str = ""
    identity_policies: tuple[str, ...] = ()
    token_namespace: str = ""
    limited_by: tuple[Limit, ...] = ()

    def is_subject_to(self, policy: str) -> bool:
        """Return whether the token has a policy, or is limited by it."""
        if policy in self.policies or policy in self.identity_policies:
            return True
        return any(policy in limit.policies for limit in self.limited_by)

    @property
    def hashed_accessor(self) -> str:
        """The accessor's hash, also on a device that records accessors in plaintext."""
        return self.accessor_hmac or self.accessor


class _Namespace(msgspec.Struct, frozen=True, gc=False):
    id: str = ""
    path: str = ""


class _Request(msgspec.Struct, frozen=True, gc=False):
    id: str = ""
    operation: str = ""
    path: str = ""
    namespace: _Namespace = _Namespace()
    data: msgspec.Raw = msgspec.field(default_factory=msgspec.Raw)
    remote_address: str = ""
    mount_point: str = ""
    mount_type: str = ""
    mount_accessor: str = ""
    wrap_ttl: int = 0


class _WrapInfo(msgspec.Struct, frozen=True, gc=False):
    ttl: int = 0
    awaits_approval: bool = False
    """On Vault's API, only recorded if the request asked for wrapping."""


class _Response(msgspec.Struct, frozen=True, gc=False):
    wrap_info: _WrapInfo = _WrapInfo()


class _Effect(msgspec.Struct, frozen=True, gc=False):
    name: str
    path: str


class _Chain(msgspec.Struct, frozen=True, gc=False):
    seq: int
    mac: str


class Line(msgspec.Struct, frozen=True, gc=False):
    """The fields of a log line that a search uses. An event has no `auth` and no `request`."""

    time: Annotated[str, msgspec.Meta(min_length=30, max_length=30)]
    type: str
    chain: _Chain
    node_id: str = ""
    event: str = ""
    auth: _Auth = _Auth()
    request: _Request = msgspec.field(default_factory=_Request)
    response: _Response = _Response()
    effects: tuple[_Effect, ...] = ()
    error: str = ""
    error_code: str = ""

    @property
    def reason(self) -> str:
        """The error's reason code. A line without `error_code` is in the older format, whose `error` is the code."""
        return self.error_code or self.error

    @property
    def id(self) -> str:
        """An identifier that is unique in the cluster, and that sorts the lines of one chain in their order."""
        return f"{self.chain.seq:012x}{self.chain.mac[:12]}"

    @property
    def operation(self) -> str:
        """The request's operation, or the event's name."""
        return self.request.operation or self.event

    @property
    def outcome(self) -> str:
        """One of OUTCOMES."""
        return _OUTCOME_BY_ERROR.get(self.reason, ERROR)

    @property
    def policies(self) -> tuple[str, ...]:
        """The caller's policies, including those from its entity and groups."""
        auth = self.auth
        return tuple(sorted({*auth.policies, *auth.identity_policies})) if auth.identity_policies else auth.policies

    def summarize(self, text: bytes) -> Entry:
        """Return the entry for a search result. text: the whole line, or b"" to omit it."""
        auth, request = self.auth, self.request
        return Entry(
            id=self.id,
            time=self.time,
            type=self.type,
            node=self.node_id,
            request_id=request.id,
            namespace=request.namespace.path,
            operation=self.operation,
            path=request.path,
            outcome=self.outcome,
            error=self.reason,
            display_name=auth.display_name,
            entity_id=auth.entity_id,
            accessor=auth.hashed_accessor,
            policies=self.policies,
            remote_address=request.remote_address,
            effects=[{"name": effect.name, "path": effect.path} for effect in self.effects[:_EFFECTS_MAX]],
            line=text if len(text) <= FULL_LINE_BYTES_MAX else b"",
        )

    def __repr__(self) -> str:
        return "<Line>"


parse_line: Callable[[bytes], Line] = msgspec.json.Decoder(Line).decode

_parse_parameters = msgspec.json.Decoder(dict[str, msgspec.Raw] | str | None).decode


def _describe_parameters(line: Line) -> str:
    """Return a request's parameters as JSON with HASH_PREFIX for each hashed value, or "" if they are one hash."""
    parameters = _parse_parameters(line.request.data or b"null") or {}
    if isinstance(parameters, str):
        return ""
    described = {
        name: value
        if len(value) <= _CLEAR_VALUE_BYTES_MAX and HASH_PREFIX.encode() not in bytes(value)
        else HASH_PREFIX
        for name, value in sorted(parameters.items())
    }
    return msgspec.json.encode(described).decode()


GROUP_FIELDS: Mapping[str, Callable[[Line], Any]] = {
    "namespace": attrgetter("request.namespace.path"),
    "path": attrgetter("request.path"),
    "operation": attrgetter("operation"),
    "outcome": attrgetter("outcome"),
    "error": attrgetter("reason"),
    "entity_id": attrgetter("auth.entity_id"),
    "display_name": attrgetter("auth.display_name"),
    "accessor": attrgetter("auth.hashed_accessor"),
    "remote_address": attrgetter("request.remote_address"),
    "node": attrgetter("node_id"),
    # The remaining fields are for access analysis.
    "policies": attrgetter("policies"),
    "token_namespace": attrgetter("auth.token_namespace"),
    "limited_by": lambda line: msgspec.json.encode(line.auth.limited_by).decode(),
    "parameters": _describe_parameters,
    "wrap_ttl": attrgetter("response.wrap_info.ttl"),
    "awaits_approval": lambda line: (
        line.response.wrap_info.awaits_approval if line.request.wrap_ttl else bool(line.response.wrap_info.ttl)
    ),
    "effect_paths": lambda line: tuple(effect.path for effect in line.effects),
    "minute": lambda line: line.time[:16],
}
"""The values by which entries can be grouped."""


def finds_unanswered(filter_: Filter) -> bool:
    """Return whether a request without a response can match a filter in place of that response."""
    return filter_.type == "response" and filter_.outcome in ("", UNKNOWN)


class Matcher:
    """Applies a filter.

    needles: byte strings that every matching line contains. They only save parsing: a line can contain a needle
        anywhere, for example in a parameter name, so `matches` decides.
    """

    def __init__(self, filter_: Filter) -> None:
        self.needles: list[bytes] = [b'{"time":"'] if filter_.type == "any" else []
        self._conditions: list[Callable[[Line], bool]] = []
        if finds_unanswered(filter_):  # the scanner passes only those requests that have no response
            self.needles.append(b'"type":"re')
            self._conditions.append(lambda line: line.type != "event")
        elif filter_.type != "any":
            self._require("type", filter_.type, f'"type":"{filter_.type}"'.encode())
        for attribute, value in (
            ("request.id", filter_.request_id),
            ("auth.entity_id", "" if filter_.merged_ids else filter_.entity_id),
            ("auth.display_name", filter_.display_name),
            ("auth.hashed_accessor", filter_.accessor),
            ("auth.client_token", filter_.token),
        ):
            if value:
                self._require(attribute, value, msgspec.json.encode(value))
        if filter_.merged_ids:
            entity_ids = frozenset((filter_.entity_id, *filter_.merged_ids))
            self._conditions.append(lambda line: line.auth.entity_id in entity_ids)
        if filter_.operation == "update":  # in the older format, a write that creates is logged as an update
            self.needles.append(b'ate","path":')
            self._conditions.append(
                lambda line: (
                    line.operation == "update" or (line.operation == "create" and bool(line.request.mount_type))
                )
            )
        elif filter_.operation:
            self._require("operation", filter_.operation, msgspec.json.encode(filter_.operation))
        if filter_.outcome:
            self._require("outcome", filter_.outcome, b"" if filter_.outcome in (SUCCESS, UNKNOWN) else b',"error')
        if policy := filter_.policy:
            self.needles.append(msgspec.json.encode(policy))
            self._conditions.append(lambda line: line.auth.is_subject_to(policy))
        if filter_.namespace or not filter_.recursive:
            self._require_namespace(filter_)
        if filter_.path:
            self._require_path(filter_)
        if filter_.reads is not None:
            self._require_reads(filter_.reads)
        if filter_.network:
            self._require_network(filter_.network)

    def matches(self, line: Line) -> bool:
        """Return whether a line meets every condition of the filter."""
        for condition in self._conditions:  # noqa: SIM110  (faster than a generator)
            if not condition(line):
                return False
        return True

    def _require(self, attribute: str, value: str, needle: bytes) -> None:
        get = attrgetter(attribute)
        self._conditions.append(lambda line: get(line) == value)
        if needle:
            self.needles.append(needle)

    def _require_namespace(self, filter_: Filter) -> None:
        def is_inside(line: Line) -> bool:
            namespace = line.request.namespace
            if namespace.path == filter_.namespace:  # a deleted namespace may have had the same path
                return not namespace.path or namespace.id == filter_.namespace_id
            return filter_.recursive and namespace.path.startswith(filter_.namespace)

        self._conditions.append(is_inside)
        if filter_.namespace:
            self.needles.append(_path_needle(filter_.namespace))

    def _require_path(self, filter_: Filter) -> None:
        """Require one of the spellings of a path. Either all or none of them end in "*"."""
        is_prefix = filter_.path.endswith("*")
        anywhere, in_child = (
            tuple(pattern.removesuffix("*" if is_prefix else "/") for pattern in patterns)
            for patterns in ((filter_.path, *filter_.other_paths), filter_.child_paths)
        )
        qualified = tuple(filter_.child + path for path in in_child)
        folders = {wanted: tuple(f"{path}/" for path in wanted) for wanted in (anywhere, qualified) if filter_.below}

        def is_among(path: str, wanted: tuple[str, ...]) -> bool:
            if is_prefix:
                return path.startswith(wanted) or f"{path}/" in wanted  # the folder's own path
            return path.removesuffix("/") in wanted or path.startswith(folders.get(wanted, ()))

        def is_wanted(line: Line, path: str) -> bool:
            return is_among(path, anywhere) or is_among(line.request.namespace.path + path, qualified)

        logged = anywhere + in_child
        needle = _path_needle(logged[0]) if len(logged) == 1 else _common_suffix_needle(logged)
        if needle := needle.removesuffix(b"/"):
            self.needles.append(needle)
        self._conditions.append(
            lambda line: is_wanted(line, line.request.path) or any(is_wanted(line, one.path) for one in line.effects)
        )

    def _require_reads(self, reads: SecretReads) -> None:
        """Require a served request to the mount. The scanner applies the range, because it needs the name anyway."""
        is_held, accessors = GROUP_FIELDS["awaits_approval"], ("", reads.accessor)
        self._conditions.append(lambda line: line.request.mount_accessor in accessors and not is_held(line))
        if reads.prefix:
            self.needles.append(msgspec.json.encode(reads.prefix)[1:-1])

    def _require_network(self, cidr: str) -> None:
        network = ipaddress.ip_network(cidr)

        @lru_cache(maxsize=65_536)
        def contains(text: str) -> bool:
            address = parse_address(text)
            return address is not None and address in network

        self._conditions.append(lambda line: contains(line.request.remote_address))
        if network.version == 4 and network.prefixlen >= 8:
            self.needles.append(".".join(str(network.network_address).split(".")[: network.prefixlen // 8]).encode())


def is_vault_entry(text: bytes) -> bool:
    """Return whether a line is an entry that Vault wrote before a node continued its file."""
    try:
        entry = msgspec.json.decode(text[text.index(b"{") :])  # Vault's `prefix` option puts text before the entry
    except MALFORMED:
        return False
    return "request" in entry and entry.keys().isdisjoint(("chain", "node_id"))


def parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse a logged client address, or return None if there is none. Releases before 0.3 logged "host:port"."""
    for host in (text, text.rpartition(":")[0].strip("[]")):
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            continue
        return getattr(address, "ipv4_mapped", None) or address
    return None


def _common_suffix_needle(paths: tuple[str, ...]) -> bytes:
    suffix = commonprefix([path[::-1] for path in paths])[::-1]  # noqa: RUF071 (characters, not components)
    return msgspec.json.encode(suffix)[1:-1]


def _path_needle(prefix: str) -> bytes:
    return b'"path":' + msgspec.json.encode(prefix)[:-1]
