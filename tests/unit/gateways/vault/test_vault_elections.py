"""The gateway retries requests across a leader change for clients that do not retry."""

import asyncio
from collections.abc import Sequence

import msgspec
import pytest

from holdfast.core.pipeline.idempotency import RETRY_AGE_MS_MAX
from holdfast.core.request import Operation, Request, RequestId, Response
from holdfast.gateways.common import elections
from holdfast.gateways.common.elections import Elections
from holdfast.proto.errors import Conflict, HoldfastError, NoLeader, OutcomeUnknown, Sealed, Unauthenticated

WITHOUT_ID = Request(operation=Operation.UPDATE, path="secret/data/a")
WRITE = msgspec.structs.replace(WITHOUT_ID, request_id=RequestId(client=b"\x0f" * 16, sequence=7))
READ = Request(operation=Operation.READ, path="secret/data/a")
ELECTION, LOST = NoLeader("an election"), OutcomeUnknown("lost")


def served(request: Request, outcomes: Sequence[HoldfastError | None]) -> list[Request]:
    """Return the requests that the core received. Raises the error that the client gets."""
    asked: list[Request] = []

    async def handle(request: Request) -> Response:
        asked.append(request)
        outcome = outcomes[min(len(asked), len(outcomes)) - 1]
        if outcome is not None:
            raise outcome
        return Response()

    asyncio.run(Elections(handle).serve(request))
    return asked


def test_write_is_retried_with_same_request_id_during_election() -> None:
    asked = served(WRITE, [ELECTION, LOST, ELECTION, None])
    assert len(asked) == 4
    assert {(a.request_id.client, a.request_id.sequence) for a in asked if a.request_id} == {(b"\x0f" * 16, 7)}
    ages = [a.request_id.age_ms for a in asked if a.request_id]
    assert ages == sorted(set(ages))
    assert asked[-1].timeout_s < asked[0].timeout_s


def test_read_waits_for_leader_election() -> None:
    assert len(served(READ, [ELECTION, None])) == 2


@pytest.mark.parametrize("error", [Sealed("x"), Conflict("x")])
def test_other_rejections_are_reported_at_once(error: HoldfastError) -> None:
    with pytest.raises(type(error)):
        served(WRITE, [error, None])


@pytest.mark.parametrize(
    ("error", "told"),
    [(Unauthenticated("x"), OutcomeUnknown), (Sealed("x"), OutcomeUnknown), (Conflict("x"), Conflict)],
)
def test_rejected_retry_does_not_hide_unknown_outcome(error: HoldfastError, told: type[HoldfastError]) -> None:
    with pytest.raises(told):
        served(WRITE, [LOST, error])


def test_request_without_id_is_not_retried_after_unknown_outcome() -> None:
    assert len(served(WITHOUT_ID, [ELECTION, None])) == 2
    with pytest.raises(OutcomeUnknown):
        served(WITHOUT_ID, [LOST, None])


def test_write_without_quorum_reports_unknown_outcome(monkeypatch) -> None:
    monkeypatch.setattr(elections, "ELECTION_S", 0.2)
    with pytest.raises(OutcomeUnknown):
        served(WRITE, [LOST, ELECTION])


async def test_without_a_quorum_callers_wait_once(monkeypatch) -> None:
    monkeypatch.setattr(elections, "ELECTION_S", 0.2)
    asked = 0

    async def handle(_request: Request) -> Response:
        nonlocal asked
        asked += 1
        raise ELECTION

    node = Elections(handle)
    for _ in range(2):
        with pytest.raises(NoLeader):
            await node.serve(READ)
        asked, before = 0, asked
    assert before == 1


def test_a_retry_by_an_aws_client_does_not_become_too_old_at_the_node() -> None:
    request = msgspec.structs.replace(WRITE, request_id=RequestId(bytes(16), 0, RETRY_AGE_MS_MAX))
    assert served(request, [LOST, None])[-1].request_id == request.request_id
