"""Rate limits on real nodes: each node limits its own requests and returns a retry delay, which clients honor."""

import time

import pytest
from support.processes.running import Running, eventually

from holdfast.client import errors


def test_rate_limit_precedes_authentication_on_every_node(running: Running) -> None:
    with running.client() as client:
        client.kv.put("limited", {"n": 1})
        client.logical.write("sys/quotas/rate-limit/few", {"path": "secret/data/limited", "rate": 2, "interval": "1h"})
    for node in running.cluster.nodes:
        eventually(lambda node=node: _rejected(running, node.api_address) is not None, "the node has applied the limit")
        refused = _rejected(running, node.api_address)
        assert refused is not None
        assert refused.retry_after_ms is not None
        assert 0 < refused.retry_after_ms <= 1800 * 1000
        with (
            running.client(node.api_address, token="hfs.not-a-token", max_retries=0) as stranger,
            pytest.raises(errors.Overloaded),
        ):
            stranger.kv.get("limited")
        with running.client(node.api_address, max_retries=0) as client, pytest.raises(errors.Overloaded):
            client.kv.put("limited", {"n": 2})
    with running.client() as client:
        client.logical.delete("sys/quotas/rate-limit/few")
        eventually(lambda: client.kv.get("limited"), "the limit is gone")


def _rejected(running: Running, address: str, path: str = "limited") -> errors.Overloaded | None:
    with running.client(address, max_retries=0) as client:
        try:
            client.kv.get(path)
        except errors.Overloaded as refused:
            return refused
    return None


def test_client_honors_retry_after_within_deadline(running: Running) -> None:
    node = running.cluster.wait_serving()
    with running.client(node.api_address) as client:
        client.kv.put("paced", {"n": 1})
        client.logical.write("sys/quotas/rate-limit/paced", {"path": "secret/data/paced", "rate": 1, "interval": "1s"})
        began = time.monotonic()
        for _ in range(4):
            assert client.kv.get("paced").data == {"n": 1}
        assert time.monotonic() - began >= 2.5  # three of them waited for a second each
        client.logical.write("sys/quotas/rate-limit/paced", {"path": "secret/data/paced", "rate": 1, "interval": "1h"})
        refused = eventually(lambda: _rejected(running, node.api_address, "paced"), "the limit is used up")
        assert refused.retry_after_ms > 60_000
        with pytest.raises(errors.Overloaded):
            client.kv.get("paced")
        client.logical.delete("sys/quotas/rate-limit/paced")
