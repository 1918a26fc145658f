"""LDIF (RFC 2849) with templates in it, as the roles of Vault's engine have it. Pure.

It is read before anything is put into it. So a password can hold whatever it wants, and stays one value.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NoReturn

import msgspec

from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.proto.errors import InvalidArgument

_LINE = re.compile(r"(?P<name>[A-Za-z][A-Za-z0-9.;-]*):(?P<kind>[:<]?) *(?P<value>.*)", re.DOTALL)

PASSWORD = "Password"  # noqa: S105  (the name of a fact)
EXPIRATION = "Expiration"
"""What the names of facts begin with that change when a lease is given its terms."""

_HOW = ("add", "replace", "delete")


class Value(msgspec.Struct, frozen=True):
    """A template of a value. encoded: whether it gives base64 of it."""

    template: str
    encoded: bool


class Change(msgspec.Struct, frozen=True):
    """Of an attribute. how: one of _HOW."""

    how: str
    attribute: str
    values: tuple[Value, ...]


class Entry(msgspec.Struct, frozen=True):
    """What is done with an entry. how: "add", "modify" or "delete"."""

    dn: Value
    how: str
    changes: tuple[Change, ...] = ()


class Step(msgspec.Struct, frozen=True):
    """An Entry with everything put in. changes: how, attribute and values."""

    dn: str
    how: str
    changes: tuple[tuple[str, str, tuple[bytes, ...]], ...]

    def __repr__(self) -> str:
        return f"<Step {self.how}>"


def parse(text: str, member: str) -> tuple[Entry, ...]:
    """The entries of an LDIF. Raises InvalidArgument naming the member."""
    entries = tuple(_entry(lines, member) for lines in _blocks(text, member))
    if not entries:
        _refuse(member, "contains no entry")
    return entries


def decoded(text: str) -> str:
    """An LDIF, which may come as base64, so that no shell changes it."""
    if ":" in text:
        return text
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode()
    except (binascii.Error, ValueError):
        return text


def filled(entries: Sequence[Entry], facts: usernames.TemplateData, member: str) -> tuple[Step, ...]:
    """What is to be done. Raises InvalidArgument. No DN may have the password in it, which would need escaping there,
    and be seen by everybody; nor what is another each time, since nobody would find the entry again."""

    def refuse_random(_: int) -> NoReturn:
        _refuse(member, "has a random value in a dn, so the entry could not be found again: use {{.Username}}")

    lasting = {name: fact for name, fact in facts.more.items() if name != PASSWORD and not name.startswith(EXPIRATION)}
    for_dn = replace(facts, more=lasting, random_bytes=refuse_random)

    def value(of: Value, facts: usernames.TemplateData = facts) -> bytes:
        text = usernames.filled(of.template, facts)
        try:
            return base64.b64decode(text, validate=True) if of.encoded else text.encode()
        except (binascii.Error, ValueError):
            _refuse(member, "has a base64 value that is not valid base64")

    return tuple(
        Step(
            value(entry.dn, for_dn).decode(errors="replace"),
            entry.how,
            tuple((one.how, one.attribute, tuple(map(value, one.values))) for one in entry.changes),
        )
        for entry in entries
    )


def same_dn(dn: str) -> str:
    """The same for a DN in other letter case or with other spaces."""
    return re.sub(r"(?:(?<!\s)\s+)?([,=+])\s*", r"\1", dn).casefold()  # each run of spaces is scanned once


def _blocks(text: str, member: str) -> Iterator[list[tuple[str, Value]]]:
    """The lines of each entry, as names and values. A "-" is a name without a value."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n")
    unfolded = re.sub(r"\n (?=\S)", "", re.sub(r"(?m)^#.*(?:\n .*)*\n?", "", text + "\n"))
    for block in re.split(r"\n\s*\n", unfolded):
        lines = []
        for line in filter(str.strip, block.split("\n")):
            found = _LINE.fullmatch(line.strip())
            if line.strip() == "-":
                lines.append(("-", Value("", encoded=False)))
            elif found is None or found["kind"] == "<":
                _refuse(member, "has a line that is not of the form `attribute: value`")
            elif found["name"].lower() != "version":
                lines.append((found["name"], Value(found["value"], found["kind"] == ":")))
        if lines:
            yield lines


def _entry(lines: list[tuple[str, Value]], member: str) -> Entry:
    (name, dn), *rest = lines
    if name.lower() != "dn":
        _refuse(member, "has an entry that does not begin with its dn")
    how = "add"
    if rest and rest[0][0].lower() == "changetype":
        how = rest.pop(0)[1].template.strip().lower()
    if how == "delete" and not rest:
        return Entry(dn, how)
    if how == "add" and rest and all(name != "-" for name, _ in rest):
        values: dict[str, list[Value]] = {}
        for name, value in rest:
            values.setdefault(name, []).append(value)
        return Entry(dn, how, tuple(Change("add", name, tuple(of)) for name, of in values.items()))
    if how == "modify" and rest:
        return Entry(dn, how, tuple(_changes(deque(rest), member)))
    return _refuse(member, "has an entry that is empty, or whose changetype is not add, modify or delete")


def _changes(lines: deque[tuple[str, Value]], member: str) -> Iterator[Change]:
    while lines:
        how, attribute = lines.popleft()
        announced = attribute.template.strip().lower()
        values = []
        while lines and lines[0][0] != "-":
            name, value = lines.popleft()
            if name.lower() != announced:
                _refuse(member, "changes an attribute other than the one that its operation line names")
            values.append(value)
        if lines:
            lines.popleft()
        if how.lower() not in _HOW:
            _refuse(member, f"has a modify operation other than {', '.join(_HOW)}")
        yield Change(how.lower(), attribute.template.strip(), tuple(values))


def _refuse(member: str, what: str) -> NoReturn:
    raise InvalidArgument(f"{member} {what}", field=member)
