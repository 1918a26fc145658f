"""Where events occur, and examples of those that both a filter and a policy's pattern match. No secret is read."""

import enum
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from holdfast.common.globs import matches_glob
from holdfast.core.mounts.table import Mount
from holdfast.core.watch.events import Event


class EventPaths(NamedTuple):
    """The paths of one type's events."""

    engine: str
    version: str
    routes: Sequence[str]
    """Relative to the mount. A name follows, if the route is empty or ends in "/"."""


EVENT_PATHS: Mapping[str, EventPaths] = {
    "kv-v2/data-write": EventPaths("kv", "2", ["data/"]),
    "kv-v2/data-patch": EventPaths("kv", "2", ["data/"]),
    "kv-v2/data-delete": EventPaths("kv", "2", ["data/"]),
    "kv-v2/delete": EventPaths("kv", "2", ["delete/"]),
    "kv-v2/undelete": EventPaths("kv", "2", ["undelete/"]),
    "kv-v2/destroy": EventPaths("kv", "2", ["destroy/"]),
    "kv-v2/metadata-write": EventPaths("kv", "2", ["metadata/", "data/"]),
    "kv-v2/metadata-delete": EventPaths("kv", "2", ["metadata/"]),
    "kv-v2/config-write": EventPaths("kv", "2", ["config"]),
    "kv-v1/write": EventPaths("kv", "1", [""]),
    "kv-v1/delete": EventPaths("kv", "1", [""]),
    "database/rotate": EventPaths("database", "", ["static-creds/"]),
    "ldap/rotate": EventPaths("ldap", "", ["static-cred/"]),
    "aws/rotate": EventPaths("aws", "", ["static-creds/"]),
    "pki/renew": EventPaths("pki", "", ["managed/certificates/"]),
}

_KV_ROUTES = tuple(
    {route for paths in EVENT_PATHS.values() if paths.version == "2" for route in paths.routes if route.endswith("/")}
)
"""Those that a secret's name follows."""

_PLACEHOLDER = "~"
_DEEP_PLACEHOLDER = "~/~/~"
"""They stand for any name."""

_STARTS_MAX = 8

_NO_TIME = datetime.fromtimestamp(0, UTC)


class LocatedMount(NamedTuple):
    """A mount with the path of its namespace, and its own."""

    namespace: str
    path: str
    mount: Mount

    @property
    def full_path(self) -> str:
        """From the root namespace."""
        return self.namespace + self.path

    def has_type(self, event_type: str) -> bool:
        """Return whether its changes can be events of a type."""
        paths = EVENT_PATHS[event_type]
        version = "1" if self.mount.options.get("version") == "1" else "2"
        return self.mount.type == paths.engine and paths.version in ("", version)


def list_examples(located: LocatedMount, event_type: str, glob: str, pattern: str) -> Iterator[Event]:
    """Yield events that a filter selects on paths that a policy's pattern matches. Both begin at the root namespace."""
    if not located.has_type(event_type):
        return
    paths = EVENT_PATHS[event_type]
    for path in _list_common_paths(located.full_path, paths, glob, pattern):
        yield Event(
            id="",
            time=_NO_TIME,
            type=event_type,
            namespace=located.namespace,
            engine=paths.engine,
            mount_path=located.path,
            mount_accessor=located.mount.accessor,
            mount_version=paths.version,
            path=located.path + path,
            data_path="",
            details={},
        )


def has_made_up_name(example: Event) -> bool:
    """Return whether an example stands for many names."""
    return _PLACEHOLDER in example.path


def matches_pattern(path: str, pattern: str) -> bool:
    """Return whether a policy's pattern matches a path."""
    return _parse_pattern(pattern).matches(path)


def _list_common_paths(base: str, paths: EventPaths, glob: str, pattern: str) -> Iterator[str]:
    selector = _Matcher([_Wildcard.ANY if character == "*" else character for character in glob])
    rule = _parse_pattern(pattern)
    # `secret/data/x` means the secret `x`, although it is also the short form of a secret named `data/x`.
    has_short_form = paths.version == "2" and not glob.removeprefix(base).startswith(_KV_ROUTES)
    for route in paths.routes:
        if route and not route.endswith("/"):
            if matches_glob(base + route, glob) and rule.matches(base + route):
                yield route
        elif rule_positions := rule.consume(base + route):
            positions = selector.consume(base + route) | (selector.consume(base) if has_short_form else set())
            starts = itertools.product(sorted(positions), sorted(rule_positions))
            names = (_find_common_name(selector, rule, *start) for start in itertools.islice(starts, _STARTS_MAX))
            for name in dict.fromkeys(filter(None, names)):
                yield route + name
                deeper = name.replace(_PLACEHOLDER, _DEEP_PLACEHOLDER)  # a rule with "+" may hide only one depth
                is_selected = any(selector.matches(base + start + deeper) for start in (route, ""))
                if deeper != name and is_selected and rule.matches(base + route + deeper):
                    yield route + deeper


class _Wildcard(enum.Enum):
    ANY = enum.auto()
    SEGMENT = enum.auto()


class _Matcher(NamedTuple):
    """A filter or a pattern. A position is the index of the next token."""

    tokens: Sequence[str | _Wildcard]

    def matches(self, text: str) -> bool:
        return len(self.tokens) in self.consume(text)

    def consume(self, text: str) -> set[int]:
        """Return the positions at which a text can end."""
        positions = self.skip_wildcards([0])
        for character in text:
            if not positions:
                break
            positions = self.step(positions, character)
        return positions

    def step(self, positions: Iterable[int], character: str) -> set[int]:
        """Return the positions after one more character."""
        reached = []
        for position in positions:
            token = self.token_at(position)
            if token == character:
                reached.append(position + 1)
            elif token is _Wildcard.ANY or (token is _Wildcard.SEGMENT and character != "/"):
                reached.append(position)
        return self.skip_wildcards(reached)

    def skip_wildcards(self, positions: Iterable[int]) -> set[int]:
        """Add the positions behind wildcards, which need no further character."""
        reached = set(positions)
        for position in tuple(reached):
            following = position
            while isinstance(self.token_at(following), _Wildcard):
                following += 1
                reached.add(following)
        return reached

    def token_at(self, position: int) -> str | _Wildcard | None:
        return self.tokens[position] if position < len(self.tokens) else None


def _parse_pattern(pattern: str) -> _Matcher:
    tokens: list[str | _Wildcard] = []
    for segment in pattern.split("/"):
        tokens += [_Wildcard.SEGMENT, "/"] if segment == "+" else [*segment, "/"]
    tokens.pop()
    if pattern.endswith("*"):
        tokens[-1] = _Wildcard.ANY
    return _Matcher(tokens)


def _find_common_name(first: _Matcher, second: _Matcher, first_position: int, second_position: int) -> str:
    """Return a name without an empty segment that completes both, or "". Where both have a wildcard, it is filled."""
    pending = [(first_position, second_position, "")]
    seen = set()
    while pending:
        one, other, name = pending.pop()
        is_segment_empty = not name or name.endswith("/")
        if (one, other, is_segment_empty) in seen:
            continue
        seen.add((one, other, is_segment_empty))
        tokens = first.token_at(one), second.token_at(other)
        if tokens == (None, None) and not is_segment_empty:
            return name
        character = next((token for token in tokens if isinstance(token, str)), _PLACEHOLDER)
        if character == "/" and is_segment_empty:
            continue
        pending += [  # the last is tried first, and stays in a wildcard
            (next_one, next_other, name + character)
            for next_one in sorted(first.step([one], character), reverse=True)
            for next_other in sorted(second.step([other], character), reverse=True)
        ]
    return ""
