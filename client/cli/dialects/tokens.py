"""The `token` and `lease` commands."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from holdfast.client.cli.app import App
    from holdfast.client.logical_response import LogicalResponse


class TokensDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def create(self, role: str, parameters: Mapping[str, Any], *, orphan: bool) -> LogicalResponse:
        """Create a token. `parameters` are those whose flags were used."""

    def show_lookup(self, response: LogicalResponse, field: str) -> None:
        """Print a token's properties, or one of them."""

    def read_optional_token(self, argument: str | None) -> str | None:
        """Return the token argument of `lookup` or `renew`, or None for the caller's token."""

    def renewal_parameters(self, increment: str) -> dict[str, Any]:
        """Return the parameters that renew a token or a lease. `increment` may be empty."""

    def capability_parameters(self, path: str) -> dict[str, Any]:
        """Return the parameters that ask for the capabilities on a path."""

    def show_revocation(self, response: LogicalResponse) -> None:
        """Print the result of revoking tokens."""

    def revoke_leases(self, target: str, *, prefix: bool, force: bool, sync: bool, local: bool) -> None:
        """Revoke a lease, or those under a prefix, and print the result."""


def tokens_dialect(app: App) -> TokensDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.tokens import VaultTokens

        return VaultTokens(app)
    from holdfast.client.cli.native.tokens import NativeTokens

    return NativeTokens(app)
