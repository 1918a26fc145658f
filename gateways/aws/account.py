"""An account for the time of one request: what the operations ask core by, and how they find secrets."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any, TypeVar

import msgspec

from holdfast.core.request import Operation, Request, Response
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.kv.versions import suffix_of
from holdfast.gateways.aws.names import AwsPlaces, name_of, path_of, without_suffix
from holdfast.gateways.aws.refusals import INVALID_PARAMETER, refused
from holdfast.gateways.common.bodies import check_value_count
from holdfast.gateways.common.call import Call, data_of, request_of
from holdfast.gateways.common.validation import misfit
from holdfast.proto.errors import NotFound

T = TypeVar("T")

Handle = Callable[[Request], Awaitable[Response]]

_BOM = b"\xef\xbb\xbf"


class Account:
    """handle: core's. body: the request's. now: the time of the request."""

    def __init__(self, handle: Handle, call: Call, places: AwsPlaces, body: bytes, now: datetime) -> None:
        self._handle = handle
        self._call = call
        self._body = body
        self.places = places
        self.now = now

    @property
    def mount(self) -> str:
        """The path of the mount with the secrets, with those of its namespaces."""
        return f"{self._call.namespace.strip('/')}/{self.places.secrets}".strip("/")

    def members(self, form: type[T]) -> T:
        """What the request says. Refuses what is not as declared, and quotes nothing of it."""
        check_value_count(self._body)
        try:
            return msgspec.json.decode(self._body.removeprefix(_BOM) or b"{}", type=form)
        except msgspec.ValidationError as error:
            raise refused(INVALID_PARAMETER, f"the request is not as it should be: {misfit(error)}") from None
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise refused("SerializationException", "the request must be a JSON object in UTF-8") from None

    async def ask(self, operation: Operation, path: str, data: dict[str, Any] | None = None) -> dict[str, Any]:
        """What core answers about a path of the mount. Raises as core; members that are None are not sent."""
        given = {name: value for name, value in (data or {}).items() if value is not None}
        request = request_of(self._call, operation, f"{self.places.secrets}/{path}", given, needs=VERSIONED_SECRETS)
        return data_of(await self._handle(request))

    async def ask_cluster(self, path: str) -> dict[str, Any]:
        """What core answers about the cluster itself."""
        call = msgspec.structs.replace(self._call, namespace="")
        return data_of(await self._handle(request_of(call, Operation.READ, path)))

    async def path(self, secret_id: str) -> str:
        """Where a secret is, by its name or its ARN. Raises NotFound for the ARN of one that is gone."""
        if not secret_id.startswith("arn:"):
            return path_of(secret_id)
        return (await self.found(secret_id, self.described))[0]

    async def described(self, path: str) -> dict[str, Any]:
        """All that is known of a secret."""
        return await self.ask(Operation.READ, f"metadata/{path}", {"details": True})

    async def found(
        self, secret_id: str, read: Callable[[str], Awaitable[dict[str, Any]]]
    ) -> tuple[str, dict[str, Any]]:
        """A secret's path, and what reading it gives, which has the secret's `id`, itself or in `secret`.

        An ARN names a secret only as long as that one has the name: its end says which."""
        if not secret_id.startswith("arn:"):
            return path_of(secret_id), await read(path_of(secret_id))
        whole = self.places.name_in(secret_id)
        name, suffix = without_suffix(whole)
        if suffix:
            try:
                found = await read(path_of(name))
            except NotFound:
                found = {}
            if found and suffix_of((found.get("secret") or found)["id"]) == suffix:
                return path_of(name), found
        return path_of(whole), await read(path_of(whole))  # an ARN without its end does, too

    def shown(self, path: str, secret: dict[str, Any]) -> dict[str, Any]:
        """The members by which every answer says which secret it is about."""
        name = name_of(path)
        return {"ARN": self.places.arn(name, secret["id"]), "Name": name}
