"""Builds encoded requests for Holdfast's gRPC API."""

import json
from collections.abc import Sequence
from dataclasses import replace

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.servers.contract import Access, UnsupportedFeature
from holdfast.benchmarks.servers.fixtures import ENCRYPT, IMPORT, MACHINES, NAME, PERSONS, passwords
from holdfast.benchmarks.wire.contract import WRONG, Call, Headers
from holdfast.proto.v1 import kv_pb2, logical_pb2

_KV = b"/holdfast.v1.KvService/"
_EXECUTE = b"/holdfast.v1.LogicalService/Execute"
_PREFIX = 5
"""The size of gRPC's message prefix: a compression flag and the length."""


class GrpcCalls:
    def __init__(self, access: Access) -> None:
        self._access = access
        self._headers = _headers(access.token)
        self._without_token = _headers("")

    def get(self, number: int) -> Call:
        return _get(self._headers, number)

    def put(self, number: int) -> Call:
        request = kv_pb2.PutRequest(path=sample_secrets.path(number), data=sample_secrets.encoded(number))
        return Call(_KV + b"Put", self._headers, _framed(request), _written)

    def get_many(self, numbers: Sequence[int]) -> Call:
        expected = [sample_secrets.encoded(number) for number in numbers]
        gets = [kv_pb2.GetRequest(path=sample_secrets.path(number)) for number in numbers]

        def wrong(response: bytes) -> str:
            results = kv_pb2.BatchGetResponse.FromString(response[_PREFIX:]).results
            if [result.secret.data for result in results] == expected:
                return ""
            return next((f"in a batch: {result.error.reason}" for result in results if result.error.reason), WRONG)

        request = kv_pb2.BatchGetRequest(requests=gets)
        return Call(_KV + b"BatchGet", self._headers, _framed(request), wrong, secrets=len(numbers))

    def put_many(self, numbers: Sequence[int]) -> Call:
        secrets = [
            {
                "path": sample_secrets.path(number),
                "versions": [{"version": 1, "data": sample_secrets.content(number)}],
            }
            for number in numbers
        ]
        request = logical_pb2.ExecuteRequest(
            operation=logical_pb2.OPERATION_WRITE, path=IMPORT, data=json.dumps({"secrets": secrets}).encode()
        )
        return Call(_EXECUTE, self._headers, _framed(request), _imported, secrets=len(numbers))

    def encrypt_many(self, count: int) -> Call:
        if not self._access.encrypts:
            raise UnsupportedFeature("transit engine")
        request = logical_pb2.ExecuteRequest(
            operation=logical_pb2.OPERATION_WRITE,
            path=ENCRYPT,
            data=json.dumps({"batch_input": passwords(count)}).encode(),
        )

        def wrong(response: bytes) -> str:
            return "" if response.count(b'"vault:v1:') == count else WRONG

        return Call(_EXECUTE, self._headers, _framed(request), wrong, secrets=count)

    def list(self, folder: str, names: int) -> Call:
        return self._page(folder, names, "")

    def watch(self, number: int) -> Call:
        return self.watch_paths([sample_secrets.path(number)], heartbeat_s=60)

    def watch_paths(self, paths: Sequence[str], *, heartbeat_s: int = 0) -> Call:
        """Build a watch of several secrets. heartbeat_s: 0 for the server's default."""
        request = kv_pb2.WatchRequest(paths=paths, heartbeat=Duration(seconds=heartbeat_s) if heartbeat_s else None)
        return Call(_KV + b"Watch", self._headers, _framed(request), lambda _response: "", lasting=True)

    def login_machine(self, then_get: Sequence[int] = ()) -> Call:
        credentials = {"role_id": self._access.role_id, "secret_id": self._access.secret_id}
        return self._login(f"auth/{MACHINES}/login", credentials, then_get)

    def login_person(self) -> Call:
        return self._login(f"auth/{PERSONS}/login/{NAME}", {"password": self._access.password}, ())

    def _page(self, folder: str, left: int, page_token: str) -> Call:
        """Return the request for one page, chained to the requests for the remaining pages."""

        def wrong(response: bytes) -> str:
            page = kv_pb2.ListResponse.FromString(response[_PREFIX:])
            right = 0 < len(page.keys) < left if page.next_page_token else len(page.keys) == left
            return "" if right else WRONG

        def then(response: bytes) -> Call | None:
            page = kv_pb2.ListResponse.FromString(response[_PREFIX:])
            return self._page(folder, left - len(page.keys), page.next_page_token) if page.next_page_token else None

        request = kv_pb2.ListRequest(path=folder, page_token=page_token)
        return Call(_KV + b"List", self._headers, _framed(request), wrong, secrets=0, then=then)

    def _login(self, path: str, given: dict[str, str], then_get: Sequence[int]) -> Call:
        def then(response: bytes) -> Call | None:
            return _chain_reads(_headers(_token(response)), then_get)

        request = logical_pb2.ExecuteRequest(
            operation=logical_pb2.OPERATION_WRITE, path=path, data=json.dumps(given).encode()
        )
        return Call(
            _EXECUTE,
            self._without_token,
            _framed(request),
            wrong=lambda response: "" if _token(response) else WRONG,
            secrets=0,
            then=then if then_get else None,
            patient=bool(then_get),
        )


def _headers(token: str) -> Headers:
    common = ((b"te", b"trailers"), (b"content-type", b"application/grpc"), (b"user-agent", b"holdfast-bench"))
    return (*common, (b"x-holdfast-token", token.encode())) if token else common


def _get(headers: Headers, number: int) -> Call:
    expected = sample_secrets.encoded(number)

    def wrong(response: bytes) -> str:
        return "" if kv_pb2.GetResponse.FromString(response[_PREFIX:]).data == expected else WRONG

    return Call(_KV + b"Get", headers, _framed(kv_pb2.GetRequest(path=sample_secrets.path(number))), wrong)


def _chain_reads(headers: Headers, numbers: Sequence[int]) -> Call | None:
    """Return a request that reads the first secret, chained to requests that read the others in turn."""
    if not numbers:
        return None
    return replace(_get(headers, numbers[0]), patient=True, then=lambda _response: _chain_reads(headers, numbers[1:]))


def _written(response: bytes) -> str:
    return "" if kv_pb2.PutResponse.FromString(response[_PREFIX:]).metadata.version else WRONG


def _imported(response: bytes) -> str:
    return "" if logical_pb2.ExecuteResponse.FromString(response[_PREFIX:]).data else WRONG


def _token(response: bytes) -> str:
    auth = logical_pb2.ExecuteResponse.FromString(response[_PREFIX:]).auth
    return str(json.loads(auth)["client_token"]) if auth else ""


def _framed(message: Message) -> bytes:
    encoded = message.SerializeToString()
    return b"\0" + len(encoded).to_bytes(4) + encoded
