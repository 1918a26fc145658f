"""The connection details of a binary plugin. It does not declare which are secret, so names and values decide. Pure."""

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import unquote

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Error
from google.protobuf.struct_pb2 import Struct

from holdfast.engines.database import unused_details
from holdfast.engines.database.credential_types import SUPPORTED_TYPES
from holdfast.engines.database.driver import PASSWORD
from holdfast.engines.database.records import Config
from holdfast.proto.errors import InvalidArgument

_PUBLIC = (SUPPORTED_TYPES, "auth_type", "password_authentication", "public_key", "username", "username_template")
_BYTES_MAX = 512 * 1024
_MESSAGE_CHARS_MAX = 1000
_FRAGMENT_CHARS = 6
_MASK = "*****"

_URL_PASSWORDS = (
    re.compile(  # the separator depends on the dialect, so a value ends only before another option
        r"(?is)((?:pass|pwd|secret|token|key)\w{0,16}\s*=\s*)"
        r"""(\{\{password}}|['"{].*|(?:[^&;]|[&;](?![\w .+%-]+=|$))+)"""
    ),
    re.compile(r"(?s)^((?:[\w+:-]+://)?+[^:/;=]*[:/])(.*)(?=@)"),  # user:password@host, and Oracle's user/password@host
)


def to_struct(details: Mapping[str, Any]) -> Struct:
    """Encode details for a plugin. Raises InvalidArgument."""
    struct = Struct()
    try:
        struct.update(details)
        from_struct(Struct.FromString(struct.SerializeToString()))  # only decoding limits the depth
    except ValueError, TypeError, OverflowError, RecursionError, SystemError, Error:
        raise InvalidArgument("a connection detail has invalid text, nesting or numbers", field="data") from None
    if struct.ByteSize() > _BYTES_MAX:
        raise InvalidArgument(f"the connection's details are over {_BYTES_MAX} bytes long: remove some", field="data")
    return struct


def from_struct(struct: Struct) -> dict[str, Any]:
    """Decode a plugin's details. The wire format has no integers."""
    details: dict[str, Any] = json.loads(json.dumps(MessageToDict(struct)), parse_float=_parse_number)
    return details


def _parse_number(text: str) -> float:
    return int(text[:-2]) if text.endswith(".0") else float(text)


def readable(config: Config) -> dict[str, Any]:
    """Return the details that a read may show."""
    public = {name: config.settings[name] for name in _PUBLIC if name in config.settings}
    url = {"connection_url": redact_url(config.connection_url)} if config.connection_url else {}
    return unused_details.storable(config.settings) | public | url


def redact_url(url: str) -> str:
    """Mask the passwords in a URL or a connection string of any common dialect."""
    for pattern in _URL_PASSWORDS:
        url = pattern.sub(lambda found: found[0] if _is_placeholder(found[2]) else found[1] + _MASK, url)
    return url


def _is_placeholder(text: str) -> bool:
    return text.strip("'\"") == PASSWORD


def redact_message(message: str, config: Config, credential: str = "") -> str:
    """Return a plugin's error message without the words that contain a secret, or an escaped or truncated one."""
    shown = readable(config)
    hidden = [value for name, value in config.settings.items() if name not in shown]
    in_url = [found[2] for pattern in _URL_PASSWORDS for found in pattern.finditer(config.connection_url)]
    secrets = {*_texts(hidden), *in_url, *map(unquote, in_url), *config.target.passwords, credential} - {"", PASSWORD}
    logins = [f"{config.username}:{password}" for password in config.target.passwords if password]
    secrets |= {base64.b64encode(secret.encode()).decode() for secret in (*secrets, *logins)}
    for secret in sorted(secrets, key=len, reverse=True):
        message = message.replace(secret, _MASK)
    letters = [text for secret in secrets if (text := _letters(secret))]

    def is_secret(word: str) -> bool:
        return any(_overlaps(_letters(form), secret) for form in (word, unquote(word)) for secret in letters)

    return " ".join(_MASK if is_secret(word) else word for word in message[:_MESSAGE_CHARS_MAX].split())


def _letters(text: str) -> str:
    return re.sub(r"\\u00[0-7][0-9a-f]|[\W_]", "", text).lower()


def _overlaps(word: str, secret: str) -> bool:
    size = min(_FRAGMENT_CHARS, len(secret))
    return any(word[start : start + size] in secret for start in range(len(word) - size + 1))


def _texts(values: Iterable[Any]) -> Iterator[str]:
    for value in values:
        if isinstance(value, dict | list):
            yield from _texts(value.values() if isinstance(value, dict) else value)
        else:
            yield str(value)
