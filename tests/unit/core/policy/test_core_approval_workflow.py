"""Reasons, denials, completion, and what an approver sees of a held write."""

from contextlib import nullcontext
from typing import Any

import pytest
from support.node.approvers import SECRET, People, control_group, people, rule
from support.node.feature_levels import set_level

from holdfast.core.pipeline.preconditions import digest_of
from holdfast.core.request import Precondition, Response
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated
from holdfast.storage.feature_level import FeatureLevel

EVERYTHING = '"read", "create", "update", "patch", "delete"'
APPROVER = 'path "sys/control-group/*" { capabilities = ["update", "list"] }\n'


async def team() -> People:
    """Ada needs the approval of Bob or Cid. Only Bob may read the secrets."""
    them = await people()
    await them.node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    await them.node.ask("update", "plain/db", SECRET)
    await them.policy("ada", "\n".join(rule(control_group(), path, EVERYTHING) for path in ("secret/*", "plain/*")))
    await them.policy("bob", APPROVER + "\n".join(rule("", path, '"read"') for path in ("secret/*", "plain/*")))
    await them.policy("cid", APPROVER)
    return them


async def hold(them: People, operation: str = "update", path: str = "secret/data/db", **data: Any) -> str:
    return str((await them.waiting("ada", operation, path, data or {"data": {"password": "new"}}))["accessor"])


async def call(them: People, name: str, route: str, accessor: str, **data: Any) -> dict[str, Any]:
    return (await them.ask(name, "update", f"sys/control-group/{route}", {"accessor": accessor, **data})).data or {}


async def test_requester_explains_and_completes_once_without_a_grant() -> None:
    them = await team()
    accessor = await hold(them)
    with pytest.raises(InvalidArgument, match="one line"):
        await call(them, "ada", "own/reason", accessor, reason="a\nState: approved")
    await call(them, "ada", "own/reason", accessor, reason="rotation")
    with pytest.raises(FailedPrecondition, match="further approval"):
        await call(them, "ada", "own/complete", accessor)
    status = await call(them, "cid", "request", accessor)
    assert (status["request_entity"]["readable_name"], status["reason"]) == ("ada", "rotation")
    assert status["actions"] == ["approve", "deny"]
    assert (await call(them, "ada", "own/status", accessor))["actions"] == ["withdraw"]

    await them.approve("cid", accessor)
    with pytest.raises(FailedPrecondition, match="reason cannot change"):
        await call(them, "ada", "own/reason", accessor, reason="something else")
    assert (await call(them, "ada", "own/complete", accessor))["version"] == 2
    with pytest.raises(InvalidArgument, match="already run"):
        await call(them, "ada", "own/complete", accessor)


async def test_only_the_requesting_token_completes_and_only_with_its_current_rights() -> None:
    them = await team()
    accessor = await hold(them)
    await them.approve("bob", accessor)
    for route in ("status", "reason", "withdraw", "complete"):
        with pytest.raises(InvalidArgument, match="of yours"):
            await call(them, "bob", f"own/{route}", accessor)
    assert (await them.ask("bob", "list", "sys/control-group/own")).data == {"keys": [], "key_info": {}}
    login = await them.node.auth("auth/userpass/login/ada", {"password": "ada"}, token="")
    them.tokens["ada again"] = login["client_token"]
    with pytest.raises(PermissionDenied, match="another login"):
        await call(them, "ada again", "own/complete", accessor)
    await them.policy("ada", rule("", capabilities='"read"'))
    with pytest.raises(PermissionDenied):
        await call(them, "ada", "own/complete", accessor)


async def test_denied_request_never_runs_and_says_why() -> None:
    them = await team()
    held = await them.waiting("ada", "read", "secret/data/db")
    accessor = held["accessor"]
    await them.approve("bob", accessor)
    with pytest.raises(PermissionDenied, match="not in any"):
        await call(them, "dan", "deny", accessor)
    await call(them, "cid", "deny", accessor, reason="not today")
    denial = (await call(them, "ada", "own/status", accessor))["denial"]
    assert (denial["readable_name"], denial["reason"]) == ("cid", "not today")
    with pytest.raises(FailedPrecondition, match="denied"):
        await them.approve("bob", accessor)
    with pytest.raises(FailedPrecondition, match="denied"):
        await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": held["token"]})


@pytest.mark.parametrize(
    ("operation", "path", "data", "expected"),
    [
        ("update", "secret/data/db", {"data": {"user": "u"}}, {"password": "removed", "user": "added"}),
        ("patch", "secret/data/db", {"data": {"user": "u", **SECRET}}, {"user": "added"}),
        ("patch", "secret/data/db", {"data": {"password": None}}, {"password": "removed"}),
        ("update", "secret/data/absent", {"data": {"user": "u"}}, {"user": "added"}),
        ("update", "plain/db", {"password": "new"}, {"password": "changed"}),
    ],
)
async def test_only_a_reader_sees_changes_and_values(
    operation: str, path: str, data: dict[str, Any], expected: dict[str, str]
) -> None:
    them = await team()
    accessor = await hold(them, operation, path, **data)
    changes = (await call(them, "bob", "request", accessor, changes=True))["changes"]
    assert changes == [{"key": key, "change": change} for key, change in expected.items()]
    for change in (await call(them, "bob", "request", accessor, values=True))["changes"]:
        assert change.get("new") == data.get("data", data).get(change["key"])
    for name, route in (("cid", "request"), ("ada", "own/status")):
        status = await call(them, name, route, accessor, values=True)
        assert (status["keys"], status["changes"]) == (sorted(data.get("data", data)), None)
    assert {"keys", "changes", "reason"}.isdisjoint(await call(them, "dan", "request", accessor, values=True))


@pytest.mark.parametrize(
    ("operation", "path", "changed"),
    [
        ("update", "secret/data/db", "secret/data/db"),
        ("update", "secret/data/absent", "secret/data/absent"),
        ("delete", "secret/metadata/db", "secret/data/db"),
        ("update", "plain/db", "plain/db"),
    ],
)
async def test_approved_write_fails_if_the_secret_has_changed(operation: str, path: str, changed: str) -> None:
    them = await team()
    held = await them.waiting("ada", operation, path, {"data": {"a": "1"}} if operation == "update" else {})
    await them.approve("cid", held["accessor"])
    await them.node.ask("read", "secret/data/db")
    await them.node.ask("update", "secret/data/other", {"data": SECRET})
    assert (await call(them, "ada", "own/status", held["accessor"]))["state"] == "approved"

    await them.node.ask("update", changed, {"data": {"fix": "urgent"}})
    assert (await call(them, "ada", "own/status", held["accessor"]))["state"] == "outdated"
    with pytest.raises(FailedPrecondition, match="has changed"):
        await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": held["token"]})
    with pytest.raises(FailedPrecondition, match="has changed"):
        await them.approve("bob", held["accessor"])
    assert "urgent" in str(await them.node.ask("read", changed))


async def test_vault_api_gets_a_plain_wrapping_token() -> None:
    them = await team()
    held = await them.waiting("ada", "read", "secret/data/db", vault_api=True)
    assert set(held) == {"token", "accessor", "ttl", "creation_time", "creation_path"}


async def test_request_that_never_waits_is_rejected_before_its_mfa_code_is_asked_for() -> None:
    them = await team()
    await them.phone("ada")
    await them.policy("ada", rule(f'mfa_methods = ["phone"]\n{control_group()}'))
    with pytest.raises(FailedPrecondition, match="requires approval"):
        await them.ask("ada", "read", "secret/data/db", never_waits=True)
    assert (await them.node.ask("list", "sys/control-group/pending"))["keys"] == []


async def test_denial_deletes_the_request_while_the_previous_release_could_run_it() -> None:
    them = await team()
    await set_level(them.node, FeatureLevel.V0_9)
    accessor = await hold(them)
    await call(them, "ada", "own/reason", accessor, reason="rotation")
    assert (await call(them, "bob", "request", accessor))["reason"] == ""
    await call(them, "bob", "deny", accessor)
    with pytest.raises(InvalidArgument, match="no pending request"):
        await them.approve("cid", accessor)


async def test_precondition_waits_with_its_request() -> None:
    them = await team()
    await them.policy("ada", rule(control_group(), "auth/userpass/users/*"))
    path = "auth/userpass/users/eve"
    held = await them.waiting("ada", "update", path, {"password": "x"}, precondition=Precondition(path=path))
    await them.approve("bob", held["accessor"])
    await them.node.ask("update", path, {"password": "y"})
    with pytest.raises(Conflict, match="already exists"):
        await call(them, "ada", "own/complete", held["accessor"])


@pytest.mark.parametrize(
    ("operation", "data"),
    [
        ("update", {"data": [{"password": "new"}, {"user": "u"}]}),
        ("patch", {"data": [{"password": "new"}]}),
        ("update", {"text": '{"password": "new"}'}),
        ("update", {"text": "plain"}),
        ("update", {"binary": "AAEC\n"}),
    ],
)
async def test_approver_sees_what_is_stored_in_every_form(operation: str, data: dict[str, Any]) -> None:
    them = await team()
    accessor = await hold(them, operation, **data)
    status = await call(them, "bob", "request", accessor, values=True)
    await them.approve("bob", accessor)
    await call(them, "ada", "own/complete", accessor)
    stored = (await them.node.ask("read", "secret/data/db"))["data"]
    assert {one["key"]: one["new"] for one in status["changes"] if "new" in one} == stored
    assert status["keys"] == sorted(stored)


@pytest.mark.parametrize("versions", ["1, 2", [1, "2"]])
async def test_approver_sees_the_versions_in_every_form(versions: object) -> None:
    them = await team()
    accessor = await hold(them, "update", "secret/destroy/db", versions=versions)
    assert (await call(them, "cid", "request", accessor))["versions"] == ["1", "2"]


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_approved_write_fails_after_its_secret_was_deleted(*, is_recreated: bool) -> None:
    them = await team()
    accessor = await hold(them)
    await them.approve("bob", accessor)
    await them.node.ask("delete", "secret/metadata/db")
    if is_recreated:
        await them.node.ask("update", "secret/data/db", {"data": SECRET})
    with pytest.raises(FailedPrecondition, match="has changed"):
        await call(them, "ada", "own/complete", accessor)


@pytest.mark.parametrize("removed", ["ada", "bob"])
async def test_request_cannot_run_after_a_party_was_removed(removed: str) -> None:
    them = await team()
    held = await them.waiting("ada", "update", "secret/data/db", {"data": {"password": "new"}})
    await them.approve("bob", held["accessor"])
    await them.node.ask("update", "sys/person-removal/start", {"person": them.entities[removed]})
    with pytest.raises((FailedPrecondition, PermissionDenied, Unauthenticated)):
        await them.ask("dan", "update", "sys/wrapping/unwrap", {"token": held["token"]})
    assert (await them.node.ask("read", "secret/data/db"))["data"] == SECRET


@pytest.mark.parametrize("password", [SECRET["password"], "a wrong guess"])
async def test_precondition_whose_read_needs_approval_is_checked_only_with_the_approved_write(password: str) -> None:
    them = await team()
    digest = digest_of(Response(data={"password": password}), ())
    seen = Precondition(path="plain/db", digest=digest)
    with pytest.raises(FailedPrecondition, match="needs MFA or an approval"):
        await them.ask("ada", "update", "plain/other", {"a": "1"}, precondition=seen)
    accessor = (await them.waiting("ada", "update", "plain/db", {"a": "1"}, precondition=seen))["accessor"]
    await them.approve("bob", accessor)
    with nullcontext() if password == SECRET["password"] else pytest.raises(Conflict, match="was changed"):
        await call(them, "ada", "own/complete", accessor)


@pytest.mark.parametrize("for_write", ["", control_group(more='controlled_capabilities = ["update"]')])
async def test_write_does_not_check_a_precondition_whose_read_needs_more_approvals(for_write: str) -> None:
    them = await team()
    for_read = control_group(2, 'controlled_capabilities = ["read"]')
    await them.policy("ada", "\n".join(rule(one, "plain/*", EVERYTHING) for one in (for_read, for_write)))
    with pytest.raises(FailedPrecondition, match="needs MFA or an approval"):
        await them.ask("ada", "update", "plain/db", {"a": "1"}, precondition=Precondition(path="plain/db", digest="0"))
