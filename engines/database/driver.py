"""What the engine asks of a kind of database. A kind is one file with a `DRIVER`, and a line in `drivers.py`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from holdfast.core.plugin.acting import Deadline
from holdfast.proto.errors import HoldfastError, InvalidArgument

QUOTED = "'\"`\\"
"""What would end or change a string or a name in SQL. Nothing that the engine puts into a statement holds any of it."""

USERNAME, PASSWORD = "{{username}}", "{{password}}"

_PLAIN = re.compile(rf"[^{re.escape(QUOTED)}\x00-\x1f\x7f]+")


@dataclass(frozen=True)
class Target:
    """Where a database is, and as whom it is used. url: as it was configured, with placeholders for the two others.
    passwords: one of them is right; more than one while it is being changed."""

    url: str = field(repr=False)
    username: str = field(repr=False)
    passwords: Sequence[str] = field(repr=False)


class Driver(Protocol):
    """A kind of database. Its statements stand in for those that a role does not have.

    username_template: see `core/plugin/helpers/credentials/usernames.py`. renewal, rotation: with placeholders."""

    username_template: str
    renewal: str
    rotation: str

    def check(self, target: Target) -> None:
        """Raise InvalidArgument for a URL that is none, names no host, or asks for what is not to be."""
        ...

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        """Run texts of SQL, each of one statement or more, as a whole where the database can.

        Nothing takes effect later than `until` and ACT_S. Raises NothingDone where surely nothing did, else an error of
        the tree. Neither says what the database or its library said: that may quote a password."""
        ...

    async def drop(
        self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Drop users, by name, where they are there: each by texts of its own, or in the driver's way without any. One
        that fails keeps no other.

        Returns what became of each: None when it is gone, or the error. Those that there was no time for are left out.
        Raises as `run` what all of them failed with."""
        ...


def plain(text: str) -> bool:
    """Whether a text may stand in a statement as it is."""
    return _PLAIN.fullmatch(text) is not None


def filled(texts: Sequence[str], values: Mapping[str, str]) -> list[str]:
    """Texts with values in the place of {{their names}}. Raises InvalidArgument for a value that would need quoting."""
    if not all(map(plain, values.values())):
        raise InvalidArgument(f"a name or password for a statement contains one of {' '.join(QUOTED)}: choose another")
    found = []
    for text in texts:
        for name, value in values.items():
            text = text.replace(f"{{{{{name}}}}}", value)
        found.append(text)
    return found


def shown(url: str) -> str:
    """A URL without the password that it may hold."""
    url = re.sub(r"(?i)(password\s*=\s*)('(?:[^'\\]|\\.)*'|[^\s&]+)", _masked, url)
    start = "//" if "//" in url else "^"
    return re.sub(rf"({start}[^:/@]*:)(.*)(?=@)", _masked, url, count=1, flags=re.DOTALL)


def _masked(found: re.Match[str]) -> str:
    return found[0] if found[2].strip("'") == PASSWORD else f"{found[1]}*****"
