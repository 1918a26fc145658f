"""A write with a precondition is applied only if its object is still as the client read it, wherever it arrives."""

from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.gateway import vault_raw_response
from support.node.kv import rule
from support.node.leader_and_follower import Pair
from support.node.workers import NodeWithWorkers

from holdfast.auth.approle import ApproleMethod
from holdfast.core.pipeline import write_path
from holdfast.core.pipeline.call import Admitted
from holdfast.core.pipeline.preconditions import digest_of
from holdfast.core.pipeline.restriction_guard import run_guarded
from holdfast.core.request import Precondition, Response
from holdfast.proto.errors import Conflict, FailedPrecondition, NotFound
from holdfast.server.members.forwarding import decode_request, encode_request

ROLE = "auth/approle/role/web"
SECRET = "secret/data/app"


async def start() -> CoreNode:
    node = await CoreNode(methods=[ApproleMethod()]).bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", ROLE, {"token_policies": ["web"]})
    return node


async def observe(node: CoreNode, path: str, *fields: str) -> Precondition:
    response = await node.core.handle(node.request("read", path))
    return Precondition(path=path, fields=fields, digest=digest_of(response, fields))


async def failure_of(write: Any) -> str:
    with pytest.raises((Conflict, FailedPrecondition)) as caught:
        await write
    return caught.value.details["precondition"]


async def test_a_write_neither_overwrites_nor_recreates() -> None:
    node = await start()
    whole, policies = await observe(node, ROLE), await observe(node, ROLE, "token_policies")
    await node.ask("update", ROLE, {"token_ttl": 60}, precondition=whole)
    assert await failure_of(node.ask("delete", ROLE, precondition=whole)) == "changed"
    assert await failure_of(node.ask("update", ROLE, precondition=Precondition(path=ROLE))) == "exists"
    await node.ask("delete", ROLE, precondition=policies)
    assert await failure_of(node.ask("update", ROLE, {"token_ttl": 60}, precondition=policies)) == "deleted"
    await node.ask("update", ROLE, precondition=Precondition(path=ROLE))


async def test_a_change_between_the_check_and_the_commit_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await start()
    shown = await observe(node, ROLE)

    async def delete_first(admitted: Admitted) -> Response:
        monkeypatch.undo()
        await node.ask("delete", ROLE)
        return await run_guarded(admitted)

    monkeypatch.setattr(write_path, "run_guarded", delete_first)
    assert await failure_of(node.ask("update", SECRET, {"data": {"a": "b"}}, precondition=shown)) == "deleted"
    with pytest.raises(NotFound):
        await node.ask("read", SECRET)


@pytest.mark.parametrize("read_rule", ["", f'path "{SECRET}" {{ capabilities = ["read"] mfa_methods = ["phone"] }}'])
async def test_a_token_cannot_test_a_guess_about_what_it_may_not_read(read_rule: str) -> None:
    node = await start()
    await node.ask("update", SECRET, {"data": {"pin": "1234"}})
    await node.ask("update", "sys/policies/acl/writer", {"policy": rule(ROLE, '"update"') + read_rule})
    token = await node.token_by("auth/token/create", {"policies": ["writer"]})
    right = await observe(node, SECRET, "data")
    for guess in (right, msgspec.structs.replace(right, digest="0"), Precondition(path=SECRET)):
        assert await failure_of(node.ask("update", ROLE, token=token, precondition=guess)) == "unchecked"
    assert await failure_of(node.ask("update", ROLE, token=token, precondition=Precondition(path=ROLE))) == "exists"


async def test_a_follower_has_the_leader_check() -> None:
    pair = await Pair().start()
    await pair.leader.ask("update", SECRET, {"data": {"a": "1"}})
    shown = await observe(pair.leader, SECRET, "data")
    await pair.follower.ask("update", SECRET, {"data": {"a": "2"}}, precondition=shown)
    assert await failure_of(pair.follower.ask("update", SECRET, {"data": {"a": "3"}}, precondition=shown)) == "changed"
    assert pair.forwarded == [SECRET, SECRET]


async def test_a_worker_has_the_main_process_check() -> None:
    node = NodeWithWorkers()
    await node.bootstrap()
    try:
        await node.add_worker()
        await node.ask("update", SECRET, {"data": {"a": "1"}})
        request = node.request("update", SECRET, {"data": {"a": "2"}}, precondition=await observe(node, SECRET))
        await node.workers[0].core.handle(request)
        assert await failure_of(node.workers[0].core.handle(request)) == "changed"
    finally:
        await node.close()


def test_only_a_forwarded_precondition_adds_a_field_that_an_older_leader_rejects() -> None:
    node, precondition = CoreNode(), Precondition(path=ROLE, data={"version": "1"}, fields=("a",), digest="0")
    assert "precondition" not in msgspec.msgpack.decode(encode_request(node.request("update", ROLE)))
    forwarded = encode_request(node.request("update", ROLE, precondition=precondition))
    assert "precondition" in msgspec.msgpack.decode(forwarded)
    assert decode_request(forwarded, forwarded_by="node-2").precondition == precondition


@pytest.mark.parametrize(("header", "status"), [(b"absent", 409), (b"", 400), (b"e30=", 400), (b"\xff", 400)])
async def test_the_gateway_never_ignores_the_header(header: bytes, status: int) -> None:
    node = await start()
    headers = ((b"x-holdfast-precondition", header),)
    assert (await vault_raw_response(node.core.handle, "POST", ROLE, token=node.token, extra_headers=headers))[
        0
    ] == status
