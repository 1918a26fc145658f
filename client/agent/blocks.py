"""Reads settings from an HCL or JSON configuration, collecting all errors and warnings. Does no I/O."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.common.durations import parse_seconds
from holdfast.common.empty_settings import EMPTY_SETTING, RESTRICTING_SETTINGS, describe_misspelling, is_empty_setting
from holdfast.common.hcl import Body, HclError, Item, Lines, Value, parse

_PRIVATE_FILE = "write the token to a file that only its consumer can read"
_REJECTED: Mapping[str, str] = {
    "listener.chroot_namespace": "set vault.namespace and api_proxy.prepend_configured_namespace",
    "listener.max_request_size": "the limit is always 32 MiB",
    "listener.proxy_protocol_*": "let programs connect to the agent directly",
    "listener.tls_cipher_suites": "the standard TLS 1.2 and 1.3 cipher suites are used",
    "listener.x_forwarded_for_*": "let programs connect to the agent directly",
    "method.wrap_ttl": "set wrap_ttl in the sink",
    "sink.aad*": _PRIVATE_FILE,
    "sink.derive_key": _PRIVATE_FILE,
    "sink.dh_*": _PRIVATE_FILE,
}
"""Patterns of the unsupported settings that restrict or protect something, each with an alternative."""

_STRICT_BLOCKS = frozenset(("template", "env_template", "exec"))
"""The blocks in which Vault Agent, too, rejects an unknown setting: a misspelled `perms` would expose a secret."""

_IGNORED: Mapping[str, str] = {
    "disable_mlock": "the agent never locks its memory",
    "telemetry": "a listener serves the agent's metrics at /agent/v1/metrics",
}
"""Why a setting has no effect. Other unknown settings are ignored with a warning too."""


def invalid_configuration(problems: Sequence[str]) -> LocalError:
    """Return the error that lists all problems of a configuration."""
    return LocalError("\n  ".join(["the configuration is invalid:", *problems]), field="config")


class InvalidValue(Exception):
    """A value has the wrong type. The message describes the expected value."""


_TRUTH = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


def text(value: Any) -> str:
    """Parse a setting's value as a string."""
    if not isinstance(value, str):
        raise InvalidValue("a string")
    return value


def boolean(value: Any) -> bool:
    """Parse a boolean. As in Vault, 1, 0 and quoted forms are accepted."""
    result = _TRUTH.get(str(value).lower()) if isinstance(value, str | int) else None
    if result is None:
        raise InvalidValue("true or false")
    return result


def number(value: Any) -> float:
    """Parse a non-negative number, which may be quoted."""
    if isinstance(value, str) and re.fullmatch(r"[0-9]+(\.[0-9]+)?", value):
        return float(value)
    if isinstance(value, int | float) and not isinstance(value, bool) and value >= 0:
        return value
    raise InvalidValue("a number")


def duration(value: Any) -> float:
    """Parse a duration into seconds."""
    result = parse_seconds(str(value)) if isinstance(value, str | int | float) else None
    if result is None:
        raise InvalidValue('a duration, such as "5m"')
    return float(result)


_MEANT_OCTAL = frozenset((400, 440, 444, 600, 640, 644, 660, 664, 666, 700, 750, 755, 770, 775, 777))


def mode(value: Any) -> int:
    """Parse a file mode: an octal string or literal such as 0640. A decimal such as 640 is rejected as a mistake."""
    result = -1
    if isinstance(value, str) and value and not set(value) - set("01234567"):
        result = int(value, 8)
    elif isinstance(value, int) and value not in _MEANT_OCTAL:
        result = value
    if not 0 <= result <= 0o777:
        raise InvalidValue('a mode, such as "0640"')
    return result


def strings(value: Any) -> str | list[str]:
    """Parse a command: a list of arguments, or a shell command line."""
    if isinstance(value, str):
        return value
    if isinstance(value, list) and value and all(isinstance(element, str) for element in value):
        return value if len(value) > 1 or " " not in value[0] else value[0]
    raise InvalidValue('a command, such as ["systemctl", "reload", "app"]')


def string_list(value: Any) -> tuple[str, ...]:
    """Parse a list of strings."""
    if not isinstance(value, list) or not all(isinstance(element, str) for element in value):
        raise InvalidValue("a list of strings")
    return tuple(value)


Setting = tuple[str, Callable[[Any], Any]]
"""A setting's internal name and its parser."""

Position = tuple[str, int]
"""The name of a file, which is empty if there is only one file, and an offset in its text."""


class Blocks:
    """Parsed configuration files, and their collected errors and warnings.

    sources: the text of each file, by its name. Top-level blocks of all files are combined, as in Vault Agent.
    """

    def __init__(self, sources: Mapping[str, str]) -> None:
        self._problems: list[tuple[str, int, str]] = []
        self._warnings: list[tuple[str, int, str]] = []
        self._files = {name if len(sources) > 1 else "": Lines(source) for name, source in sources.items()}
        self._bodies: dict[str, Body] = {}
        for name, source in zip(self._files, sources.values(), strict=True):
            try:
                self._bodies[name] = parse(source)
            except HclError as error:
                line, column = self._files[name].line_and_column(error.at)
                raise LocalError(
                    f"{name or 'the configuration'}: line {line}, column {column}: {error.what}.", field="config"
                ) from None

    def top(self) -> Block:
        """Return the top-level settings of all files as one block."""
        items = [(name, item) for name, body in self._bodies.items() for item in body.items]
        return Block(self, "", "", items, ("", 0))

    def reject(self, at: Position | None, what: str) -> None:
        """Record an error at a position, or for the whole configuration if `at` is None."""
        self._problems.append(("", 0, what) if at is None else (*self._line(at), what))

    def warn(self, at: Position, what: str) -> None:
        """Record a warning at a position."""
        self._warnings.append((*self._line(at), what))

    @property
    def problems(self) -> list[str]:
        """The errors, in the order of their lines."""
        return _messages(self._problems)

    @property
    def warnings(self) -> list[str]:
        """The warnings, in the order of their lines."""
        return _messages(self._warnings)

    def _line(self, at: Position) -> tuple[str, int]:
        return at[0], self._files[at[0]].line_and_column(at[1])[0]


def _messages(records: Sequence[tuple[str, int, str]]) -> list[str]:
    return [f"{file and file + ', '}line {line}: {what}" if line else what for file, line, what in sorted(records)]


class Block:
    """One block of the agent's configuration file. `label` is the string after its name, as in `sink "file" {}`."""

    def __init__(self, blocks: Blocks, name: str, label: str, items: Sequence[tuple[str, Item]], at: Position) -> None:
        self._blocks = blocks
        self._name = name
        self.label = label
        self._items = items
        self._at = at
        self._known: set[str] = set()

    def settings(self, known: Mapping[str, Setting]) -> dict[str, Any]:
        """Parse the known settings and return them by their internal names."""
        result: dict[str, Any] = {}
        for file, item in self._items:
            if item.key not in known:
                continue
            self._known.add(item.key)
            name, read = known[item.key]
            try:
                if item.value.value != "" or read is text:  # configuration generators emit empty values
                    result[name] = read(_plain(item.value))
            except InvalidValue as wrong:
                self._blocks.reject((file, item.at), f"{self._named(item.key)} must be {wrong}")
            else:
                self._check_empty(file, item)
        return result

    def _check_empty(self, file: str, item: Item) -> None:
        if is_empty_setting(_plain(item.value)):
            report = self._blocks.reject if item.key in RESTRICTING_SETTINGS else self._blocks.warn
            report((file, item.at), f"{self._named(item.key)} {EMPTY_SETTING}")

    def blocks(self, name: str, *, most: int = 0, config: bool = False) -> Iterator[Block]:
        """Yield the nested blocks with this name.

        most: if not 0, the maximum number of such blocks in one file; an error is recorded if there are more. The
            blocks of a later file replace those of an earlier file.
        config: whether each of them may contain a `config` block.
        """
        found = [
            block for file, item in self._items if item.key == name for block in self._of(file, item, config=config)
        ]
        self._known.add(name)
        if most:
            found = [block for block in found if block._at[0] == found[-1]._at[0]]  # noqa: SLF001
            if len(found) > most:
                self._blocks.reject(found[most]._at, f"only one {self._named(name)} is allowed")  # noqa: SLF001
        yield from found[:most] if most else found

    def _of(self, file: str, item: Item, *, config: bool) -> Iterator[Block]:
        """Yield the blocks of `name "label" {}`, `name {}`, or JSON `"name": {"label": {}}` and `"name": [{}, {}]`."""
        for value in _elements(item.value):
            if not isinstance(value.value, Body):
                self._blocks.reject((file, item.at), f"{self._named(item.key)} must be a block")
                continue
            inner = value.value.items
            nested = [(element, body.value) for element in inner for body in _elements(element.value)]
            labels = not item.labels and nested and all(isinstance(body, Body) for _, body in nested)
            if labels and not (config and any(element.key == "config" for element in inner)) and item.key in _LABELLED:
                for element, body in nested:
                    assert isinstance(body, Body)
                    yield self._block(item.key, element.key, body, (file, element.at))
            else:
                yield self._block(item.key, item.labels[0] if item.labels else "", value.value, (file, item.at))

    def _block(self, name: str, label: str, body: Body, at: Position) -> Block:
        return Block(self._blocks, name, label, [(at[0], item) for item in body.items], at)

    def inner(self, name: str) -> Block:
        """Return the single nested block with this name, or an empty block."""
        return next(self.blocks(name, most=1), None) or Block(self._blocks, name, "", (), self._at)

    def config(self) -> dict[str, Any]:
        """Return the raw settings of the nested `config` block."""
        items = self.inner("config")._items  # noqa: SLF001
        for file, item in items:
            self._check_empty(file, item)
            if misspelling := describe_misspelling(item.key):
                self._blocks.reject((file, item.at), f"{self._named(item.key)} {misspelling}")
        return {item.key: _plain(item.value) for _, item in items}

    def has_text(self, name: str) -> bool:
        """Return whether a setting that may also be a block is given as a string."""
        return any(item.key == name and isinstance(item.value.value, str) for _, item in self._items)

    def reject(self, what: str) -> None:
        """Record a configuration error at this block's position."""
        self._blocks.reject(self._at, f"{self._name}: {what}")

    def warn(self, what: str) -> None:
        """Record a warning at this block's position."""
        self._blocks.warn(self._at, f"{self._name}: {what}")

    def reject_unread(self, *harmless: str) -> None:
        """Reject or warn about every setting that was not read. The `harmless` ones are ignored silently."""
        for file, item in self._items:
            if item.key in self._known or item.key in harmless:
                continue
            named, at = self._named(item.key), (file, item.at)
            instead = next((advice for pattern, advice in _REJECTED.items() if fnmatchcase(named, pattern)), "")
            if named in _IGNORED:
                self._blocks.warn(at, f"{named} is ignored: {_IGNORED[named]}")
            elif instead and _plain(item.value) in ("", False):
                continue  # not in use
            elif (
                not instead
                and _plain(item.value) not in ("", False)
                and (misspelling := describe_misspelling(item.key))
            ):
                self._blocks.reject(at, f"{named} {misspelling}")
            elif instead or self._name in _STRICT_BLOCKS:
                self._blocks.reject(at, f"{named} is not supported{f': {instead}' if instead else ''}")
            else:
                self._blocks.warn(at, f"{named} is ignored: the agent has no such setting")

    def _named(self, key: str) -> str:
        return f"{self._name}.{key}" if self._name else key


def _elements(value: Value) -> Sequence[Value]:
    return value.value if isinstance(value.value, list) else [value]


_LABELLED = frozenset(("env_template", "listener", "method", "persist", "sink"))
"""Blocks that have a label. In JSON, the label is an object key."""


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    if isinstance(value.value, list):
        return [_plain(element) for element in value.value]
    return value.value
