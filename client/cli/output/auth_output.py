"""Output of a newly issued or renewed token."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.output.formats import pairs
from holdfast.client.cli.output.responses import envelope

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse

_NAMES = {
    "token": "client_token",
    "token_accessor": "accessor",
    "token_duration": "lease_duration",
    "token_renewable": "renewable",
    "token_policies": "token_policies",
    "identity_policies": "identity_policies",
    "policies": "policies",
}


def show_auth(app: App, response: LogicalResponse, field: str = "", *, heading: str = "") -> None:
    """Print the token in a response, or one field of it."""
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault.output import show_secret

        show_secret(app, response, field)
        return
    auth: Mapping[str, Any] = response.auth or {}
    if field:
        app.show_field(named(auth), field)
        return
    app.show(envelope(response), lambda: heading + pairs(named(auth)))


def named(auth: Mapping[str, Any]) -> dict[str, Any]:
    """Return the token's fields under the names that Vault uses in tables and for -field."""
    fields = {name: auth[source] for name, source in _NAMES.items() if auth.get(source) not in (None, "")}
    return fields | {f"token_meta_{name}": value for name, value in (auth.get("metadata") or {}).items()}
