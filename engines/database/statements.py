"""The operator's SQL statements: decoding, placeholder substitution and splitting. Pure."""

import contextlib
import re
from collections.abc import Mapping, Sequence

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.engines.database.mongodb_statements import find_user_databases
from holdfast.proto.errors import InvalidArgument

SQL_QUOTE_CHARACTERS = "'\"`\\"
"""Characters that end or escape an SQL string or identifier. Values substituted into statements never contain them."""

_SQL_SAFE = re.compile(rf"[^{re.escape(SQL_QUOTE_CHARACTERS)}\x00-\x1f\x7f]+")

_NAME = r"""['"`]?\{\{(?:user)?name\}\}['"`]?"""
_ACCOUNT = re.compile(rf"""{_NAME}\s*@\s*(?:'([^']*)'|"([^"]*)"|`([^`]*)`|([\w.%-]+))""")
_ACCOUNT_WITHOUT_HOST = re.compile(rf"""(?i)\bUSER\s+(?:IF\s+NOT\s+EXISTS\s+)?{_NAME}(?!['"`]|\s*@)""")


def is_sql_safe(text: str) -> bool:
    """Return whether a value can be used in an SQL statement without escaping."""
    return _SQL_SAFE.fullmatch(text) is not None


def decode_statements(texts: Sequence[str]) -> list[str]:
    """Return the non-blank SQL strings of a parameter. As in Vault, each may be in base64, a JSON array, or both."""
    return [statement for text in texts for statement in _from_json(_from_base64(text)) if statement.strip()]


def _from_base64(text: str) -> str:
    with contextlib.suppress(ValueError):
        decoded = decode_padded(re.sub(r"[\r\n]", "", text.strip())).decode()
        if "".join(decoded.split()).isprintable():  # a single SQL keyword can also be valid base64
            return decoded
    return text


def _from_json(text: str) -> Sequence[str]:
    with contextlib.suppress(msgspec.MsgspecError):
        statements = msgspec.json.decode(text, type=list[str])
        if not any("\x00" in statement for statement in statements):
            return statements
    return [text]


def render_statements(texts: Sequence[str], values: Mapping[str, str], *, default: str = "") -> list[str]:
    """Decode statements and fill in their {{placeholders}}. Raises InvalidArgument if a value would need escaping.

    default: the SQL to use if there are no statements.
    """
    if not all(map(is_sql_safe, values.values())):
        raise InvalidArgument(
            f"a name or password for a statement contains one of {' '.join(SQL_QUOTE_CHARACTERS)}, which would"
            " need quoting in SQL: use a value without these characters"
        )
    statements = []
    for text in decode_statements(texts) or ([default] if default else []):
        for name, value in values.items():
            text = text.replace(f"{{{{{name}}}}}", value)
        statements.append(text)
    return statements


def split_statements(texts: Sequence[str], quoted: str) -> list[str]:
    """Split SQL strings at semicolons. quoted: a regular expression for the dialect's strings and comments."""
    tokens, statements = re.compile(f"{quoted}|;", re.DOTALL), []
    for text in texts:
        start = 0
        for token in tokens.finditer(text):
            if token[0] == ";":
                statements.append(text[start : token.start()])
                start = token.end()
        statements.append(text[start:])
    return [statement for statement in statements if statement.strip()]


def find_account_hosts(creation_statements: Sequence[str]) -> list[str]:
    """Return the hosts of the MySQL accounts that creation statements name, such as % in '{{name}}'@'%'.

    MongoDB qualifies a user by a database instead of a host (name@admin), so that is returned for its statements.
    """
    if databases := find_user_databases(creation_statements):
        return databases
    text = "\n".join(decode_statements(creation_statements))
    hosts = {"".join(groups) for groups in _ACCOUNT.findall(text)}
    return sorted(hosts | {"%"} if _ACCOUNT_WITHOUT_HOST.search(text) else hosts)
