"""The database driver interface. To add a driver, write a module with a `DRIVER` and register it in `drivers.py`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from holdfast.core.plugin.acting import Deadline
from holdfast.proto.errors import HoldfastError, InvalidArgument

SQL_QUOTE_CHARACTERS = "'\"`\\"
"""Characters that end or escape an SQL string or identifier. Values substituted into statements never contain them."""

USERNAME, PASSWORD = "{{username}}", "{{password}}"

_SQL_SAFE = re.compile(rf"[^{re.escape(SQL_QUOTE_CHARACTERS)}\x00-\x1f\x7f]+")


@dataclass(frozen=True)
class Target:
    """A database address and the credentials to connect with.

    url: the configured URL, with placeholders for the username and password.
    passwords: the passwords to try; there is more than one during a rotation.
    """

    url: str = field(repr=False)
    username: str = field(repr=False)
    passwords: Sequence[str] = field(repr=False)


class Driver(Protocol):
    """A database driver. Its statements are the defaults for roles that do not define their own.

    username_template: see `core/plugin/helpers/credentials/usernames.py`.
    renewal, rotation: SQL statements with placeholders.
    """

    username_template: str
    renewal: str
    rotation: str

    def check(self, target: Target) -> None:
        """Raise InvalidArgument if the URL is malformed, has no host or uses a forbidden option."""
        ...

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        """Execute SQL strings of one or more statements each, atomically if the database supports it.

        No statement takes effect later than ACT_S after `until`. Raises NothingDone if it is certain that nothing took
        effect, and HoldfastError otherwise. Errors omit the database's and the library's messages, which may contain a
        password.
        """
        ...

    async def drop(
        self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Drop the users that exist, each with its own statements or, if it has none, with the driver's default.

        A failure for one user does not affect the others. Returns None (dropped) or the error for each user, omitting
        users that were not reached before the deadline. An error that affects all users is raised as in `run`.
        """
        ...


def is_sql_safe(text: str) -> bool:
    """Return whether a value can be used in an SQL statement without escaping."""
    return _SQL_SAFE.fullmatch(text) is not None


def render_statements(texts: Sequence[str], values: Mapping[str, str]) -> list[str]:
    """Fill in the {{placeholders}} of statements. Raises InvalidArgument if a value would need escaping."""
    if not all(map(is_sql_safe, values.values())):
        raise InvalidArgument(
            f"a name or password for a statement contains one of {' '.join(SQL_QUOTE_CHARACTERS)}: choose another"
        )
    statements = []
    for text in texts:
        for name, value in values.items():
            text = text.replace(f"{{{{{name}}}}}", value)
        statements.append(text)
    return statements


def redact_url(url: str) -> str:
    """Return a connection URL with its password masked."""
    url = re.sub(r"(?i)(password\s*=\s*)('(?:[^'\\]|\\.)*'|[^\s&]+)", _mask_password, url)
    start = "//" if "//" in url else "^"
    return re.sub(rf"({start}[^:/@]*:)(.*)(?=@)", _mask_password, url, count=1, flags=re.DOTALL)


def _mask_password(found: re.Match[str]) -> str:
    return found[0] if found[2].strip("'") == PASSWORD else f"{found[1]}*****"
