"""What the request path counts for the metrics with Vault's names."""

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.core.audit.broker import AuditBroker
from holdfast.core.measurements import Measurements, Timer
from holdfast.proto.errors import AuditFailed, HoldfastError, OutcomeUnknown

SECRET = {"data": {"key": "value"}}


def count(timer: Timer) -> int:
    return sum(timer.buckets.values())


async def start(*devices: RecordingAuditDevice) -> tuple[CoreNode, Measurements]:
    measured = Measurements()
    node = CoreNode(audit=AuditBroker(devices, measurements=measured), measurements=measured)
    return await node.bootstrap(), measured


async def test_logins_are_timed_apart_from_other_requests_even_if_they_fail() -> None:
    node, measured = await start()
    await node.ask("update", "sys/auth/team/people", {"type": "userpass"})
    await node.ask("update", "auth/team/people/users/amy", {"password": "secret"})
    await node.ask("update", "auth/team/people/login/amy", {"password": "secret"}, token="")
    with pytest.raises(HoldfastError):
        await node.ask("update", "auth/team/people/login/amy", {"password": "wrong"}, token="")
    assert (count(measured.requests), count(measured.logins), count(measured.token_creations)) == (2, 2, 1)


async def test_an_overlong_path_is_rejected_and_counted_without_blocking_the_node() -> None:
    """A search in quadratic time would take an hour."""
    node, measured = await start()
    with pytest.raises(HoldfastError):
        await node.ask("update", "auth/" * 500_000 + "x", {}, token="")
    assert (count(measured.requests), count(measured.logins)) == (1, 0)


async def test_each_read_counts_once_on_every_path() -> None:
    node, measured = await start(RecordingAuditDevice())
    await node.ask("update", "secret/data/a", SECRET)
    read = node.request("read", "secret/data/a", as_stored=True)
    await node.core.handle(read)
    await node.core.read_all([read] * 3)
    assert len(await node.core.read_batch(dict.fromkeys(range(5), read))) == 5
    assert (count(measured.requests), count(measured.audit_requests), count(measured.audit_responses)) == (10, 10, 10)


async def test_a_request_that_another_process_received_is_not_counted_again() -> None:
    node, measured = await start()
    await node.core.handle_for_worker(node.request("update", "secret/data/a", SECRET))
    await node.ask("update", "secret/data/a", SECRET, forwarded_by="other")
    assert count(measured.requests) == 0


async def test_created_and_wrapping_tokens_are_counted_but_renewals_are_not() -> None:
    node, measured = await start()
    token = await node.token_by("auth/token/create", {"ttl": "1h"})
    await node.auth("auth/token/renew-self", token=token)
    await node.ask("update", "secret/data/a", SECRET)
    assert count(measured.token_creations) == 1
    await node.respond("read", "secret/data/a", wrap_ttl_s=60)
    assert count(measured.token_creations) == 2


async def test_an_audit_failure_counts_only_if_no_device_stored_the_entry() -> None:
    first = RecordingAuditDevice("first")
    second = RecordingAuditDevice("second")
    node, measured = await start(first, second)
    first.failing_from = 0
    await node.ask("update", "secret/data/a", SECRET)
    assert (measured.audit_request_failures, measured.audit_response_failures) == (0, 0)
    second.failing_from = len(second.entries) + 1
    with pytest.raises(OutcomeUnknown):
        await node.ask("update", "secret/data/a", SECRET)
    assert (measured.audit_request_failures, measured.audit_response_failures) == (0, 1)
    with pytest.raises(AuditFailed):
        await node.ask("update", "secret/data/a", SECRET)
    assert measured.audit_request_failures == 1


async def test_a_repeated_read_only_hits_the_cache_until_the_secret_changes() -> None:
    node, measured = await start()
    await node.ask("update", "secret/data/a", SECRET)
    cache = measured.cache
    for _ in range(3):
        hits = cache.hits
        insertions = cache.insertions
        await node.ask("read", "secret/data/a")
    assert cache.hits > hits
    assert 0 < insertions == cache.insertions <= cache.misses
    await node.ask("update", "secret/data/a", SECRET)
    await node.ask("read", "secret/data/a")
    assert cache.insertions > insertions
