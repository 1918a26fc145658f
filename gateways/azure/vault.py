"""The context of one Azure request: the handlers of secrets, keys and certificates use it to call core."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from holdfast.core.request import Operation, Request, Response
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.requests import AzureRequest
from holdfast.gateways.common.call import Call, data_of, request_of
from holdfast.gateways.common.validation import decode_page_token, encode_page_token
from holdfast.proto.errors import NotFound, Unimplemented

PART = "part"
"""The query parameter of a next-page link that says in which mount a list that spans two mounts continues."""


class AzureResponse(NamedTuple):
    """An HTTP response. body: None for no body."""

    status: int
    body: dict[str, Any] | None = None
    headers: tuple[tuple[bytes, bytes], ...] = ()


Handle = Callable[[Request], Awaitable[Response]]


class Vault:
    """The context of one Azure Key Vault request, through which its handler calls core.

    handle: sends a request to core (`Core.handle`). places: the `azure` section of node.yaml.
    """

    def __init__(self, handle: Handle, call: Call, request: AzureRequest, places: AzureConfig) -> None:
        self._handle = handle
        self._call = call
        self.asked = request
        self.places = places
        self.recovery: dict[str, Any] = {}
        """The mount's recovery settings, from the last response that had them."""
        self.sent: list[tuple[Operation, str]] = []
        """The operation and path of each request to core so far."""
        self.creates = ""
        """The core path whose write must not create a second spelling of a stored name."""

    async def send(self, operation: Operation, path: str, data: dict[str, Any] | None = None) -> dict[str, Any]:
        """Send a request to core, omitting parameters that are None. Raises as `Core.handle`."""
        parameters = {name: value for name, value in (data or {}).items() if value is not None}
        # In an unversioned mount, these paths would name secrets.
        needs = VERSIONED_SECRETS if path.startswith(f"{self.places.secrets}/") else ""
        self.sent.append((operation, path))
        request = request_of(self._call, operation, path, parameters, needs=needs)
        if operation.writes and path == self.creates:
            request = msgspec.structs.replace(request, unique_name=True)
        result = data_of(await self._handle(request))
        self.recovery = result.get("recovery", self.recovery)
        return result

    def url(self, *path: str) -> str:
        """Return the URL of an object in the vault, which is its id."""
        return "/".join((self.asked.vault_host.url, *(quote(part, safe="") for part in path)))

    def page(self, items: Iterable[dict[str, Any]], last: str, part: str = "") -> AzureResponse:
        """Return a page of a list.

        last: the cursor of the next page; empty after the last page. part: the mount in which the next page continues,
            from its start if `last` is empty.
        """
        query = f"api-version={quote(self.asked.query['api-version'])}&maxresults={self.asked.page_size()}"
        query += (f"&{PART}={part}" if part else "") + (f"&$skiptoken={encode_page_token(last)}" if last else "")
        query += "&includePending=true" if self.asked.includes_pending() else ""
        more = f"{self.url(*self.asked.path)}?{query}" if last or part else None
        return AzureResponse(200, {"value": list(items), "nextLink": more})

    def after(self) -> str:
        """Return the cursor of the requested page."""
        return decode_page_token(self.asked.query.get("$skiptoken", ""))


def unsupported_path() -> Unimplemented:
    """Return the error for an unsupported method or path."""
    return Unimplemented("this method and path are not supported: see docs/reference/azure-key-vault.md")


def is_last(found: int, limit: int) -> bool:
    """Return whether a page with `found` items is the last of its list, given the page size `limit`."""
    return found < limit


async def list_or_empty(vault: Vault, path: str, data: dict[str, Any]) -> dict[str, Any]:
    """List a path. Where core raises NotFound, Azure returns an empty list."""
    try:
        return await vault.send(Operation.LIST, path, data)
    except NotFound as error:
        if error.details:  # the mount does not exist
            raise
        return {"keys": []}
