"""Formats responses as the Vault CLI does, including leases and wrapping information."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.output.errors import ReplacementOutput, Screen
from holdfast.client.cli.output.formats import pairs
from holdfast.client.logical_response import LogicalResponse

_WRAPPING = {
    "wrapping_token": "token",
    "wrapping_accessor": "accessor",
    "wrapping_token_ttl": "ttl",
    "wrapping_token_creation_time": "creation_time",
    "wrapping_token_creation_path": "creation_path",
    "wrapped_accessor": "wrapped_accessor",
}


class ResponseWrapped(ReplacementOutput):
    """Replaces a command's output with the wrapping token of its wrapped response."""

    def __init__(self, response: LogicalResponse) -> None:
        super().__init__("the response is wrapped")
        self._response = response

    def show(self, app: Screen, field: str) -> None:
        """Print the wrapping token."""
        info: Mapping[str, Any] = self._response.wrap_info or {}
        rows = {name: info[source] for name, source in _WRAPPING.items() if info.get(source) not in (None, "")}
        if field:
            app.show_field(rows, field)
        else:
            app.show(envelope(self._response), lambda: pairs(rows))


class RequestShown(ReplacementOutput):
    """Replaces a command's output with its unsent request."""

    def __init__(self, text: str) -> None:
        super().__init__("the request was not sent")
        self._text = text

    def show(self, app: Screen, field: str) -> None:  # noqa: ARG002
        """Print the request, regardless of `-format`."""
        click.echo(self._text)


def envelope(response: LogicalResponse | None, data: object = None) -> dict[str, Any]:
    """Return a response in Vault's JSON envelope. `data` overrides the response's own data."""
    source = response or LogicalResponse(None)
    body = {
        "request_id": source.request_id,
        "lease_id": source.lease_id,
        "lease_duration": source.lease_duration_s,
        "renewable": source.renewable,
        "data": source.data if data is None else data,
        "warnings": list(source.warnings) or None,
    }
    if source.auth is not None:
        body["auth"] = source.auth
    if source.wrap_info is not None:
        body["wrap_info"] = source.wrap_info
    return body


def lease_rows(response: LogicalResponse) -> dict[str, Any]:
    """Return the lease rows that precede a secret's data in a table."""
    if not response.lease_id:
        return {}
    return {
        "lease_id": response.lease_id,
        "lease_duration": f"{response.lease_duration_s}s",
        "lease_renewable": response.renewable,
    }
