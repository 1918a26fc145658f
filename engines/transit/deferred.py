"""Parameters that are validated only when they are used, for `OperationSpec.vault_fields`.

Vault ignores a malformed parameter that the key does not use, and reports a missing or unsuitable key first.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin import Field
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class _Deferred(Field):
    """Parses an invalid value to its error. An error as the `null_value` defers the rejection of null."""

    field: Field

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, InvalidArgument):
            return InvalidArgument(value.message, field=name)
        try:
            return self.field.read(value, name)
        except InvalidArgument as error:
            return error

    def schema(self) -> dict[str, Any]:
        return self.field.schema()

    def unwrapped(self) -> Field:
        return self.field


def deferred(fields: Mapping[str, Field], *names: str) -> dict[str, Field]:
    """Return the parameters with the validation of those named deferred. A handler must read them through `used`."""
    return {
        name: _Deferred(spec.help, field=spec, default=spec.default, secret=spec.secret, null_value=spec.null_value)
        if name in names
        else spec
        for name, spec in fields.items()
    }


def used(value: Any) -> Any:
    """Return the parsed value of a parameter. Raises InvalidArgument if its deferred validation failed."""
    if isinstance(value, InvalidArgument):
        raise value
    return value
