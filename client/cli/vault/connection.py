"""Creates the client of Vault's API from the flags and the variables."""

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.output.responses import RequestShown
from holdfast.client.cli.vault.address import Address, parse_vault_address
from holdfast.client.cli.vault.settings import server_address
from holdfast.client.config import ClientConfig, lookup

if TYPE_CHECKING:
    from holdfast.client.cli.app import App
    from holdfast.client.cli.vault.client import Request, VaultClient

_TRUE = ("1", "t", "true")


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
        if request.path != request.path.strip() and not request.path.startswith("sys/internal/"):
            app.caution("the path begins or ends with white space, which is removed. Vault's command may keep it.")
        if shows_requests:
            raise RequestShown(_describe(app, replace(config, addresses=address.origin), address, request))

    if lookup(app.variables, "SKIP_VERIFY").lower() not in ("", *_TRUE, "0", "f", "false"):
        app.caution("the variable that skips TLS verification is neither true nor false, so it is ignored.")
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
    return shown.as_curl(
        config,
        program=app.program,
        prefix=address.prefix,
        socket_path=address.socket_path,
        names_address=app.address_overrides_context,
    )
