"""Forwarded requests and responses round-trip between nodes."""

import json
from unittest.mock import AsyncMock

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.node.front_end import Switchboard
from support.pytest_plugins.examples import examples

from holdfast.core import response_codec
from holdfast.core.request import Consistency, Operation, RawBody, Request, RequestId, Response
from holdfast.proto.errors import Conflict, HoldfastError, InvalidArgument, NotLeader, OutcomeUnknown
from holdfast.server.members.forwarding import (
    CORE_REQUEST,
    PeerForwarder,
    decode_request,
    decode_response,
    encode_request,
    serve_forwarded,
)
from holdfast.server.telemetry.metrics import Metrics

text = st.text(st.characters(exclude_categories=("Cs",)), max_size=20)
values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | text,
    lambda v: st.lists(v, max_size=3) | st.dictionaries(text, v, max_size=3),
    max_leaves=10,
)
data = st.dictionaries(text, values, max_size=4)
requests = st.builds(
    Request,
    operation=st.sampled_from(Operation),
    path=text,
    data=data,
    token=text,
    id=text,
    request_id=st.none()
    | st.builds(RequestId, client=st.binary(min_size=16, max_size=16), sequence=st.integers(0, 2**63 - 1)),
    consistency=st.sampled_from(Consistency),
    remote_address=text,
    timeout_s=st.floats(0.001, 90),
    wrap_ttl_s=st.integers(0, 10**9),
    needs=text,
)


@settings(deadline=None, max_examples=examples(200))
@given(requests)
def test_request_round_trips_and_names_forwarder(request: Request) -> None:
    arrived = decode_request(encode_request(request), forwarded_by="node-2")
    assert arrived.forwarded_by == "node-2"
    for field in Request.__struct_fields__:
        if field not in ("forwarded_by", "data"):
            assert getattr(arrived, field) == getattr(request, field)
    assert json.dumps(arrived.data) == json.dumps(request.data)


@settings(deadline=None, max_examples=examples(100))
@given(
    st.builds(
        Response,
        data=st.none() | data,
        auth=st.none() | data,
        wrap_info=st.none() | data,
        warnings=st.lists(text, max_size=3).map(tuple),
        lease=st.none(),
        lease_id=text,
        lease_duration_s=st.integers(0, 10**10),
        renewable=st.booleans(),
        raw=st.none() | st.builds(RawBody),
        granted=st.binary(max_size=9),
    )
)
def test_response_round_trips(response: Response) -> None:
    arrived = decode_response(response_codec.encode(response))
    assert (arrived.raw, arrived.granted) == (response.raw, response.granted)
    for field in set(Response.__struct_fields__) - {"raw", "granted"}:
        assert json.dumps(getattr(arrived, field)) == json.dumps(getattr(response, field))


@settings(deadline=None, max_examples=examples(200))
@given(st.binary(max_size=200))
@example(b"\x81\xa1\x80")
def test_malformed_envelope_is_rejected(payload: bytes) -> None:
    with pytest.raises(InvalidArgument):
        decode_request(payload, forwarded_by="node-2")
    with pytest.raises(HoldfastError):
        decode_response(payload)


@pytest.mark.parametrize("error", [Conflict("no"), NotLeader("no", details={"leader_id": "node-3"})])
async def test_leader_error_is_reraised_and_counted(error: HoldfastError) -> None:
    board, metrics = Switchboard(), Metrics(version="test")

    async def handle(_request: Request) -> Response:
        raise error

    serve_forwarded(board.port("node-1"), handle, handle, lambda _error: None)
    forwarder = PeerForwarder(board.port("node-2"), metrics)
    with pytest.raises(type(error)):
        await forwarder.forward("node-1", Request(operation=Operation.UPDATE, path="secret/data/a"))
    assert f'holdfast_forwards_total{{outcome="{error.reason}"}} 1.0' in metrics.exposition().decode()


async def test_authorization_has_the_released_encoding_and_never_reaches_the_handler() -> None:
    board, request = Switchboard(), Request(operation=Operation.UPDATE, path="sys/seal")
    handle, authorize = AsyncMock(return_value=Response()), AsyncMock(return_value=Response())
    serve_forwarded(board.port("node-1"), handle, authorize, pytest.fail)
    await PeerForwarder(board.port("node-2"), Metrics(version="test")).forward_authorization("node-1", request)
    assert (handle.await_count, authorize.await_count) == (0, 1)
    ordinary = msgspec.msgpack.decode(encode_request(request))
    assert msgspec.msgpack.decode(encode_request(request, authorize_only=True)) == {**ordinary, "leave": True}


async def test_unexpected_leader_error_has_unknown_outcome() -> None:
    board, metrics = Switchboard(), Metrics(version="test")

    async def handle(_request: Request) -> Response:
        raise HoldfastError("an internal error")

    async def answer(_caller: str, _payload: bytes) -> bytes:
        return b"of another version"

    serve_forwarded(board.port("node-1"), handle, handle, lambda _error: None)
    board.port("node-3").serve(CORE_REQUEST, answer)
    forwarder = PeerForwarder(board.port("node-2"), metrics)
    for leader_id in ("node-1", "node-3"):
        with pytest.raises(OutcomeUnknown):
            await forwarder.forward(leader_id, Request(operation=Operation.UPDATE, path="secret/data/a"))


def test_a_request_that_0_9_0_marks_as_unverified_is_accepted() -> None:
    request = Request(operation=Operation.UPDATE, path="auth/acme/login", certificates=("PEM",))
    marked = msgspec.msgpack.decode(encode_request(request)) | {"unverified": True}
    assert decode_request(msgspec.msgpack.encode(marked), forwarded_by="n").certificates == ("PEM",)


def test_an_envelope_does_not_show_its_token() -> None:
    request = Request(operation=Operation.READ, path="secret/data/marker", token="hvs.marker")
    assert "marker" not in repr(decode_request(encode_request(request), forwarded_by="n"))
