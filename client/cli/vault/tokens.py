"""Vault's `token` and `lease` commands."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.vault.output import show_secret, show_warnings

if TYPE_CHECKING:
    from holdfast.client.logical_response import LogicalResponse


_CREATION_DEFAULTS = {
    "ttl": "0s",
    "explicit_max_ttl": "0s",
    "period": "0s",
    "display_name": "",
    "num_uses": 0,
    "type": "service",
    "entity_alias": "",
}


class VaultTokens(Dialect):
    """Implements `TokensDialect`."""

    def create(self, role: str, parameters: Mapping[str, Any], *, orphan: bool) -> LogicalResponse:
        """Create a token, and send every parameter (`Difference.TOKEN_CREATION`)."""
        complete = {**_CREATION_DEFAULTS, "renewable": parameters.get("type") != "batch", **parameters}
        if orphan:
            complete["no_parent"] = True
        return self.app.vault_client().write(f"auth/token/create/{role}" if role else "auth/token/create", complete)

    def show_lookup(self, response: LogicalResponse, field: str) -> None:
        """Print a token's properties, or one of them."""
        show_secret(self.app, response, field)

    def read_optional_token(self, argument: str | None) -> str | None:
        """Return the token argument. An empty one means the caller's token (`Difference.EMPTY_VALUES`)."""
        return (argument or "").strip() or None

    def renewal_parameters(self, increment: str) -> dict[str, Any]:
        """Return the parameters that renew a token or a lease. `increment` may be empty."""
        return {"increment": increment or 0}

    def capability_parameters(self, path: str) -> dict[str, Any]:
        """Return the parameters that ask for the capabilities on a path."""
        return {"path": path}

    def show_revocation(self, response: LogicalResponse) -> None:
        """Print the result of revoking tokens."""
        show_warnings(response)
        click.echo("Success! Revoked token (if it existed)")

    def revoke_leases(self, target: str, *, prefix: bool, force: bool, sync: bool, local: bool) -> None:
        """Revoke leases, and succeed even if there are none."""
        target = target.strip("/")
        data = {} if force else {"sync": sync}
        if local:
            data["local"] = True
        with self.app.client() as client:
            route = "revoke-force" if force else "revoke-prefix" if prefix else "revoke"
            response = client.logical.write(f"sys/leases/{route}/{target}", data)
        if response.nothing_revoked:
            show_warnings(response)
        if force:
            click.echo(f"Success! Force revoked any leases with prefix: {target}")
        elif sync:
            click.echo(f"Success! Revoked {'any leases with prefix' if prefix else 'lease'}: {target}")
        else:
            click.echo("All revocation operations queued successfully!")
