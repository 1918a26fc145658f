"""The `token` and `lease` commands of `holdfast`."""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.formats import pairs
from holdfast.client.cli.output.responses import envelope
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.logical_response import LogicalResponse

_NOTHING = "Nothing was revoked."


class NativeTokens(Dialect):
    """Implements `TokensDialect`."""

    def create(self, role: str, parameters: Mapping[str, Any], *, orphan: bool) -> LogicalResponse:
        """Create a token. Without a role, an orphan comes from the path that needs no sudo."""
        path = "auth/token/create"
        if role:
            path += f"/{role}"
        elif orphan:
            path += "-orphan"
        with self.app.client() as client:
            return client.logical.write(path, {**parameters, "no_parent": True} if role and orphan else parameters)

    def show_lookup(self, response: LogicalResponse, field: str) -> None:
        """Print a token's properties, or one of them."""
        data = response.data or {}
        if field:
            self.app.show_field(data, field)
        else:
            self.app.show(envelope(response), lambda: pairs(data))

    def read_optional_token(self, argument: str | None) -> str | None:
        """Return the token argument. An empty one is kept, and then rejected."""
        return argument

    def renewal_parameters(self, increment: str) -> dict[str, Any]:
        """Return the parameters that renew a token or a lease. `increment` may be empty."""
        return {"increment": increment} if increment else {}

    def capability_parameters(self, path: str) -> dict[str, Any]:
        """Return the parameters that ask for the capabilities on a path."""
        return {"paths": [path]}

    def show_revocation(self, response: LogicalResponse) -> None:
        """Print the result of revoking tokens."""
        if response.nothing_revoked:
            self.app.show(envelope(response), lambda: _NOTHING)
        else:
            self.app.print_message("Revoked.")

    def revoke_leases(self, target: str, *, prefix: bool, force: bool, sync: bool, local: bool) -> None:
        """Revoke leases, and say so if there are none."""
        if force and sync:
            raise LocalError("-force runs in the background and cannot be combined with -sync.", field="-sync")
        data: dict[str, object] = {"sync": True} if sync else {}
        if prefix:
            folder = re.sub("/+", "/", target).lstrip("/")  # with a final slash, -force keeps the leases that fail
            call = f"sys/leases/revoke-{'force' if force else 'prefix'}/{folder}"
        else:
            call, data = "sys/leases/revoke", {"lease_id": target, "sync": sync}
        if local:
            data["local"] = True
        with self.app.client() as client:
            response = client.logical.write(call, data)
        if prefix:
            self.app.print_target()
        tokens = (response.data or {}).get("revoked")
        if response.nothing_revoked:
            self.show_revocation(response)
            return
        if tokens is not None:
            self.app.show(envelope(response), lambda: f"Revoked {tokens} token{'s' if tokens > 1 else ''}.")
            return
        show_response(self.app, response, "", done="Revoked." if sync else "Revocation queued.")
