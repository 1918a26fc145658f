"""Rotators of type http, and rotations that another region or release stored."""

import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node, rotation_node

from holdfast.core.background import periodic
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin.helpers import http_json
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.kv.secret import Secret
from holdfast.gateways.aws.names import AwsConfig
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

HERE = AwsConfig(region="eu-north-1")


class Step(BaseHTTPRequestHandler):
    server: Any

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.events.append(event)
        if event["Step"] == "setSecret":
            time.sleep(self.server.delay_s)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *args: Any) -> None:
        """Log nothing."""


@pytest.fixture
def function() -> Iterator[Any]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Step) as server:
        server.events = []
        server.delay_s = 0
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield server
        server.shutdown()


async def new_node(function: Any, **rotator: Any) -> CoreNode:
    node = await engine_node(KvEngine(build_arn=HERE.arn_of_path)).bootstrap()
    url = f"http://127.0.0.1:{function.server_port}/"
    await node.ask("update", "secret/rotators/default", {"type": "http", "url": url, **rotator})
    await node.ask("update", "secret/data/app", {"text": "old"})
    return node


async def test_function_receives_the_arn_of_the_current_region(function: Any) -> None:
    node = await new_node(function)
    secret_id = (await node.ask("read", "secret/metadata/app", {"details": True}))["id"]
    await node.ask("update", "secret/rotation/app", {"known_as": AwsConfig(region="eu-west-1").arn("app", secret_id)})
    await node.jobs.run_periodic(after_s=10)
    assert {event["SecretId"] for event in function.events} == {HERE.arn("app", secret_id)}


@pytest.mark.parametrize(("rotator", "finishes"), [({}, True), ({"timeout": 1}, False)])
async def test_only_the_rotators_timeout_limits_a_step(
    function: Any, monkeypatch: pytest.MonkeyPatch, rotator: dict[str, int], *, finishes: bool
) -> None:
    monkeypatch.setattr(periodic, "PERIODIC_CALL_S", 2.0)
    monkeypatch.setattr(http_json, "STEP_S", 2.0)
    function.delay_s = 2.5
    node = await new_node(function, **rotator)
    await node.ask("update", "secret/rotation/app")
    await node.jobs.run_periodic(after_s=10)
    assert ((await node.ask("read", "secret/rotation/app"))["step"] == "finishSecret") is finishes


async def test_function_arn_may_have_a_qualifier(function: Any) -> None:
    node = await new_node(function)
    arn = "arn:aws:lambda:eu-west-1:000000000000:function"
    with pytest.raises(InvalidArgument, match="no rotator"):
        await node.ask("update", "secret/rotation/app", {"rotator": f"{arn}:other:live"})
    await node.ask("update", "secret/rotation/app", {"rotator": f"{arn}:default:live"})
    await node.jobs.run_periodic(after_s=10)
    assert function.events


async def test_schedule_without_a_mark_in_the_metadata_is_shown_and_purged() -> None:
    node = await rotation_node()
    await node.ask("update", "secret/data/app", {"text": "old"})
    await node.ask("update", "secret/rotation/app", {"after_days": 30, "immediately": False})
    txn = Transaction(node.consensus, node.barrier)
    prefix = (await mount_table(txn, ROOT)).mounts["secret/"].records(ROOT)
    secret = Secret.decode(await txn.get(f"{prefix}/meta/app"))
    txn.put(f"{prefix}/meta/app", msgspec.structs.replace(secret, rotates=False).encode())  # as 0.4.0 stored it
    await node.consensus.propose(txn.batch(), timeout_s=1)
    assert (await node.ask("read", "secret/metadata/app", {"details": True}))["rotation"]["after_days"] == 30
    await node.ask("update", "secret/purge/app")
    assert not await Transaction(node.consensus, node.barrier).list(f"{prefix}/rotation")


async def rotate_until_label_is_moved(function: Any) -> CoreNode:
    """Do what a function does, which leaves AWSPENDING in place. The node has not yet seen the result."""
    node = await new_node(function)
    old = (await node.ask("read", "secret/metadata/app", {"details": True}))["stages"]["AWSCURRENT"]
    new = (await node.ask("update", "secret/rotation/app", {"schedule": "cron(0 0 * * ? *)"}))["version_id"]
    await node.ask("update", "secret/data/app", {"text": "new", "version_id": new, "stages": ["AWSPENDING"]})
    await node.jobs.run_periodic(after_s=10)
    await node.ask("update", "secret/stages/app", {"stage": "AWSCURRENT", "move_to": new, "remove_from": old})
    return node


async def test_last_step_is_not_repeated_over_a_later_write(function: Any) -> None:
    node = await rotate_until_label_is_moved(function)
    await node.ask("update", "secret/data/app", {"text": "edited"})
    function.events.clear()
    await node.jobs.run_periodic(after_s=30)
    assert not function.events
    assert (await node.ask("read", "secret/rotation/app"))["last_rotated"]


@pytest.mark.parametrize("is_scheduled", [False, True])
async def test_write_after_a_finished_rotation_does_not_block_the_next(function: Any, *, is_scheduled: bool) -> None:
    node = await rotate_until_label_is_moved(function)
    await node.jobs.run_periodic(after_s=30)
    for text in ("edited", "edited again"):
        await node.ask("update", "secret/data/app", {"text": text})
    function.events.clear()
    if not is_scheduled:
        await node.ask("update", "secret/rotation/app")
    await node.jobs.run_periodic(after_s=86_400 if is_scheduled else 10)
    assert function.events[0]["Step"] == "createSecret"


async def test_function_that_never_moves_the_label_is_retried_with_backoff(function: Any) -> None:
    node = await new_node(function)
    await node.ask("update", "secret/rotation/app")
    for _ in range(12):
        await node.jobs.run_periodic(after_s=20)
    calls = [event["Step"] for event in function.events].count("finishSecret")
    assert 2 <= calls <= 5
    assert (await node.ask("read", "secret/rotation/app"))["tries"] == calls
