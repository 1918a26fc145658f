"""Reads settings from an HCL or JSON configuration, collecting all errors. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.common.durations import parse_seconds
from holdfast.common.hcl import Body, HclError, Item, Lines, Value, parse

_ALTERNATIVES: Mapping[str, str] = {
    "cache.persist": "new leases are obtained after each start",
    "listener.tls_cipher_suites": "the standard TLS 1.2 and 1.3 cipher suites are used",
    "log_file": "the log goes to standard error, for the service manager to collect",
    "log_format": "the log is always plain text",
    "sink.aad": "write the token to a file that only its consumer can read",
    "sink.dh_path": "write the token to a file that only its consumer can read",
    "sink.dh_type": "write the token to a file that only its consumer can read",
    "telemetry": "use the nodes' metrics at sys/metrics",
    "vault.ca_path": "put all certificates in one file and set ca_cert",
    "vault.tls_skip_verify": "set ca_cert to the cluster's CA",
}
"""The suggested alternative for each unsupported setting."""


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
    """Parse a non-negative number."""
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


Setting = tuple[str, Callable[[Any], Any]]
"""A setting's internal name and its parser."""


class Blocks:
    """A parsed configuration file and its collected errors."""

    def __init__(self, source: str) -> None:
        self._lines = Lines(source)
        self._problems: list[tuple[int, str]] = []
        try:
            self._body = parse(source)
        except HclError as error:
            line, column = self._lines.line_and_column(error.at)
            raise LocalError(
                f"the configuration: line {line}, column {column}: {error.what}.", field="config"
            ) from None

    def top(self) -> Block:
        """Return the whole configuration file as one block, which contains the top-level settings."""
        return Block(self, "", "", self._body, 0)

    def refuse(self, at: int | None, what: str) -> None:
        """Record an error at an offset, or for the whole file if `at` is None."""
        self._problems.append((0 if at is None else self._lines.line_and_column(at)[0], what))

    def check(self) -> None:
        """Raise LocalError listing all recorded errors, if there are any."""
        if self._problems:
            lines = [f"  line {line}: {what}" if line else f"  {what}" for line, what in sorted(self._problems)]
            raise LocalError("\n".join(["the configuration is invalid:", *lines]), field="config")


class Block:
    """One block of the agent's configuration file. `label` is the string after its name, as in `sink "file" {}`."""

    def __init__(self, blocks: Blocks, name: str, label: str, body: Body, at: int) -> None:
        self._blocks = blocks
        self._name = name
        self.label = label
        self._body = body
        self._at = at
        self._known: set[str] = set()

    def settings(self, known: Mapping[str, Setting]) -> dict[str, Any]:
        """Parse the known settings and return them by their internal names."""
        result: dict[str, Any] = {}
        for item in self._body.items:
            if item.key not in known:
                continue
            self._known.add(item.key)
            name, read = known[item.key]
            if item.value.value == "" and read is not text:
                continue  # configuration generators emit empty values
            try:
                result[name] = read(_plain(item.value))
            except InvalidValue as wrong:
                self._blocks.refuse(item.at, f"{self._named(item.key)} must be {wrong}")
        return result

    def blocks(self, name: str, *, most: int = 0, config: bool = False) -> Iterator[Block]:
        """Yield the nested blocks with this name.

        most: if not 0, the maximum number of such blocks; an error is recorded if there are more.
        config: whether each of them may contain a `config` block.
        """
        result = [element for item in self._body.items if item.key == name for element in self._of(item, config=config)]
        self._known.add(name)
        if most and len(result) > most:
            self._blocks.refuse(result[most]._at, f"only one {self._named(name)} is allowed")  # noqa: SLF001
        yield from result[:most] if most else result

    def _of(self, item: Item, *, config: bool) -> Iterator[Block]:
        """Yield the blocks of `name "label" {}`, `name {}`, or JSON `"name": {"label": {}}` and `"name": [{}, {}]`."""
        values = item.value.value if isinstance(item.value.value, list) else [item.value]
        for value in values:
            if not isinstance(value.value, Body):
                self._blocks.refuse(item.at, f"{self._named(item.key)} must be a block")
                continue
            inner = value.value.items
            labels = not item.labels and inner and all(isinstance(element.value.value, Body) for element in inner)
            if labels and not (config and any(element.key == "config" for element in inner)) and item.key in _LABELLED:
                for element in inner:
                    assert isinstance(element.value.value, Body)
                    yield Block(self._blocks, item.key, element.key, element.value.value, element.at)
            else:
                yield Block(self._blocks, item.key, item.labels[0] if item.labels else "", value.value, item.at)

    def inner(self, name: str) -> Block:
        """Return the single nested block with this name, or an empty block."""
        return next(self.blocks(name, most=1), None) or Block(self._blocks, name, "", Body(()), self._at)

    def config(self) -> dict[str, Any]:
        """Return the raw settings of the nested `config` block."""
        body = self.inner("config")._body  # noqa: SLF001
        return {item.key: _plain(item.value) for item in body.items}

    def refuse(self, what: str) -> None:
        """Record a configuration error at this block's position."""
        self._blocks.refuse(self._at, f"{self._name}: {what}")

    def ends(self, *harmless: str) -> None:
        """Reject every setting that was not read, except the `harmless` ones, which have no effect here."""
        for item in self._body.items:
            if item.key in self._known or item.key in harmless:
                continue
            named = self._named(item.key)
            instead = _ALTERNATIVES.get(named)
            self._blocks.refuse(item.at, f"{named} is not supported{f': {instead}' if instead else ''}")

    def _named(self, key: str) -> str:
        return f"{self._name}.{key}" if self._name else key


_LABELLED = frozenset(("env_template", "listener", "method", "sink"))
"""Blocks that have a label. In JSON, the label is an object key."""


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    if isinstance(value.value, list):
        return [_plain(element) for element in value.value]
    return value.value
