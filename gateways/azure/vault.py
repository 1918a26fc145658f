"""A vault for the time of one request: what the translations of secrets, keys and certificates ask core by."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NamedTuple
from urllib.parse import quote

from holdfast.core.request import Operation, Request, Response
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.gateways.azure.places import AzurePlaces
from holdfast.gateways.azure.requests import Asked
from holdfast.gateways.common.call import Call, data_of, request_of
from holdfast.gateways.common.validation import decode_page_token, encode_page_token
from holdfast.proto.errors import NotFound, Unimplemented

PART = "part"
"""The member of a next page's query that says in which mount it is."""


class Answer(NamedTuple):
    """What is sent back. body: None for none."""

    status: int
    body: dict[str, Any] | None = None
    headers: tuple[tuple[bytes, bytes], ...] = ()


Handle = Callable[[Request], Awaitable[Response]]


class Vault:
    """handle: core's."""

    def __init__(self, handle: Handle, call: Call, asked: Asked, places: AzurePlaces) -> None:
        self._handle = handle
        self._call = call
        self.asked = asked
        self.places = places
        self.recovery: dict[str, Any] = {}
        """What an answer about secrets has said of those that are deleted."""

    async def ask(self, operation: Operation, path: str, data: dict[str, Any] | None = None) -> dict[str, Any]:
        """What core answers. Raises as core; members that are None are not sent."""
        given = {name: value for name, value in (data or {}).items() if value is not None}
        # In a mount without versions, every path is a secret's name.
        needs = VERSIONED_SECRETS if path.startswith(f"{self.places.secrets}/") else ""
        found = data_of(await self._handle(request_of(self._call, operation, path, given, needs=needs)))
        self.recovery = found.get("recovery", self.recovery)
        return found

    def url(self, *path: str) -> str:
        """The address of something in the vault: its id."""
        return "/".join((self.asked.place.url, *(quote(part, safe="") for part in path)))

    def page(self, items: Iterable[dict[str, Any]], last: str, part: str = "") -> Answer:
        """A page of a list. last: where the next one goes on; empty when there is none. part: of a list that goes on in
        another mount, in which one the next page does; it begins there without `last`."""
        query = f"api-version={quote(self.asked.query['api-version'])}&maxresults={self.asked.page_size()}"
        query += (f"&{PART}={part}" if part else "") + (f"&$skiptoken={encode_page_token(last)}" if last else "")
        more = f"{self.url(*self.asked.path)}?{query}" if last or part else None
        return Answer(200, {"value": list(items), "nextLink": more})

    def after(self) -> str:
        """Where the page that is asked for begins."""
        return decode_page_token(self.asked.query.get("$skiptoken", ""))


def nowhere() -> Unimplemented:
    """For what Azure has and this gateway lacks, or neither has."""
    return Unimplemented("nothing is served here by this method: see what works in docs/reference/azure-key-vault.md")


def is_last(found: int, limit: int) -> bool:
    """Whether a page of a list has nothing after it."""
    return found < limit


async def listed(vault: Vault, path: str, data: dict[str, Any]) -> dict[str, Any]:
    """What core lists. Azure has an empty list where core finds nothing."""
    try:
        return await vault.ask(Operation.LIST, path, data)
    except NotFound as error:
        if error.details:  # there is no mount
            raise
        return {"keys": []}
