"""A write with a precondition is applied only if its object is still as the client read it, wherever it arrives."""

from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.gateway import vault_raw_response
from support.node.kv import rule
from support.node.leader_and_follower import Pair
from support.node.workers import NodeWithWorkers
from support.virtual.simulated_sites import PERFORMANCE, Site, run_sites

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


async def test_an_operation_that_is_usually_served_as_a_read_is_checked_too() -> None:
    node = await start()
    shown = await observe(node, ROLE)
    await node.ask("update", "sys/tools/random", precondition=shown)
    await node.ask("delete", ROLE)
    assert await failure_of(node.ask("update", "sys/tools/random", precondition=shown)) == "deleted"


async def test_a_token_cannot_test_a_guess_about_a_locked_namespace() -> None:
    node = await start()
    await node.ask("update", "sys/namespaces/team")
    shown = await observe(node, "team/sys/policies/acl/default")
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    for guess in (shown, msgspec.structs.replace(shown, digest="0")):
        assert await failure_of(node.ask("update", ROLE, precondition=guess)) == "unchecked"


def test_a_performance_secondary_judges_by_the_state_of_its_primary() -> None:
    async def test(london: Site, paris: Site) -> None:
        await london.write("sys/policies/acl/all", policy=rule("*", '"create", "read", "update"'))
        await london.write("sys/auth/approle", type="approle")
        await london.write("auth/approle/role/admin", role_id="admin", token_policies="all")
        login = {
            "role_id": "admin",
            "secret_id": (await london.write("auth/approle/role/admin/secret-id"))["secret_id"],
        }
        await paris.follow(london, PERFORMANCE)
        token = (await paris.cluster.request("update", "auth/approle/login", login)).auth["client_token"]

        async def write(shown: Response) -> None:
            precondition = Precondition(path=ROLE, digest=digest_of(shown, ()))
            await paris.cluster.request("update", ROLE, {"token_ttl": 9}, token=token, precondition=precondition)

        # Each write is sent before the secondary can have received the primary's last change.
        await london.write(ROLE, token_ttl=1)
        await write(await london.cluster.request("read", ROLE, token=london.token))
        shown = await paris.cluster.request("read", ROLE, token=token)
        await london.write(ROLE, token_ttl=2)
        assert await failure_of(write(shown)) == "changed"
        shown = await paris.cluster.request("read", ROLE, token=token)
        await london.cluster.request("delete", ROLE, token=london.token)
        assert await failure_of(write(shown)) == "deleted"

    run_sites(test)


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


@pytest.mark.parametrize(("method", "path"), [("GET", ROLE), ("POST", "sys/storage/raft/snapshot")])
async def test_the_gateway_rejects_the_header_where_it_cannot_apply(method: str, path: str) -> None:
    node = await start()
    headers = ((b"x-holdfast-precondition", b"absent"),)
    status, _ = await vault_raw_response(node.core.handle, method, path, token=node.token, extra_headers=headers)
    assert status == 412
