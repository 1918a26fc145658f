"""A context, and its form as a JSON document. Does no I/O."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError

FILE_SETTINGS = ("ca_file", "client_cert_file", "client_key_file")
SETTINGS = ("addresses", *FILE_SETTINGS, "tls_server_name", "namespace")
"""The fields of `ClientConfig` that a context defines."""

NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")
"""A name is part of a file name, and the file systems of Windows and macOS ignore case."""


@dataclass(frozen=True)
class Context:
    """The validated settings of one context."""

    name: str
    settings: Mapping[str, Any]
    """Arguments of `ClientConfig`, named in `SETTINGS`."""
    token: str = field(default="", repr=False)
    """The stored token. It is empty if there is none, or if it was stored for another destination."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses, normalized as in `ClientConfig`."""
        return tuple(self.settings["addresses"])

    def covers(self, addresses: Any) -> bool:
        """Return whether all of some addresses, with their schemes, are this context's. Raises LocalError."""
        return set(ClientConfig(addresses).addresses) <= set(self.addresses)

    def document(self) -> dict[str, Any]:
        """Return the settings as JSON values."""
        return {name: list(value) if name == "addresses" else str(value) for name, value in self.settings.items()}

    def destination(self) -> dict[str, Any]:
        """Return the settings that decide who receives a token, as JSON values."""
        document = self.document()
        return {name: document.get(name, "") for name in ("addresses", "ca_file", "tls_server_name")}

    def is_within(self, destination: Mapping[str, Any]) -> bool:
        """Return whether this context reaches only servers that an earlier `destination` reached."""
        own = self.destination()
        addresses = destination.get("addresses")
        if not isinstance(addresses, list) or any(address not in addresses for address in own.pop("addresses")):
            return False
        return all(destination.get(name) == value for name, value in own.items())


def checked_name(name: str) -> str:
    """Return a context's name. Raises LocalError if it is invalid."""
    if not NAME.fullmatch(name):
        raise LocalError(
            f"{name!r} is not a valid context name. Use up to 63 lower-case letters, digits, dots, dashes and"
            " underscores, starting with a letter or a digit.",
            field="context",
        )
    return name


def parse_context(name: str, document: Mapping[str, Any], base: Path) -> Context:
    """Return the context that a document defines. Relative paths start at `base`. Raises LocalError."""
    settings: dict[str, Any] = {}
    for key, value in document.items():
        if key not in SETTINGS:
            raise LocalError(f"{key!r} is not a setting; use {', '.join(SETTINGS)}.", field="context")
        is_list = key == "addresses" and isinstance(value, list) and all(isinstance(item, str) for item in value)
        if not (is_list or value is None or (isinstance(value, str) and "\0" not in value)):
            raise LocalError(f"{key} must be {'a list of strings' if key == 'addresses' else 'a string'}.", field=key)
        if value:
            settings[key] = base / value if key in FILE_SETTINGS else value
    if "addresses" not in settings:
        raise LocalError("a context needs at least one address.", field="addresses")
    config = ClientConfig(**settings)
    return Context(checked_name(name), {key: value for key in SETTINGS if (value := getattr(config, key))})
