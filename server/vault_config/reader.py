"""Reads blocks and typed settings from Vault's configuration files, and collects notes about them."""

import enum
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.common import sockaddr
from holdfast.common.empty_settings import EMPTY_SETTING, RESTRICTING_SETTINGS, describe_misspelling, is_empty_setting
from holdfast.common.file_kinds import exists
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.hcl import Body, HclError, Item, Lines, Value, parse
from holdfast.proto.errors import InvalidArgument
from holdfast.server.vault_config.unsupported import UNKNOWN, classify, is_known

BOOLEANS = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False, "": False}


class Severity(enum.Enum):
    """The kind of a note about a translated setting: an error, a warning, or an explanation of a change.

    Only `holdfastd config convert` reports changes.
    """

    ERROR = enum.auto()
    WARNING = enum.auto()
    CHANGE = enum.auto()


class Note(NamedTuple):
    """A remark about one setting. Its text contains no secret. line: 0 if the setting is not in the file."""

    file: Path
    line: int
    setting: str
    text: str
    severity: Severity

    def __str__(self) -> str:
        return f"{self.file}: {f'line {self.line}: ' if self.line else ''}{self.setting}: {self.text}"


class Source(NamedTuple):
    """One configuration file."""

    file: Path
    lines: Lines


class Reader:
    """The state of one translation.

    path: the file or folder that the user named. folder: the base of relative paths.
    converting: whether the result is written to a node.yaml, so that the operator can review substitutions.
    """

    def __init__(self, path: Path, folder: Path, environment: Mapping[str, str], *, converting: bool) -> None:
        self.path, self.folder, self.environment, self.converting = path, folder, environment, converting
        self.notes: list[Note] = []

    def parse(self, files: Mapping[Path, str]) -> Block:
        """Return the top-level settings of all files as one block. A syntax error becomes a note."""
        items = []
        for file, text in files.items():
            source = Source(file, Lines(text))
            try:
                items += [(source, item) for item in parse(text).items]
            except HclError as error:
                line, column = source.lines.line_and_column(error.at)
                self.notes.append(Note(file, line, f"column {column}", error.what, Severity.ERROR))
            except InvalidArgument:
                self.notes.append(Note(file, 0, "size", "too large for a configuration file", Severity.ERROR))
        return Block(self, "", "", (self.path, 0), items)

    def variable(self, name: str) -> tuple[str, str]:
        """Return the name and value of a variable, or of OpenBao's equivalent. The value is "" if neither is set."""
        for spelling in (name, name.replace("VAULT_", "BAO_", 1)):
            if value := self.environment.get(spelling, "").strip():
                return spelling, value
        return name, ""


class Block:
    """A block's settings. Reading a setting marks it as supported, and `finish` classifies the others."""

    def __init__(
        self, reader: Reader, name: str, label: str, position: tuple[Path, int], items: list[tuple[Source, Item]]
    ) -> None:
        self.reader, self.name, self.label = reader, name, label
        self.title = ""
        """The second label, as in `audit "TYPE" "TITLE"`."""
        self._position = position
        self._items: dict[str, list[tuple[Source, Item]]] = {}
        self._read: set[str] = set()
        self._from_environment: set[str] = set()
        for source, item in items:
            self._items.setdefault(item.key.lower(), []).append((source, item))

    @property
    def keys(self) -> list[str]:
        """The names of the block's settings."""
        return list(self._items)

    def note(self, severity: Severity, key: str, text: str) -> None:
        """Record a note about a setting, or about the whole block if `key` is empty."""
        position = _position(*self._items[key][-1]) if key in self._items else self._position
        setting = f"{self.name}.{key}".lstrip(".") if key else f'{self.name} "{self.label}"'.removesuffix(' ""')
        self.reader.notes.append(Note(*position, setting, text, severity))

    def reject(self, key: str, text: str) -> None:
        """Record an error."""
        self.note(Severity.ERROR, key, text)

    def warn(self, key: str, text: str) -> None:
        """Record a warning."""
        self.note(Severity.WARNING, key, text)

    def explain(self, key: str, text: str) -> None:
        """Record how a setting was translated."""
        self.note(Severity.CHANGE, key, text)

    def substitute(self, key: str, problem: str, substitution: str) -> None:
        """Record a change that needs review. It is an error unless the file is being converted."""
        if self.reader.converting:
            self.explain(key, f"{problem}; {substitution}")
        else:
            self.reject(key, f"{problem}; run `holdfastd config convert {self.reader.path}`")

    def value(self, key: str) -> Any:
        """Return a setting's value, or None. A later file overrides an earlier file."""
        items = self._items.get(key, [])
        if key not in self._read and len({source.file for source, _ in items}) < len(items):
            self.reject(key, "given twice")
        self._read.add(key)
        return _plain(items[-1][1].value) if items else None

    def text(self, key: str, *, override: str = "", fallback: str = "") -> str:
        """Return a string, or "". override, fallback: variables that take precedence, or apply if it is missing."""
        value = self.value(key)
        if isinstance(value, dict | list):
            self.reject(key, "must be a string")
            return ""
        text = "" if value is None else str(value).strip()
        for variable in (override, "" if text else fallback):
            name, from_environment = self.reader.variable(variable)
            if from_environment:
                self.explain(key, f"taken from the environment variable {name}")
                self._from_environment.add(key)
                return from_environment
        return text

    def address(self, key: str, *, override: str = "") -> str:
        """Return a string in which go-sockaddr templates, such as {{ GetPrivateIP }}, are evaluated."""
        text = self.text(key, override=override)
        if "{{" not in text:
            return text
        try:
            evaluated = sockaddr.evaluate(text)
        except TemplateError as error:
            self.reject(key, f"the address template cannot be evaluated: {error}")
            return ""
        self.explain(key, f"the template evaluates to {evaluated} on this machine")
        return evaluated

    def flag(self, key: str) -> bool | None:
        """Return a boolean in any of Vault's spellings, or None."""
        value = self.value(key)
        if value is not None and str(value).strip().lower() not in BOOLEANS:
            self.reject(key, "must be true or false")
        return None if value is None else BOOLEANS.get(str(value).strip().lower())

    def integer(self, key: str) -> int | None:
        """Return a non-negative integer, which may be quoted, or None."""
        text = self.text(key)
        if text.isascii() and text.isdigit():
            return int(text)
        if text:
            self.reject(key, "must be a non-negative integer")
        return None

    def strings(self, key: str) -> list[str]:
        """Return a list, which may be written as one comma-separated string."""
        value = self.value(key) or []
        entries = value if isinstance(value, list) else str(value).split(",")
        return [text for entry in entries if (text := str(entry).strip())]

    def file(self, key: str, *, override: str = "", fallback: str = "") -> str:
        """Return a file setting as an absolute path, or "". A relative path is tried from the configuration file's
        folder, then from the working directory, as in Vault.

        override, fallback: environment variables that take precedence, or apply if the setting is missing.
        """
        name = self.text(key, override=override, fallback=fallback)
        candidates = (self.reader.folder / name, Path(name).absolute())
        return name and str(next((path for path in candidates if _exists(path)), candidates[0]))

    def blocks(self, key: str, *, labelled: bool = False, named: bool = False, name: str = "") -> list[Block]:
        """Return the nested blocks with this key.

        labelled, named: whether each has a type, and a second label. name: what notes call them, if not the key.
        """
        self._read.add(key)
        blocks = []
        for source, item in self._items.get(key, []):
            try:
                bodies = list(_bodies(item, labelled + named))
            except TypeError:
                form = f'{key} "TYPE" "PATH"' if named else f'{key} "TYPE"'
                self.reject(key, f"must be a block, written as {form} {{ ... }}" if labelled else "must be a block")
                continue
            for labels, start, body in bodies:
                items = [(source, inner) for inner in body.items]
                block = Block(self.reader, name or key, "".join(labels[:1]).lower(), _position(source, start), items)
                block.title = "".join(labels[1:2])
                blocks.append(block)
        return blocks

    def finish(self) -> None:
        """Warn about, or reject, each setting that is empty or was not read.

        An unread one that is false or empty asks for nothing. It is never rejected, and is reported only if it is
        unknown.
        """
        for key, items in self._items.items():
            if key in self._read:
                if key not in self._from_environment and is_empty_setting(_plain(items[-1][1].value)):
                    self.note(Severity.ERROR if key in RESTRICTING_SETTINGS else Severity.WARNING, key, EMPTY_SETTING)
                continue
            setting = f"{self.name}.{key}".lstrip(".")
            if not any(_requests_something(_plain(item.value)) for _, item in items):
                if not is_known(setting):
                    self.warn(key, f"ignored: {UNKNOWN}")
                continue
            rejected, explanation = classify(setting)
            if not is_known(setting) and (misspelling := describe_misspelling(key)):
                self.reject(key, misspelling)
            elif rejected:
                self.reject(key, explanation)
            else:
                self.warn(key, f"ignored: {explanation}")


def _exists(path: Path) -> bool:
    try:
        return exists(path)
    except OSError:  # the check before startup reports why the file cannot be read
        return False


def _requests_something(value: Any) -> bool:
    return value not in (None, []) and BOOLEANS.get(str(value).lower()) is not False


def _position(source: Source, item: Item) -> tuple[Path, int]:
    return source.file, source.lines.line_and_column(item.at)[0]


def _bodies(item: Item, count: int) -> Iterator[tuple[tuple[str, ...], Item, Body]]:
    """Yield the labels, start and body of each block with `count` labels, in HCL form or nested by label as in JSON.

    Raises TypeError.
    """
    missing = count - len(item.labels)
    for value in item.value.value if isinstance(item.value.value, list) else [item.value]:
        if not isinstance(value.value, Body):
            raise TypeError
        if missing <= 0:
            yield item.labels, item, value.value
            continue
        for child in value.value.items:
            for labels, _, body in _bodies(child, missing - 1):
                yield (*item.labels, child.key, *labels), child, body


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    return [_plain(element) for element in value.value] if isinstance(value.value, list) else value.value
