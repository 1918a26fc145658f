"""Decodes a value that a pattern found in source code, a script or another text of unknown syntax. Does no I/O."""

import json
import re
from urllib.parse import unquote

from holdfast.client.scanning.tokens import SecretMatch

_COMMENT = re.compile(r"^\s*(?:#|//|;|/\*|\* |-- |<!--|(?i:rem) )|^[^\"'`]*\s(?:#|//)")
_AFTER_QUOTE = re.compile(r"[ \t]*(?:$|[,;)\]}>/#|&\\\r])|[ \t]+[^+.%*\s\"']")
_AFTER_WORD = re.compile(r"[ \t]*(?:$|[\r,;&)\]}<])|[\"'](?![\w\"'])|[ \t]+(?:[-#|\\]|\w+=)")
_FLAG = re.compile(r"(?:--[\w-]+[ =]|password\s+)$")
_UNCERTAIN = "it has escapes, variables or further text that only the program's language defines"


def is_commented_out(text: str, spot: SecretMatch) -> bool:
    """Return whether a match follows a common comment marker on its line."""
    return _COMMENT.search(_before(text, spot)) is not None


def decode_literal(text: str, spot: SecretMatch) -> tuple[str, str]:
    """Return the decoded value of the match `spot` in `text`, and a warning.

    The warning explains why the program might read a different value. It is "" if the value is certain.
    """
    value, before = text[spot.start : spot.end], _before(text, spot)
    after = text[spot.end : spot.end + 200].partition("\n")[0]
    if spot.kind == "private key":
        key = _unescape(value)
        return key, _UNCERTAIN if "\\" in key or re.search(r"\n[ \t]", key) else ""
    if spot.kind == "password in an address":
        return unquote(value), _UNCERTAIN if re.search(r"[\\$]", value) or re.match(r"@[^\s/\"']*@", after) else ""
    if spot.kind not in ("secret by its name", "secret of a command line"):
        return value, ""  # a token, whose alphabet has no special characters
    quote = before[-1:]
    if quote in ("'", '"', "`") and after.startswith(quote):
        escapes = quote == '"' and not before.endswith(('r"', '@"'))
        unknown = re.search(r"\$|#\{|`" if quote != "'" else r"\\", value) or "\\" in (
            re.sub(r'\\["\\]', "", value) if escapes else value
        )
        certain = not unknown and _AFTER_QUOTE.match(after, 1)
        return _unescape(value) if escapes else value, "" if certain else _UNCERTAIN
    is_argument = spot.kind == "secret of a command line" or _FLAG.search(before)
    ends = _AFTER_WORD.match(after) or (is_argument and after[0] in " \t")
    entity = before.endswith(">") and "&" in value
    return value, "" if ends and not entity and not re.search(r"[\\$\"'`;]", value) else _UNCERTAIN


def _before(text: str, spot: SecretMatch) -> str:
    return text[max(0, spot.start - 300) : spot.start].rpartition("\n")[2]


def _unescape(value: str) -> str:
    try:
        return str(json.loads(f'"{value}"', strict=False))
    except ValueError:
        return value
