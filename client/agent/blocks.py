"""Taking settings out of a file of blocks, HCL or JSON, and noting all that is wrong with it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.common.durations import parse_seconds
from holdfast.common.hcl import Body, Item, Lines, Misplaced, Value, parse

_INSTEAD: Mapping[str, str] = {
    "cache.persist": "leases are taken anew after a start",
    "listener.tls_cipher_suites": "the usual ones of TLS 1.2 and 1.3 are taken",
    "log_file": "the log goes to standard error, where the service manager takes it",
    "log_format": "the log is lines of text",
    "sink.aad": "write the token into a file that only its reader may read",
    "sink.dh_path": "write the token into a file that only its reader may read",
    "sink.dh_type": "write the token into a file that only its reader may read",
    "telemetry": "the nodes have metrics: sys/metrics",
    "vault.ca_path": "name one file with all certificates as ca_cert",
    "vault.tls_skip_verify": "name the cluster's CA as ca_cert",
}
"""What to do instead, by block and name."""


class Wrong(Exception):
    """What a value must be."""


_TRUTH = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


def text(value: Any) -> str:
    """A string."""
    if not isinstance(value, str):
        raise Wrong("a string")
    return value


def boolean(value: Any) -> bool:
    """True or false, in the ways that Vault takes: also as 1 or 0, and in a string."""
    found = _TRUTH.get(str(value).lower()) if isinstance(value, str | int) else None
    if found is None:
        raise Wrong("true or false")
    return found


def number(value: Any) -> float:
    """A number that is not negative."""
    if isinstance(value, int | float) and not isinstance(value, bool) and value >= 0:
        return value
    raise Wrong("a number")


def duration(value: Any) -> float:
    """Seconds."""
    found = parse_seconds(str(value)) if isinstance(value, str | int | float) else None
    if found is None:
        raise Wrong('a duration, such as "5m"')
    return float(found)


_MEANT_OCTAL = frozenset((400, 440, 444, 600, 640, 644, 660, 664, 666, 700, 750, 755, 770, 775, 777))


def mode(value: Any) -> int:
    """The mode of a file: octal in a string, or 0640. 640 is another number, which nobody means."""
    found = -1
    if isinstance(value, str) and value and not set(value) - set("01234567"):
        found = int(value, 8)
    elif isinstance(value, int) and value not in _MEANT_OCTAL:
        found = value
    if not 0 <= found <= 0o777:
        raise Wrong('a mode, such as "0640"')
    return found


def strings(value: Any) -> str | list[str]:
    """A command: its words, or a line for a shell."""
    if isinstance(value, str):
        return value
    if isinstance(value, list) and value and all(isinstance(one, str) for one in value):
        return value if len(value) > 1 or " " not in value[0] else value[0]
    raise Wrong('a command, such as ["systemctl", "reload", "app"]')


Setting = tuple[str, Callable[[Any], Any]]
"""The name that a value gets, and how it is read."""


class Blocks:
    """A file and what is wrong with it."""

    def __init__(self, source: str) -> None:
        self._lines = Lines(source)
        self._problems: list[tuple[int, str]] = []
        try:
            self._body = parse(source)
        except Misplaced as error:
            line, column = self._lines.place(error.at)
            raise LocalError(
                f"the configuration: line {line}, column {column}: {error.what}.", field="config"
            ) from None

    def top(self) -> Block:
        """The whole file."""
        return Block(self, "", "", self._body, 0)

    def refuse(self, at: int | None, what: str) -> None:
        """Note what is wrong at an offset, or with the whole."""
        self._problems.append((0 if at is None else self._lines.place(at)[0], what))

    def check(self) -> None:
        """Raise LocalError with all that was noted."""
        if self._problems:
            lines = [f"  line {line}: {what}" if line else f"  {what}" for line, what in sorted(self._problems)]
            raise LocalError("\n".join(["the configuration cannot be used:", *lines]), field="config")


class Block:
    """One block; `label` is the string behind its name. What is taken out of it is known; `ends` refuses the rest."""

    def __init__(self, blocks: Blocks, name: str, label: str, body: Body, at: int) -> None:
        self._blocks = blocks
        self._name = name
        self.label = label
        self._body = body
        self._at = at
        self._known: set[str] = set()

    def settings(self, known: Mapping[str, Setting]) -> dict[str, Any]:
        """Values by the names that they get."""
        found: dict[str, Any] = {}
        for item in self._body.items:
            if item.key not in known:
                continue
            self._known.add(item.key)
            name, read = known[item.key]
            if item.value.value == "" and read is not text:
                continue  # programs that write configurations leave such behind
            try:
                found[name] = read(_plain(item.value))
            except Wrong as wrong:
                self._blocks.refuse(item.at, f"{self._named(item.key)} must be {wrong}")
        return found

    def blocks(self, name: str, *, most: int = 0, config: bool = False) -> Iterator[Block]:
        """The blocks of a name, `most` at most. config: whether one has a block `config` with settings of its own."""
        found = [one for item in self._body.items if item.key == name for one in self._of(item, config=config)]
        self._known.add(name)
        if most and len(found) > most:
            self._blocks.refuse(found[most]._at, f"there may be one {self._named(name)}")  # noqa: SLF001
        yield from found[:most] if most else found

    def _of(self, item: Item, *, config: bool) -> Iterator[Block]:
        """`name "label" {}`, `name {}`, and JSON's `"name": {"label": {}}` and `"name": [{}, {}]`."""
        values = item.value.value if isinstance(item.value.value, list) else [item.value]
        for value in values:
            if not isinstance(value.value, Body):
                self._blocks.refuse(item.at, f"{self._named(item.key)} must be a block")
                continue
            inner = value.value.items
            labels = not item.labels and inner and all(isinstance(one.value.value, Body) for one in inner)
            if labels and not (config and any(one.key == "config" for one in inner)) and item.key in _LABELLED:
                for one in inner:
                    assert isinstance(one.value.value, Body)
                    yield Block(self._blocks, item.key, one.key, one.value.value, one.at)
            else:
                yield Block(self._blocks, item.key, item.labels[0] if item.labels else "", value.value, item.at)

    def inner(self, name: str) -> Block:
        """The one block of a name; an empty one where there is none."""
        return next(self.blocks(name, most=1), None) or Block(self._blocks, name, "", Body(()), self._at)

    def config(self) -> dict[str, Any]:
        """The settings of the block `config`, as they are."""
        body = self.inner("config")._body  # noqa: SLF001
        return {item.key: _plain(item.value) for item in body.items}

    def refuse(self, what: str) -> None:
        """Note what is wrong with this block."""
        self._blocks.refuse(self._at, f"{self._name}: {what}")

    def ends(self, *harmless: str) -> None:
        """Refuse what was not asked for. harmless: what changes nothing here."""
        for item in self._body.items:
            if item.key in self._known or item.key in harmless:
                continue
            named = self._named(item.key)
            instead = _INSTEAD.get(named)
            self._blocks.refuse(item.at, f"{named} is not supported{f': {instead}' if instead else ''}")

    def _named(self, key: str) -> str:
        return f"{self._name}.{key}" if self._name else key


_LABELLED = frozenset(("env_template", "listener", "method", "sink"))
"""Blocks that have a label; in JSON it is the name of a member."""


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    if isinstance(value.value, list):
        return [_plain(one) for one in value.value]
    return value.value
