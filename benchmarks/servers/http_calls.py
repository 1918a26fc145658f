"""Builds encoded requests for Vault's HTTP API: KV version 2 at `secret/`, and logins."""

import json
from collections.abc import Sequence
from dataclasses import replace

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.servers.contract import Access, UnsupportedFeature
from holdfast.benchmarks.servers.fixtures import ENCRYPT, MACHINES, NAME, PERSONS, passwords
from holdfast.benchmarks.wire.contract import WRONG, Call, Headers

_DATA = b"/v1/secret/data/"


class HttpCalls:
    def __init__(self, access: Access) -> None:
        self._access = access
        self._headers = _headers(access.token)
        self._without_token = _headers("")

    def get(self, number: int) -> Call:
        return _get(self._headers, number)

    def put(self, number: int) -> Call:
        body = b'{"data":' + sample_secrets.encoded(number) + b"}"
        return Call(_DATA + sample_secrets.path(number).encode(), self._headers, body, _written)

    def get_many(self, numbers: Sequence[int]) -> Call:
        raise UnsupportedFeature(f"request that reads {len(numbers)} secrets")

    def put_many(self, numbers: Sequence[int]) -> Call:
        raise UnsupportedFeature(f"request that writes {len(numbers)} secrets")

    def encrypt_many(self, count: int) -> Call:
        if not self._access.encrypts:
            raise UnsupportedFeature("transit engine")

        def wrong(response: bytes) -> str:
            return "" if response.count(b'"vault:v1:') == count else WRONG

        body = json.dumps({"batch_input": passwords(count)}).encode()
        return Call(f"/v1/{ENCRYPT}".encode(), self._headers, body, wrong, secrets=count)

    def list(self, folder: str, names: int) -> Call:
        """List a folder. The API returns all entries in one page."""

        def wrong(response: bytes) -> str:
            return "" if len(json.loads(response)["data"]["keys"]) == names else WRONG

        path = f"/v1/secret/metadata/{folder}?list=true".encode()
        return Call(path, self._headers, b"", wrong, secrets=0, method=b"GET")

    def watch(self, number: int) -> Call:
        raise UnsupportedFeature(f"way to watch {sample_secrets.path(number)}")

    def login_machine(self, then_get: Sequence[int] = ()) -> Call:
        credentials = {"role_id": self._access.role_id, "secret_id": self._access.secret_id}
        return self._login(f"auth/{MACHINES}/login", credentials, then_get)

    def login_person(self) -> Call:
        return self._login(f"auth/{PERSONS}/login/{NAME}", {"password": self._access.password}, ())

    def _login(self, path: str, given: dict[str, str], then_get: Sequence[int]) -> Call:
        def then(response: bytes) -> Call | None:
            return _chain_reads(_headers(_token(response)), then_get)

        return Call(
            f"/v1/{path}".encode(),
            self._without_token,
            json.dumps(given).encode(),
            wrong=lambda response: "" if _token(response) else WRONG,
            secrets=0,
            then=then if then_get else None,
            patient=bool(then_get),
        )


def _headers(token: str) -> Headers:
    common = ((b"content-type", b"application/json"), (b"user-agent", b"holdfast-bench"))
    return (*common, (b"x-vault-token", token.encode())) if token else common


def _get(headers: Headers, number: int) -> Call:
    expected = sample_secrets.content(number)
    password = expected["password"].encode()

    def wrong(response: bytes) -> str:
        """Return "" if the response contains the secret's unique password, and otherwise a failure message.

        The JSON is not parsed, because that would cost more CPU time than the request.
        """
        return "" if password in response else WRONG

    return Call(_DATA + sample_secrets.path(number).encode(), headers, b"", wrong, method=b"GET")


def _chain_reads(headers: Headers, numbers: Sequence[int]) -> Call | None:
    """Return a request that reads the first secret, chained to requests that read the others in turn."""
    if not numbers:
        return None
    return replace(_get(headers, numbers[0]), patient=True, then=lambda _response: _chain_reads(headers, numbers[1:]))


def _written(response: bytes) -> str:
    return "" if b'"version":' in response else WRONG


def _token(response: bytes) -> str:
    return str((json.loads(response).get("auth") or {}).get("client_token", ""))
