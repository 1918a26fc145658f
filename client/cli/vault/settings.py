"""Builds the configuration and the client of Vault's API from the flags and the variables."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.output.responses import RequestShown
from holdfast.client.cli.vault.address import Address, parse_vault_address
from holdfast.client.cli.vault.token_store import TokenStore
from holdfast.client.config import ClientConfig, lookup, read_settings
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App
    from holdfast.client.cli.vault.client import Request, VaultClient

_DEFAULTS = {"timeout_s": 60.0, "max_retries": 2}
_TRUE = ("1", "t", "true")


def server_address(app: App) -> Address:
    """Return the address in `-address` or VAULT_ADDR."""
    return parse_vault_address(_server_url(app))


def require_plain_address(app: App) -> None:
    """Raise LocalError unless gRPC can reach the server's address."""
    address = server_address(app)
    if address.prefix or address.socket_path:
        raise LocalError("this command needs the address of a node, without a path or unix://.", field="addresses")


def _server_url(app: App) -> str:
    return str(app.settings.get("addresses") or lookup(app.variables, "ADDR"))


def token_store(app: App) -> TokenStore:
    """Return the store of the token for the selected server."""
    url = _server_url(app)
    return TokenStore({**app.environment, **({"VAULT_ADDR": url} if url else {})}, app.home)


def build_config(app: App, flags: Mapping[str, Any], overrides: Mapping[str, Any]) -> ClientConfig:
    """Return the configuration. The stored token is used unless a flag, a variable or an override has one."""
    address = {"addresses": server_address(app).origin}
    settings = _DEFAULTS | read_settings(app.variables, {**flags, **address, **overrides})
    if "token" not in settings:
        settings["token"] = app.stored_token
    return ClientConfig(**settings)


def create_client(app: App, config: ClientConfig, *, shows_requests: bool) -> VaultClient:
    """Return a client of Vault's API. shows_requests: it prints its first request instead of sending it."""
    from holdfast.client.cli.vault.client import VaultClient
    from holdfast.client.cli.vault.output import WrappedSecret

    if not app.follows(Difference.ADDRESS):  # `holdfast read -format=raw`
        address = Address(config.url(config.targets[0]))
    elif agent := app.settings.get("agent_address") or lookup(app.variables, "AGENT_ADDR"):
        address = parse_vault_address(agent)
    else:
        address = server_address(app)

    def intercept(request: Request) -> None:
        if shows_requests:
            raise RequestShown(_describe(app, replace(config, addresses=address.origin), address, request))

    stays = app.settings.get("disable_redirects") or lookup(app.variables, "DISABLE_REDIRECTS").lower() in _TRUE
    return VaultClient(
        config,
        address,
        verifies=not app.skips_verification(),
        follows_redirects=not stays,
        intercept=intercept,
        wrapped=lambda response: WrappedSecret(app, response),
    )


def _describe(app: App, config: ClientConfig, address: Address, request: Request) -> str:
    """Return a request as a curl command or a policy, without an unseal key."""
    from holdfast.client.cli.requests.api_requests import ApiRequest

    data = dict(request.data or {})
    if "key" in data and request.path.startswith(("sys/unseal", "sys/rekey", "sys/generate-root", "sys/replication")):
        data["key"] = "KEY"
    is_upload = request.body is not None and not isinstance(request.body, Mapping)
    shown = ApiRequest(request.operation, request.path, data, is_upload)
    if app.shows_policy:
        return shown.as_policy(sudo=shown.is_privileged)
    return shown.as_curl(config, program=app.program, prefix=address.prefix, socket_path=address.socket_path)
