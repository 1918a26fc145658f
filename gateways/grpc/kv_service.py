"""holdfast.v1.KvService: the typed API of the KV engine. Each method is one core request with Vault's paths."""
# ruff: noqa: N802 - method names are the protocol's

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

import msgspec

from holdfast.common import json_worker
from holdfast.common.json_codec import parse_object
from holdfast.common.kv_paths import is_missing_secret
from holdfast.core.request import Operation, Request, Response
from holdfast.core.watch import Watches
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.gateways.common.bodies import Authenticate, BodyParser
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.encoding import is_expensive
from holdfast.gateways.common.limits import BATCH_GET_MAX
from holdfast.gateways.common.validation import (
    check_folder,
    check_mount,
    check_page_size,
    check_path,
    check_versions,
    decode_page_token,
    encode_page_token,
)
from holdfast.gateways.grpc import kv_messages
from holdfast.gateways.grpc.frames import Encoded
from holdfast.gateways.grpc.rpc import rpc, streaming_rpc
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound
from holdfast.proto.v1 import kv_pb2 as pb

CAS_MAX = 2**63 - 1


class KvService:
    """Translates messages to requests, and responses to messages."""

    def __init__(
        self,
        handle: Callable[[Request], Awaitable[Response]],
        authenticate: Authenticate,
        read_all: Callable[[Sequence[Request]], Awaitable[Sequence[Response | HoldfastError]]],
        watches: Watches,
    ) -> None:
        self._handle = handle
        self._bodies = BodyParser(authenticate)
        self._read_all = read_all
        self._watches = watches

    async def _send(
        self, call: Call, mount: str, operation: Operation, path: str, data: dict[str, Any] | None = None
    ) -> Response:
        """Send a request that requires a KV version 2 mount, because the path means something else in other mounts."""
        try:
            return await self._handle(request_of(call, operation, path, data, needs=VERSIONED_SECRETS))
        except NotFound as error:
            raise _with_mount(error, mount) from None

    @rpc
    async def Put(self, message: pb.PutRequest, call: Call) -> pb.PutResponse:
        fields = await self._write(message, call, Operation.UPDATE)
        return pb.PutResponse(metadata=kv_messages.version_metadata(fields))

    @rpc
    async def Patch(self, message: pb.PatchRequest, call: Call) -> pb.PatchResponse:
        fields = await self._write(message, call, Operation.PATCH)
        return pb.PatchResponse(metadata=kv_messages.version_metadata(fields))

    async def _write(
        self, message: pb.PutRequest | pb.PatchRequest, call: Call, operation: Operation
    ) -> dict[str, Any]:
        path = _path(message.mount, "data", message.path)
        secret, call = await self._bodies.parse(call, operation, path, message.data, parse_object)
        data: dict[str, Any] = {"data": secret}
        if message.HasField("cas"):
            if message.cas > CAS_MAX:
                raise InvalidArgument("cas is not a valid version number", field="cas")
            data["options"] = {"cas": message.cas}
        try:
            return _require_data(await self._send(call, message.mount, operation, path, data))
        except InvalidArgument as error:
            if error.field == "options.cas":  # the message calls this field `cas`
                error.field = "cas"
            raise

    @rpc
    async def Get(self, message: pb.GetRequest, call: Call) -> pb.GetResponse:
        template = request_of(call, Operation.READ, "", needs=VERSIONED_SECRETS, as_stored=True)
        try:
            response = await self._handle(read_of(message, template))
        except NotFound as error:
            raise _with_mount(error, message.mount) from None
        if is_expensive(response):
            return await json_worker.run(kv_messages.secret, _require_data(response))
        return kv_messages.secret(_require_data(response), response.derived)

    @rpc
    async def BatchGet(self, message: pb.BatchGetRequest, call: Call) -> Encoded:
        if len(message.requests) > BATCH_GET_MAX:
            raise InvalidArgument(
                f"requests has {len(message.requests)} items; at most {BATCH_GET_MAX} are allowed", field="requests"
            )
        template = request_of(call, Operation.READ, "", needs=VERSIONED_SECRETS, as_stored=True)
        reads = [_read_or_error(item, template) for item in message.requests]
        responses = iter(await self._read_all([read for read in reads if isinstance(read, Request)]))
        results: list[bytes] = []
        for item, read in zip(message.requests, reads, strict=True):
            response = next(responses) if isinstance(read, Request) else read
            if isinstance(response, NotFound):
                response = _with_mount(response, item.mount)
            if isinstance(response, Response) and is_expensive(response):
                results += await json_worker.run(_result, response)
            else:
                results += _result(response)
        return Encoded(results)

    @rpc
    async def List(self, message: pb.ListRequest, call: Call) -> pb.ListResponse:
        folder = check_folder(message.path)
        path = f"{check_mount(message.mount)}/metadata/{folder}".removesuffix("/")
        page_size = check_page_size(message.page_size)
        data: dict[str, Any] = {
            "limit": page_size,
            "recursive": message.recursive,
            "filtered": message.filtered,
            "more": True,
        }
        after = decode_page_token(message.page_token)
        if after:
            data["after"] = after
        response = _require_data(await self._send(call, message.mount, Operation.LIST, path, data))
        keys: list[str] = response["keys"]
        return pb.ListResponse(keys=keys, next_page_token=encode_page_token(keys[-1]) if response.get("more") else "")

    @rpc
    async def Delete(self, message: pb.DeleteRequest, call: Call) -> pb.DeleteResponse:
        versions = check_versions(message.versions, empty_ok=True)
        if versions:
            path = _path(message.mount, "delete", message.path)
            await self._send(call, message.mount, Operation.UPDATE, path, {"versions": versions})
        else:
            await self._send(call, message.mount, Operation.DELETE, _path(message.mount, "data", message.path))
        return pb.DeleteResponse()

    @rpc
    async def Undelete(self, message: pb.UndeleteRequest, call: Call) -> pb.UndeleteResponse:
        path = _path(message.mount, "undelete", message.path)
        await self._send(call, message.mount, Operation.UPDATE, path, {"versions": check_versions(message.versions)})
        return pb.UndeleteResponse()

    @rpc
    async def Destroy(self, message: pb.DestroyRequest, call: Call) -> pb.DestroyResponse:
        path = _path(message.mount, "destroy", message.path)
        await self._send(call, message.mount, Operation.UPDATE, path, {"versions": check_versions(message.versions)})
        return pb.DestroyResponse()

    @rpc
    async def ReadMetadata(self, message: pb.ReadMetadataRequest, call: Call) -> pb.ReadMetadataResponse:
        path = _path(message.mount, "metadata", message.path)
        return kv_messages.metadata(_require_data(await self._send(call, message.mount, Operation.READ, path)))

    @rpc
    async def WriteMetadata(self, message: pb.WriteMetadataRequest, call: Call) -> pb.WriteMetadataResponse:
        if message.custom_metadata and not message.set_custom_metadata:
            raise InvalidArgument(
                "set_custom_metadata must be true for custom_metadata to be written", field="set_custom_metadata"
            )
        after = message.delete_version_after
        if after.seconds < 0 or after.nanos:
            raise InvalidArgument("delete_version_after must be whole seconds, 0 or more", field="delete_version_after")
        path = _path(message.mount, "metadata", message.path)
        await self._send(call, message.mount, Operation.UPDATE, path, kv_messages.metadata_fields(message))
        return pb.WriteMetadataResponse()

    @rpc
    async def DeleteMetadata(self, message: pb.DeleteMetadataRequest, call: Call) -> pb.DeleteMetadataResponse:
        await self._send(call, message.mount, Operation.DELETE, _path(message.mount, "metadata", message.path))
        return pb.DeleteMetadataResponse()

    @streaming_rpc(lasts_s=math.inf, counted=False)
    async def Watch(self, message: pb.WatchRequest, call: Call) -> AsyncIterator[pb.WatchResponse]:
        async with self._watches.open(
            kv_messages.requests(message, call),  # a variable would retain them
            since=message.since_revision,
            heartbeat_s=kv_messages.heartbeat_s(message),
        ) as watch:
            async for event in watch:
                yield kv_messages.response(event)


def _path(mount: str, kind: str, path: str) -> str:
    """Return the logical path of a secret. kind: the engine's prefix, such as "data"."""
    return f"{check_mount(mount)}/{kind}/{check_path(path)}"


def _with_mount(error: NotFound, mount: str) -> NotFound:
    """Name the mount in which a secret is missing, because a caller may have relied on the default."""
    if not is_missing_secret(error):
        return error
    return NotFound(f'{error.message} in the mount "{check_mount(mount)}"', field=error.field)


def _require_data(response: Response) -> dict[str, Any]:
    if response.data is None:
        raise NotFound("nothing is stored at this path")
    return response.data


def read_of(message: pb.GetRequest, template: Request) -> Request:
    """Return the template with the path and the version of a message. Raises InvalidArgument."""
    path = _path(message.mount, "data", message.path)
    if not message.version:
        return msgspec.structs.replace(template, path=path)
    return msgspec.structs.replace(template, path=path, data={"version": check_versions([message.version])[0]})


def _read_or_error(message: pb.GetRequest, template: Request) -> Request | HoldfastError:
    try:
        return read_of(message, template)
    except InvalidArgument as error:
        return error


def _result(response: Response | HoldfastError) -> Sequence[bytes]:
    try:
        if isinstance(response, Response):
            return kv_messages.secret_in_batch(_require_data(response), response.derived)
    except HoldfastError as error:
        response = error
    return (kv_messages.failure_in_batch(response),)
