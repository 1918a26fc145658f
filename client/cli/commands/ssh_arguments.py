"""Reads an OpenSSH command line. Does no I/O."""

import getopt
import re
from collections.abc import Iterable, Iterator, Sequence
from urllib.parse import unquote

from holdfast.client.local_errors import LocalError

_OPTIONS = "46AaCfGgKkMNnqsTtVvXxYy" + "".join(f"{letter}:" for letter in "BbcDEeFIiJLlmOoPpQRSWw")
_USER_SETTING = re.compile(r'\s*user[\s=]+"?(.+?)"?\s*', re.IGNORECASE)


def find_user(arguments: Sequence[str]) -> str:
    """Return the user that a command line names, or "". As in ssh, the first one counts."""
    try:
        before, rest = getopt.getopt(list(arguments), _OPTIONS)
        after, _ = getopt.getopt(rest[1:], _OPTIONS)
    except getopt.GetoptError as error:
        raise LocalError(f"cannot find the user in ssh's arguments: {error}. Add -valid-principals.") from None
    if not rest:
        raise LocalError("ssh's arguments have no destination. Add USER@HOST.")
    return next(filter(None, (*_users_in(before), _user_of(rest[0]), *_users_in(after))), "")


def _users_in(options: Iterable[tuple[str, str]]) -> Iterator[str]:
    for name, value in options:
        if name == "-l":
            yield value
        elif name == "-o" and (setting := _USER_SETTING.fullmatch(value)):
            yield setting[1]


def _user_of(destination: str) -> str:
    user = destination.rpartition("@")[0]
    return unquote(user.removeprefix("ssh://")) if user.startswith("ssh://") else user
