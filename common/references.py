"""Vault's indirect values: `env://NAME`, `file://PATH` and `string://TEXT`."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

from holdfast.common.text_files import decode_text

_VARIABLE, _FILE, _LITERAL = "env://", "file://", "string://"


def is_reference(text: str) -> bool:
    """Return whether a value names a variable or a file, and so is not itself a secret."""
    return text.startswith((_VARIABLE, _FILE))


def _read_text(path: Path) -> str:
    return decode_text(path.read_bytes(), path)


def resolve(text: str, environment: Mapping[str, str] = os.environ, *, read: Callable[[Path], str] = _read_text) -> str:
    """Return the value that `text` refers to, or else `text`. Raises ValueError, without quoting the value."""
    if text.startswith(_VARIABLE):
        name = text.removeprefix(_VARIABLE)
        if not (value := environment.get(name, "").strip()):
            raise ValueError(f"the environment variable {name} is not set")
        return value
    if text.startswith(_FILE):
        path = Path(text.removeprefix(_FILE))
        try:
            value = read(path).strip()
        except OSError as error:
            raise ValueError(f"{path} cannot be read: {error.strerror}") from None
        if not value:
            raise ValueError(f"{path} is empty")
        return value
    return text.removeprefix(_LITERAL)
