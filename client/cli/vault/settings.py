"""Builds the configuration of `holdfast-vault` from the flags and the variables."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.vault.address import Address, parse_vault_address
from holdfast.client.cli.vault.token_store import TokenStore
from holdfast.client.config import ClientConfig, lookup, read_settings
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.target import Target

_DEFAULTS = {"timeout_s": 60.0, "max_retries": 2}


def server_address(app: Target) -> Address:
    """Return the address in `-address` or VAULT_ADDR."""
    return parse_vault_address(_server_url(app))


def require_plain_address(app: Target) -> None:
    """Raise LocalError unless gRPC can reach the server's address."""
    address = server_address(app)
    if address.prefix or address.socket_path:
        raise LocalError("this command needs the address of a node, without a path or unix://.", field="addresses")


def warn_of_ignored_agent(app: Target) -> None:
    """Warn if Vault's commands would go to an agent, which a command that uses gRPC cannot pass."""
    if lookup(app.variables, "AGENT_ADDR") not in ("", _server_url(app)):
        app.caution(
            f"this command ignores VAULT_AGENT_ADDR, and goes to {server_address(app).origin}. If that is another"
            " cluster, set VAULT_ADDR to a node of the agent's cluster."
        )


def _server_url(app: Target) -> str:
    return str(app.settings.get("addresses") or lookup(app.variables, "ADDR"))


def token_store(app: Target) -> TokenStore:
    """Return the store of the token for the selected server."""
    url = _server_url(app)
    return TokenStore({**app.environment, **({"VAULT_ADDR": url} if url else {})}, app.home, app.caution)


def build_config(app: Target, flags: Mapping[str, Any], overrides: Mapping[str, Any]) -> ClientConfig:
    """Return the configuration. The stored token is used unless a flag, a variable or an override has one."""
    address = {"addresses": server_address(app).origin}
    settings: dict[str, Any] = _DEFAULTS | read_settings(app.variables, {**flags, **address, **overrides})
    if "token" not in settings:
        settings["token"] = app.stored_token
    return ClientConfig(**settings)
