"""holdfast.v1.LogicalService: generic access to any path."""
# ruff: noqa: N802 - method names are the protocol's

import base64
import re
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from holdfast.common import json_worker
from holdfast.common.json_codec import dumps, parse_object, request_bytes_max
from holdfast.core.request import Consistency, Operation, Request, Response
from holdfast.gateways.common.bodies import Authenticate, BodyParser
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.encoding import encode_data, is_expensive
from holdfast.gateways.common.stray_slashes import TOLERANT_WRITES, Resolve, resolve_built_in
from holdfast.gateways.common.validation import check_logical_path
from holdfast.gateways.grpc.rpc import wrapping_rpc
from holdfast.proto.errors import InvalidArgument
from holdfast.proto.v1 import logical_pb2 as pb

_EMPTY_SEGMENTS = re.compile("//+")
_OPERATIONS = {
    pb.OPERATION_READ: Operation.READ,
    pb.OPERATION_WRITE: Operation.UPDATE,
    pb.OPERATION_PATCH: Operation.PATCH,
    pb.OPERATION_DELETE: Operation.DELETE,
    pb.OPERATION_LIST: Operation.LIST,
}


class LogicalService:
    """Passes requests to core unchanged, apart from the stray slashes of `TOLERANT_WRITES`."""

    def __init__(
        self,
        handle: Callable[[Request], Awaitable[Response]],
        authenticate: Authenticate,
        resolve: Resolve = resolve_built_in,
    ) -> None:
        self._handle = handle
        self._resolve = resolve
        self._bodies = BodyParser(authenticate)

    @wrapping_rpc
    async def Execute(self, message: pb.ExecuteRequest, call: Call) -> pb.ExecuteResponse:
        operation = _OPERATIONS.get(message.operation)
        if operation is None:
            raise InvalidArgument("operation must be READ, WRITE, PATCH, DELETE or LIST", field="operation")
        path = message.path
        if operation.writes and "//" in f"/{path}/":
            path = await self._clean_if_tolerated(call.namespace, path)
        check_logical_path(path)
        if operation is Operation.LIST:
            path = path.removesuffix("/")
        elif path.endswith("/"):
            raise InvalidArgument("path must not end with '/'; only a LIST names a folder", field="path")
        data, call = await self._bodies.parse(call, operation, path, message.data or b"{}", _parse_data)
        request = request_of(call, operation, path, data, as_stored=operation is Operation.READ)
        if message.ignore_unknown and operation.writes:
            request = msgspec.structs.replace(request, ignore_unknown=True)
        if message.keep_restrictions and operation.writes:
            request = msgspec.structs.replace(request, keeps_restrictions=True)
        if message.is_unattended and operation.writes:
            request = msgspec.structs.replace(request, is_unattended=True)
        if operation.writes and (message.has_final_slash or message.path.endswith("/")):
            request = msgspec.structs.replace(request, has_final_slash=True)
        response = await self._handle(request)
        return pb.ExecuteResponse(
            data=await json_worker.run_if(is_expensive(response), _data, response),
            warnings=response.warnings,
            request_id=call.id,
            auth=b"" if response.auth is None else dumps(response.auth).encode(),
            lease_id=response.lease_id,
            lease_duration_s=response.lease_duration_s,
            renewable=response.renewable,
            wrap_info=b"" if response.wrap_info is None else dumps(response.wrap_info).encode(),
        )

    async def _clean_if_tolerated(self, namespace: str, path: str) -> str:
        """Return the path without its empty segments if it is one of `TOLERANT_WRITES`, and otherwise unchanged."""
        clean = check_logical_path(_EMPTY_SEGMENTS.sub("/", path).strip("/"))
        return clean if await self._resolve(namespace, clean, Consistency.STALE) in TOLERANT_WRITES else path


def _data(response: Response) -> bytes:
    """Encode a response's data as JSON. A raw body is embedded in an object, as a string or in base64."""
    if (raw := response.raw) is None:
        data = response.stored_data or response.data
        return b"" if data is None else encode_data(data)
    try:
        body = {"body": raw.body.decode()}
    except UnicodeDecodeError:
        body = {"body_base64": base64.b64encode(raw.body).decode()}
    return dumps({"content_type": raw.content_type, **body}).encode()


def _parse_data(body: bytes) -> dict[str, Any]:
    return parse_object(body, bytes_max=request_bytes_max(body))
