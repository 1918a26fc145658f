"""A rollback stops before its first write if the address or the token is not that of a usable Vault."""

from contextlib import closing

import pytest
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server

from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable
from holdfast.server.rollback.target import check_access
from holdfast.server.rollback.vault import Vault


@pytest.mark.parametrize(
    ("status", "body", "error", "message"),
    [
        (200, b'{"version": "1.21.0+holdfast"}', FailedPrecondition, "is Holdfast"),
        (200, b'{"data": {"policies": ["root"], "orphan": false}}', FailedPrecondition, "without a parent"),
        (403, b'{"errors": ["permission denied"]}', FailedPrecondition, "cannot use the token"),
        (503, b'{"errors": ["Vault is sealed"]}', Unavailable, "returned status 503"),
        (307, b"", Unavailable, "returned status 307"),
        (200, b"<html>", Unavailable, "did not return JSON"),
    ],
)
async def test_unusable_target_is_rejected(status: int, body: bytes, error: type[HoldfastError], message: str) -> None:
    methods = set[str]()

    def respond(request: ReceivedRequest) -> tuple[int, bytes]:
        methods.add(request.method)
        return status, body

    with (
        stub_http_server(respond) as url,
        closing(Vault(url, "token", None)) as vault,
        pytest.raises(error, match=message),
    ):
        await check_access(vault)
    assert methods == {"GET"}
