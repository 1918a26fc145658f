"""A real follower, with a worker, whose wall clock is a day behind."""

import json
import ssl
import sys
import urllib.request
from pathlib import Path

import pytest
from support.offline import sitecustomize
from support.processes.command import Holdfast
from support.processes.running import configure, eventually, running_cluster

from holdfast.client import errors

pytestmark = pytest.mark.slow

BEHIND_S = 86_400

SLOW_CLOCK = f"""
import time
real = time.time
time.time = lambda: real() - {BEHIND_S}
"""


def test_a_follower_with_a_slow_clock_rejects_expired_tokens_and_reports_its_skew(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(Path(sitecustomize.__file__).read_text() + SLOW_CLOCK)
    with running_cluster(3) as running, running.client() as root:
        root.kv.put("a", {"value": "1"})
        policy = 'path "secret/*" { capabilities = ["read"] }'
        root.logical.write("sys/policies/acl/reader", {"policy": policy})
        leader = running.cluster.wait_serving()
        slow = next(node for node in running.cluster.nodes if node is not leader)
        slow.kill()
        slow.daemon = ["env", f"PYTHONPATH={tmp_path}", sys.executable, "-m", "holdfast.server.main"]
        configure(slow, workers=1)
        running.restart([slow])
        running.cluster.wait_for_workers()
        eventually(lambda: running.cluster.wait_serving() is not slow, "a node with a correct clock leads")

        def is_accepted(address: str, token: str) -> bool:
            with running.client(address, token=token) as client:  # a new connection, which either process may get
                try:
                    return bool(client.kv.get("a"))
                except errors.PermissionDenied, errors.Unauthenticated:
                    return False

        def create(kind: str, ttl: str) -> str:
            settings = {"type": kind, "policies": ["reader"], "ttl": ttl}
            return str(root.logical.write("auth/token/create", settings).auth["client_token"])

        valid, expiring = create("batch", "1h"), [create(kind, "1s") for kind in ("service", "batch")]
        eventually(lambda: not any(is_accepted(leader.api_address, token) for token in expiring), "the tokens expire")
        eventually(lambda: not is_accepted(slow.api_address, expiring[-1]), "one round trip has passed", deadline_s=30)
        for _ in range(12):
            assert [is_accepted(slow.api_address, token) for token in (valid, *expiring)] == [True, False, False]

        def reported() -> int | None:
            return {server.node_id: server.clock_skew_ms for server in root.raft.autopilot_state().servers}[
                slow.node_id
            ]

        assert eventually(reported, "the leader knows the skew") == pytest.approx(-BEHIND_S * 1000, abs=5000)
        assert "Clock Skew" in Holdfast(running, tmp_path).run("operator raft autopilot state").out
        assert running.metric(slow, "holdfast_clock_skew_seconds") == pytest.approx(-BEHIND_S, abs=5)
        context = ssl.create_default_context(cafile=running.cluster.ca_file)
        with urllib.request.urlopen(f"https://{slow.api_address}/v1/sys/health?standbyok=1", context=context) as health:
            assert json.load(health)["clock_skew_ms"] == pytest.approx(-BEHIND_S * 1000, abs=5000)
        assert "clock_skewed" in slow.log_file.read_text()
        assert Holdfast(running, tmp_path).json("operator purge-hold end -yes")["data"]["remaining_seconds"] == 0
