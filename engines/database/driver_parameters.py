"""The connection parameters of the MongoDB and Redis drivers. Importing them needs no client library."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin import Boolean, Field, Integer, Text
from holdfast.core.plugin.declared import no_effect
from holdfast.core.plugin.presentation import Format


@dataclass(frozen=True, kw_only=True)
class DriverParameter(Field):
    """A parameter that is stored and returned as it was written, as in Vault.

    The driver validates it with `parse_settings`, because other plugins give the same name another type.
    """

    parser: Field

    @property
    def kind(self) -> str:  # type: ignore[override]
        return self.parser.kind

    def read(self, value: Any, name: str) -> Any:  # noqa: ARG002
        return value

    def schema(self) -> dict[str, Any]:
        return self.parser.schema()


def _declare(**parsers: Field) -> Mapping[str, DriverParameter]:
    return {
        name: DriverParameter(
            parser.help, parser=parser, value_format=parser.value_format, null_value=parser.null_value
        )
        for name, parser in parsers.items()
    }


_TIMEOUT = Integer(no_effect("MongoDB connections use the request's deadline"))

MONGODB = _declare(
    write_concern=Text('For MongoDB: the write concern, as JSON such as {"wmode": "majority", "wtimeout": 5000}.'),
    socket_timeout=_TIMEOUT,
    connect_timeout=_TIMEOUT,
    server_selection_timeout=_TIMEOUT,
)
REDIS = _declare(
    host=Text("For Redis and Valkey: the server's host name or IP address."),
    port=Integer("For Redis and Valkey: the server's port.", maximum=65_535),
    tls=Boolean("For Redis and Valkey: connect with TLS."),
    insecure_tls=Boolean("For Redis and Valkey: do not verify the server's certificate.", null_value=False),
    ca_cert=Text(
        "For Redis and Valkey: the CA certificates that verify the server, in PEM.",
        bytes_max=256 * 1024,
        value_format=Format.MULTILINE,
    ),
)
DRIVER_PARAMETERS = {**MONGODB, **REDIS}


def pop_driver_parameters(sent: dict[str, Any]) -> dict[str, Any]:
    """Remove these parameters from a request's, and return them."""
    return {name: sent.pop(name) for name in DRIVER_PARAMETERS if name in sent}


def parse_settings(declared: Mapping[str, DriverParameter], settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the typed values of the parameters that are set. Raises InvalidArgument."""
    return {name: field.parser.read(settings[name], name) for name, field in declared.items() if name in settings}
