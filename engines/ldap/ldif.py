"""Parsing and rendering of the LDIF (RFC 2849) templates in roles. No I/O.

The LDIF is parsed before values are substituted, so a password can contain any character without injecting LDIF.
"""

import binascii
import re
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NoReturn

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.proto.errors import InvalidArgument

_LINE = re.compile(r"(?P<name>[A-Za-z][A-Za-z0-9.;-]*):(?P<kind>[:<]?) *(?P<value>.*)", re.DOTALL)

PASSWORD = "Password"  # noqa: S105  (the name of a fact)
EXPIRATION = "Expiration"
"""The prefix of the template variables whose values change once the lease's TTL is determined."""

_MODIFY_OPERATIONS = ("add", "replace", "delete")


class Value(msgspec.Struct, frozen=True):
    """The template of an attribute value. `encoded` is whether the rendered value is base64."""

    template: str
    encoded: bool


class Change(msgspec.Struct, frozen=True):
    """A modification of one attribute. `how` is "add", "replace" or "delete"."""

    how: str
    attribute: str
    values: tuple[Value, ...]


class Entry(msgspec.Struct, frozen=True):
    """An LDIF change record. `how` is its changetype: "add", "modify" or "delete"."""

    dn: Value
    how: str
    changes: tuple[Change, ...] = ()


class Step(msgspec.Struct, frozen=True):
    """An LDIF change record with its templates rendered. `changes` holds (operation, attribute, values) items."""

    dn: str
    how: str
    changes: tuple[tuple[str, str, tuple[bytes, ...]], ...]

    def __repr__(self) -> str:
        return f"<Step {self.how}>"


def parse(text: str, field: str) -> tuple[Entry, ...]:
    """Parse an LDIF template. Raises InvalidArgument that names the parameter `field`."""
    entries = tuple(_entry(lines, field) for lines in _blocks(text, field))
    if not entries:
        _reject(field, "contains no entry")
    return entries


def decode_if_base64(text: str) -> str:
    """Decode an LDIF that was base64-encoded to protect it from the shell. Return other input unchanged."""
    if ":" in text:
        return text
    try:
        return decode_padded("".join(text.split())).decode()
    except binascii.Error, ValueError:
        return text


def render(entries: Sequence[Entry], facts: usernames.TemplateData, field: str) -> tuple[Step, ...]:
    """Render LDIF entries into operations. Raises InvalidArgument.

    A DN must not contain the password, which would need escaping and be publicly visible. It must not contain a random
    or changing value either, because the entry could not be found again.
    facts: the values for the templates. field: the name of the LDIF parameter, for error messages.
    """

    def reject_random(_: int) -> NoReturn:
        _reject(field, "has a random value in a dn, so the entry could not be found again: use {{.Username}}")

    stable = {name: fact for name, fact in facts.more.items() if name != PASSWORD and not name.startswith(EXPIRATION)}
    for_dn = replace(facts, more=stable, random_bytes=reject_random)

    def value(of: Value, facts: usernames.TemplateData = facts) -> bytes:
        text = usernames.filled(of.template, facts)
        try:
            return decode_padded(text) if of.encoded else text.encode()
        except binascii.Error, ValueError:
            _reject(field, "has a base64 value that is not valid base64")

    return tuple(
        Step(
            value(entry.dn, for_dn).decode(errors="replace"),
            entry.how,
            tuple((change.how, change.attribute, tuple(map(value, change.values))) for change in entry.changes),
        )
        for entry in entries
    )


def normalize_dn(dn: str) -> str:
    """Normalize a DN's letter case and spacing for comparison."""
    return re.sub(r"(?:(?<!\s)\s+)?([,=+])\s*", r"\1", dn).casefold()  # each run of spaces is scanned once


def _blocks(text: str, field: str) -> Iterator[list[tuple[str, Value]]]:
    """Yield the lines of each entry as (name, value) pairs. The separator "-" is a name with an empty value."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n")
    unfolded = re.sub(r"\n (?=\S)", "", re.sub(r"(?m)^#.*(?:\n .*)*\n?", "", text + "\n"))
    for block in re.split(r"\n\s*\n", unfolded):
        lines = []
        for line in filter(str.strip, block.split("\n")):
            parsed = _LINE.fullmatch(line.strip())
            if line.strip() == "-":
                lines.append(("-", Value("", encoded=False)))
            elif parsed is None or parsed["kind"] == "<":
                _reject(field, "has a line that is not of the form `attribute: value`")
            elif parsed["name"].lower() != "version":
                lines.append((parsed["name"], Value(parsed["value"], parsed["kind"] == ":")))
        if lines:
            yield lines


def _entry(lines: list[tuple[str, Value]], field: str) -> Entry:
    (name, dn), *rest = lines
    if name.lower() != "dn":
        _reject(field, "has an entry that does not begin with its dn")
    changetype = "add"
    if rest and rest[0][0].lower() == "changetype":
        changetype = rest.pop(0)[1].template.strip().lower()
    if changetype == "delete" and not rest:
        return Entry(dn, changetype)
    if changetype == "add" and rest and all(name != "-" for name, _ in rest):
        values: dict[str, list[Value]] = {}
        for name, value in rest:
            values.setdefault(name, []).append(value)
        return Entry(
            dn,
            changetype,
            tuple(Change("add", name, tuple(attribute_values)) for name, attribute_values in values.items()),
        )
    if changetype == "modify" and rest:
        return Entry(dn, changetype, tuple(_changes(deque(rest), field)))
    return _reject(field, "has an entry that is empty, or whose changetype is not add, modify or delete")


def _changes(lines: deque[tuple[str, Value]], field: str) -> Iterator[Change]:
    while lines:
        operation, attribute = lines.popleft()
        expected = attribute.template.strip().lower()
        values = []
        while lines and lines[0][0] != "-":
            name, value = lines.popleft()
            if name.lower() != expected:
                _reject(field, "changes an attribute other than the one that its operation line names")
            values.append(value)
        if lines:
            lines.popleft()
        if operation.lower() not in _MODIFY_OPERATIONS:
            _reject(field, f"has a modify operation other than {', '.join(_MODIFY_OPERATIONS)}")
        yield Change(operation.lower(), attribute.template.strip(), tuple(values))


def _reject(field: str, what: str) -> NoReturn:
    raise InvalidArgument(f"{field} {what}", field=field)
