"""Rejects the parameters that Vault's command sends for an unquoted `plaintext=$(base64 <file)`."""

from collections.abc import Mapping
from typing import Any

from holdfast.common.split_base64 import ADVICE, is_encoded, is_full_line
from holdfast.core.plugin.fields import Base64, Field
from holdfast.proto.errors import InvalidArgument


def check_not_split(data: Mapping[str, Any], declared: Mapping[str, Field]) -> None:
    """Raise InvalidArgument if a base64 parameter has one full line, and an undeclared one spells a last line."""
    if not any(
        name not in declared and value in ("", "=") and is_encoded(f"{name}={value}") for name, value in data.items()
    ):
        return
    for name, field in declared.items():
        if isinstance(field.unwrapped(), Base64) and is_full_line(data.get(name)):
            raise InvalidArgument(f"a shell has split {name} at a line break: {ADVICE}", field=name)
