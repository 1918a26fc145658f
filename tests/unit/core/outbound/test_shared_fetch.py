"""A fetch that several requests share."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta

import pytest
from support.fakes.stub_http_server import stub_http_server
from support.network.faulty_peers import faulty_peer

from holdfast.auth.common.http_client import fetch
from holdfast.core.fairness.queue import NODE
from holdfast.core.outbound.caller import calling_for, current_caller
from holdfast.core.outbound.resources import resources
from holdfast.core.outbound.shared_fetch import REUSE_S, SharedFetch
from holdfast.proto.errors import Rejected, Unreachable

NOW = datetime(2030, 1, 1, tzinfo=UTC)


async def test_fetch_outlives_the_deadline_and_cancellation_of_its_first_caller() -> None:
    shared = SharedFetch("keys")
    released = threading.Event()

    def slow() -> float:
        released.wait(60)
        return current_caller().remaining_s()

    with calling_for("uuid", NODE, timeout_s=0), pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await shared.get(NOW, slow)
    released.set()
    assert await shared.get(NOW, lambda: -1) > 0
    assert await shared.get(NOW + timedelta(seconds=REUSE_S), lambda: -1) == -1


@pytest.mark.parametrize(("status", "error"), [(403, Rejected), (429, Unreachable)])
async def test_error_response_is_reused_with_its_type(status: int, error: type[Exception]) -> None:
    shared = SharedFetch("keys")
    with stub_http_server(lambda _: (status, b"")) as url:
        for _ in range(3):
            with pytest.raises(error):
                await shared.get(NOW, fetch, "the issuer", url)
    assert sum(resources().destinations.totals.values()) == 1


async def test_connection_failure_is_left_to_the_breaker() -> None:
    shared = SharedFetch("keys")
    with faulty_peer("refuses") as port, pytest.raises(Unreachable):
        await shared.get(NOW, fetch, "the issuer", f"http://127.0.0.1:{port}")
    assert await shared.get(NOW, lambda: "recovered") == "recovered"
