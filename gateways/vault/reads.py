"""The ordinary read of Vault's API: a GET request without a query, a body or any special treatment. Pure."""

import re

from holdfast.core.mounts.resolved_route import ResolvedRoute
from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.asgi import Reply, Scope
from holdfast.gateways.common.call import request_of
from holdfast.gateways.common.read_format import ReadFormat
from holdfast.gateways.vault.errors import error_response
from holdfast.gateways.vault.gateway import ENTRIES, NO_STORE, call_from, response_headers
from holdfast.gateways.vault.requests import PREFIX, headers_of
from holdfast.gateways.vault.responses import JSON, build_response, encode_stored_version
from holdfast.proto.errors import HoldfastError

_SPECIAL_PATH = re.compile(rb"[%\x80-\xff]")
"""The gateway decodes these paths. It also rewrites malformed paths, which no batch serves."""

_SECRET = ResolvedRoute(engine="kv")
"""A batch serves only versions of secrets."""


def _parse(scope: Scope, body: bytes, call_id: str) -> Request | None:
    if body or scope["query_string"] or _SPECIAL_PATH.search(scope["raw_path"]):
        return None
    headers = headers_of(scope["headers"])
    if "stay" in headers or headers.get("content_type") == "application/ocsp-request":
        return None
    if headers.get("authorization", "bearer ")[:7].lower() != "bearer ":
        return None  # other credentials become parameters
    call = call_from((scope, headers), call_id)
    return request_of(call, Operation.READ, scope["path"].removeprefix(PREFIX), vault_api=True, as_stored=True)


def _encode(request: Request, response: Response) -> Reply:
    if (body := encode_stored_version(response, request.id)) is not None:
        return Reply(200, [NO_STORE, (b"content-type", JSON), (b"content-length", b"%d" % len(body))], body)
    reply = build_response(response, request.operation, _SECRET, request.id)  # a worker has handed it over
    return Reply(reply.status, response_headers(reply), reply.body)


def _encode_error(_request: Request, error: HoldfastError) -> Reply:
    reply = error_response(error, _SECRET, "GET")
    return Reply(reply.status, response_headers(reply), reply.body)


VAULT_READ = ReadFormat(ENTRIES[Operation.READ], _parse, _encode, _encode_error)
