"""The ordinary read of the gRPC API: KvService.Get with one uncompressed message. Pure."""

from google.protobuf.message import DecodeError

from holdfast.core.request import Operation, Request, Response
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.gateways.asgi import Reply, Scope
from holdfast.gateways.common.call import data_of, request_of
from holdfast.gateways.common.interceptor import Entry
from holdfast.gateways.common.read_format import ReadFormat
from holdfast.gateways.grpc import kv_messages
from holdfast.gateways.grpc.frames import PREFIX_BYTES, frame, is_one_plain_message
from holdfast.gateways.grpc.gateway import CONTENT_TYPE, STATUS_OK, status_headers
from holdfast.gateways.grpc.kv_service import read_of
from holdfast.gateways.grpc.metadata import call_of
from holdfast.proto.errors import HoldfastError
from holdfast.proto.v1.kv_pb2 import GetRequest

GET_PATH = "/holdfast.v1.KvService/Get"


def _parse(scope: Scope, body: bytes, call_id: str) -> Request | None:
    if scope["http_version"] != "2" or CONTENT_TYPE not in scope["headers"] or not is_one_plain_message(body):
        return None
    try:
        message = GetRequest.FromString(body[PREFIX_BYTES:])
    except DecodeError:
        return None
    return read_of(
        message, request_of(call_of(scope, call_id), Operation.READ, "", needs=VERSIONED_SECRETS, as_stored=True)
    )


def _encode(_request: Request, response: Response) -> Reply:
    fields = data_of(response)
    if fields["data"] is None:  # deleted while a worker handed it over
        message = kv_messages.secret(fields).SerializeToString()
    else:
        message = kv_messages.encode_secret(fields, response.derived)
    return Reply(200, [CONTENT_TYPE], frame(message), [STATUS_OK])


def _encode_error(_request: Request, error: HoldfastError) -> Reply:
    return Reply(200, [CONTENT_TYPE, *status_headers(error)], b"")


GRPC_READ = ReadFormat(Entry(name="KvService/Get"), _parse, _encode, _encode_error)
