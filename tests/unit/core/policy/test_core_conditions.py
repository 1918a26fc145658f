"""Policy conditions (CIDRs, time windows, MFA, control groups) cannot be bypassed and affect no other request."""

from datetime import UTC, datetime
from typing import Any

import pytest
from support.node.approvers import SECRET, control_group, people, rule

from holdfast.core.policy.acl import AccessRequest, Acl, Reason
from holdfast.core.policy.rules import read
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated


def decided(text: str, address: str = "10.1.2.3:99", at: str = "2027-01-15T12:00", **more: Any) -> Reason:
    now = datetime.fromisoformat(at).replace(tzinfo=UTC)  # a Friday
    asked = AccessRequest("secret/data/x", Operation.READ, address=address, now=now, **more)
    return Acl({"p": read(text)}).decide(asked).reason


@pytest.mark.parametrize(
    ("condition", "address", "reason"),
    [
        ('bound_cidrs = ["10.0.0.0/8", "::1"]', "10.1.2.3:99", Reason.ALLOWED),
        ('bound_cidrs = ["10.0.0.0/8", "::1"]', "[::1]:99", Reason.ALLOWED),
        ('bound_cidrs = ["10.0.0.0/8"]', "192.0.2.1:99", Reason.NETWORK),
        ('bound_cidrs = ["10.0.0.0/8"]', "", Reason.NETWORK),
    ],
)
def test_rule_is_limited_to_cidrs(condition: str, address: str, reason: Reason) -> None:
    assert decided(rule(condition), address) is reason


@pytest.mark.parametrize(
    ("window", "at", "reason"),
    [
        ("08:00-18:00", "2027-01-15T12:00", Reason.ALLOWED),
        ("08:00-18:00", "2027-01-15T18:00", Reason.TIME),
        ("Mon-Fri 08:00-18:00", "2027-01-16T12:00", Reason.TIME),
        ("fri-mon 00:00-24:00", "2027-01-17T12:00", Reason.ALLOWED),
        ("Sat,Sun 00:00-24:00", "2027-01-15T12:00", Reason.TIME),
        ("Fri 22:00-06:00", "2027-01-16T05:59", Reason.ALLOWED),
        ("Fri 22:00-06:00", "2027-01-15T05:59", Reason.TIME),
        ("08:00-18:00 Europe/Berlin", "2027-01-15T07:00", Reason.ALLOWED),
        ("08:00-18:00 Europe/Berlin", "2027-07-15T06:00", Reason.ALLOWED),
        ("08:00-18:00 Europe/Berlin", "2027-07-15T16:00", Reason.TIME),
        ("Mon 00:00-08:00 Pacific/Auckland", "2027-01-17T12:00", Reason.ALLOWED),
        ("00:00-24:00 Mars/Olympus", "2027-01-15T12:00", Reason.TIME),
    ],
)
def test_rule_is_limited_to_time_windows_in_any_zone(window: str, at: str, reason: Reason) -> None:
    assert decided(rule(f'allowed_times = ["{window}"]'), at=at) is reason


def test_all_rule_conditions_on_path_must_hold() -> None:
    both = [rule('bound_cidrs = ["10.0.0.0/8"]'), rule('bound_cidrs = ["10.1.0.0/16"]'), rule("")]
    text = "\n".join(both)
    assert decided(text) is Reason.ALLOWED
    assert decided(text, "10.2.0.1:9") is Reason.NETWORK
    assert decided(rule('mfa_methods = ["phone"]')) is Reason.SECOND_FACTOR
    assert decided(rule('mfa_methods = ["phone"]'), is_approved=True) is Reason.ALLOWED
    assert decided(rule('mfa_methods = ["phone"] bound_cidrs = ["192.0.2.1"]'), is_approved=True) is Reason.NETWORK


OPS = 'identity { group_names = ["ops"] approvals = 1 }'


@pytest.mark.parametrize(
    ("condition", "words"),
    [
        ("bound_cidrs = []", "non-empty"),
        ('bound_cidrs = ["10.0.0.0/99"]', "expected an IP address"),
        ('bound_cidrs = "10.0.0.0/8"', "must be a non-empty list"),
        ('allowed_times = ["25:00-26:00"]', "expected a time window"),
        ('allowed_times = ["Mo 08:00-18:00"]', "expected a time window"),
        ("mfa_methods = [1]", "string"),
        ("control_group = {}", "needs a factor"),
        (f'control_group = {{ colour = "red" factor "a" {{ {OPS} }} }}', "accepts only ttl"),
        ('control_group = { factor "a" { identity { group_names = ["ops"] } } }', "groups and approvals"),
        ('control_group = { factor "a" { identity { approvals = 1 } } }', "groups and approvals"),
        (f'control_group = {{ factor "a" {{ controlled_capabilities = ["delete"] {OPS} }} }}', "among the rule's"),
        (f'control_group = {{ ttl = "0s" factor "a" {{ {OPS} }} }}', "at least one second"),
        ('sentinel = "x"', "unknown key"),
    ],
)
def test_unknown_condition_is_rejected(condition: str, words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        read(rule(condition))


async def test_pending_requests_are_listed_for_the_requester_the_approvers_and_root_until_they_expire() -> None:
    them = await people()
    may_list = 'path "sys/control-group/*" { capabilities = ["update", "list"] }'
    await them.policy("ada", rule(control_group(2)) + may_list)
    for name in ("bob", "dan"):
        await them.policy(name, may_list)
    await them.node.ask("update", "sys/wrapping/wrap", {"not": "pending"}, wrap_ttl_s=86_400)
    accessor = (await them.waiting("ada", "update", "secret/data/db", {"data": {"password": "hunter2"}}))["accessor"]
    await them.approve("bob", accessor)

    async def pending(name: str) -> dict[str, Any]:
        return dict(((await them.ask(name, "list", "sys/control-group/pending")).data or {})["key_info"])

    listed = await pending("bob")
    assert list(listed) == [accessor]
    assert listed[accessor]["request_path"] == "secret/data/db"
    assert listed[accessor]["factors"] == [{"name": "ops", "groups": ["ops"], "required": 2, "approvals": 1}]
    assert "hunter2" not in str(listed)
    assert await pending("ada") == {accessor: listed[accessor] | {"actions": ["withdraw"]}}
    as_root = await them.node.ask("list", "sys/control-group/pending")
    assert as_root["key_info"] == {accessor: listed[accessor] | {"actions": []}}
    assert await pending("dan") == {}
    with pytest.raises(PermissionDenied):
        await pending("cid")
    them.node.time += 4 * 3600 + 1
    assert await pending("bob") == {}


async def test_control_group_holds_response_until_enough_approvals() -> None:
    them = await people()
    await them.policy("ada", rule(control_group(2)) + 'path "sys/control-group/*" { capabilities = ["update"] }')
    waiting = await them.waiting("ada", "read", "secret/data/db")
    accessor, token = waiting["accessor"], {"token": waiting["token"]}
    assert waiting["ttl"] == 4 * 3600
    for asking in (token, {}):  # named, or as the caller's own token
        who = them.tokens["ada"] if asking else token["token"]
        with pytest.raises(FailedPrecondition, match="needs further approval"):
            await them.node.core.handle(them.node.request("update", "sys/wrapping/unwrap", asking, token=who))
    with pytest.raises(PermissionDenied, match="your own request"):
        await them.approve("ada", accessor)
    with pytest.raises(PermissionDenied, match="not in any of the groups"):
        await them.approve("dan", accessor)
    assert not await them.approve("bob", accessor)
    assert not await them.approve("bob", accessor)  # a repeated approval counts once
    shown = (await them.ask("cid", "update", "sys/control-group/request", {"accessor": accessor})).data
    assert shown is not None
    assert (shown["request_path"], shown["request_operation"]) == ("secret/data/db", "read")
    assert shown["request_entity"]["id"] == them.entities["ada"]
    assert [one["entity_id"] for one in shown["authorizations"]] == [them.entities["bob"]]
    assert await them.approve("cid", accessor)
    answer = await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    assert answer.data is not None
    assert answer.data["data"] == SECRET
    with pytest.raises(InvalidArgument):
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)


async def test_approved_write_is_evaluated_against_current_state() -> None:
    them = await people()
    await them.policy("ada", rule(control_group(1, 'controlled_capabilities = ["update", "create"]')))
    assert (await them.ask("ada", "read", "secret/data/db")).data is not None  # reading needs no approval
    waiting = await them.waiting("ada", "update", "secret/data/db", {"data": {"a": 1}})
    assert (await them.node.ask("read", "secret/data/db"))["metadata"]["version"] == 1
    await them.approve("bob", waiting["accessor"])
    token = {"token": waiting["token"]}
    await them.policy("ada", rule('bound_cidrs = ["192.0.2.1"]'))
    with pytest.raises(PermissionDenied):  # she has lost the permission
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    await them.policy("ada", rule(control_group(2)))
    with pytest.raises(FailedPrecondition, match="require additional"):  # the policy now needs two approvals
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    await them.policy("ada", rule(control_group()))
    answer = await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    assert answer.data is not None
    assert answer.data["version"] == 2


async def test_merged_entity_cannot_self_approve() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    merged = {"from_entity_ids": [them.entities["ada"]], "to_entity_id": them.entities["bob"], "force": True}
    await them.node.ask("update", "identity/entity/merge", merged)
    with pytest.raises(PermissionDenied, match="your own request"):
        await them.approve("bob", waiting["accessor"])
    assert await them.approve("cid", waiting["accessor"])


async def test_pending_request_is_listed_for_a_merged_requester() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()) + rule("", "sys/control-group/*"))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    target = (await them.node.ask("update", "identity/entity", {"name": "target"}))["id"]
    merge = {"from_entity_ids": [them.entities["ada"]], "to_entity_id": target}
    await them.node.ask("update", "identity/entity/merge", merge)
    listed = await them.node.ask("list", "sys/control-group/pending", token=them.tokens["ada"])
    assert list(listed["keys"]) == [waiting["accessor"]]


async def test_merged_approvers_count_once() -> None:
    them = await people()
    await them.policy("ada", rule(control_group(2)))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    accessor, token = waiting["accessor"], {"token": waiting["token"]}
    await them.join("eve", "ops")
    await them.policy("eve", 'path "sys/control-group/*" { capabilities = ["update"] }')

    async def merge(name: str, into: str) -> None:
        merged = {"from_entity_ids": [them.entities[name]], "to_entity_id": them.entities[into], "force": True}
        await them.node.ask("update", "identity/entity/merge", merged)

    await them.approve("bob", accessor)
    await merge("bob", "cid")
    assert not await them.approve("cid", accessor)
    assert await them.approve("eve", accessor)
    await merge("ada", "eve")  # she has approved her own request
    with pytest.raises(FailedPrecondition, match="needs further approval"):
        await them.node.ask("update", "sys/wrapping/unwrap", token)


async def test_approval_by_disabled_entity_does_not_count() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    await them.approve("bob", waiting["accessor"])
    await them.node.ask("update", f"identity/entity/id/{them.entities['bob']}", {"disabled": True})
    with pytest.raises(FailedPrecondition, match="needs further approval"):
        await them.node.ask("update", "sys/wrapping/unwrap", {"token": waiting["token"]})


async def test_rule_can_require_wrapping_and_approval() -> None:
    them = await people()
    await them.policy("ada", rule(control_group() + ' min_wrapping_ttl = "1m"'))
    with pytest.raises(PermissionDenied):
        await them.ask("ada", "read", "secret/data/db")
    waiting = await them.waiting("ada", "read", "secret/data/db", wrap_ttl_s=60)
    await them.approve("bob", waiting["accessor"])
    answer = await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    assert answer.data is not None


async def test_rewrap_does_not_extend_approval() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    await them.approve("bob", waiting["accessor"])
    with pytest.raises(FailedPrecondition, match="cannot be rewrapped"):
        await them.node.ask("update", "sys/wrapping/rewrap", {"token": waiting["token"]})


async def test_a_group_of_the_same_name_in_another_namespace_approves_nothing() -> None:
    them = await people()
    node, inside = them.node, {"namespace": "tenant"}
    await node.ask("update", "sys/namespaces/tenant")
    await node.ask("update", "sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}, **inside)
    await node.ask("update", "secret/data/db", {"data": SECRET}, **inside)
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"}, **inside)
    may = 'path "sys/control-group/*" { capabilities = ["update", "list"] }'
    await node.ask("update", "sys/policies/acl/may", {"policy": may}, **inside)
    await node.ask("update", "auth/userpass/users/eve", {"password": "eve", "token_policies": "may"}, **inside)
    login = await node.auth("auth/userpass/login/eve", {"password": "eve"}, token="", **inside)
    them.tokens["eve"] = login["client_token"]
    await node.ask("update", "identity/group", {"name": "ops", "member_entity_ids": [login["entity_id"]]}, **inside)
    await them.policy("ada", rule(control_group(), "tenant/secret/data/*"))
    await them.policy("bob", 'path "tenant/sys/control-group/*" { capabilities = ["update", "list"] }')
    waiting = await them.waiting("ada", "read", "secret/data/db", **inside)
    accessor = {"accessor": waiting["accessor"]}
    with pytest.raises(PermissionDenied, match="same namespace"):
        await them.ask("eve", "update", "sys/control-group/authorize", accessor, **inside)
    for name, expected in (("eve", []), ("bob", [accessor["accessor"]])):
        assert ((await them.ask(name, "list", "sys/control-group/pending", **inside)).data or {})["keys"] == expected
    approved = await them.ask("bob", "update", "sys/control-group/authorize", accessor, **inside)
    assert approved.data == {"approved": True}
    answer = await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    assert answer.data is not None
    assert answer.data["data"] == SECRET


async def test_approved_request_grants_nothing_to_others() -> None:
    """Decisions are cached by token, and an approved request runs without one."""
    them = await people()
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    await them.approve("bob", waiting["accessor"])
    await them.policy("ada", rule(""))  # reading no longer needs approval
    answer = await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    assert answer.data is not None
    with pytest.raises(Unauthenticated):
        await them.node.ask("read", "secret/data/db", token="")


async def test_pending_request_is_revoked_with_its_token() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    await them.approve("bob", waiting["accessor"])
    await them.node.ask("update", "auth/token/revoke", {"token": them.tokens["ada"]})
    with pytest.raises(FailedPrecondition, match="has expired"):
        await them.node.ask("update", "sys/wrapping/unwrap", {"token": waiting["token"]})


async def test_just_in_time_permission_expires() -> None:
    """The approval grants a role's token, which expires automatically."""
    them = await people()
    await them.policy("prod", 'path "secret/data/db" { capabilities = ["read"] }')
    await them.node.ask(
        "update", "auth/token/roles/oncall", {"allowed_policies": "prod", "token_explicit_max_ttl": "1h"}
    )
    await them.policy("ada", rule(control_group(), "auth/token/create/oncall", '"update"'))
    with pytest.raises(PermissionDenied):
        await them.ask("ada", "read", "secret/data/db")
    waiting = await them.waiting("ada", "update", "auth/token/create/oncall", {"policies": ["prod"]})
    await them.approve("cid", waiting["accessor"])
    given = await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    assert given.auth is not None
    them.tokens["oncall"] = given.auth["client_token"]
    assert (await them.ask("oncall", "read", "secret/data/db")).data is not None
    them.node.time += 3601
    with pytest.raises(Exception, match="not valid"):
        await them.ask("oncall", "read", "secret/data/db")


async def test_alternative_routes_cannot_bypass_approval() -> None:
    them = await people()
    await them.policy("ada", rule(control_group()))
    core, token = them.node.core, them.tokens["ada"]
    with pytest.raises(FailedPrecondition, match="cannot wait"):
        await core.access(them.node.request("read", "secret/data/db", token=token))
    [many] = await core.read_all([them.node.request("read", "secret/data/db", token=token)])
    assert isinstance(many, Response)
    assert many.data is None
    with pytest.raises(FailedPrecondition, match="send it by path"):
        await them.ask("ada", "read", "secret/data/db", needs="versioned secrets")
    them.tokens["batch"] = await them.node.token_by("auth/token/create", {"type": "batch", "policies": "ada"})
    with pytest.raises(FailedPrecondition, match="must be identifiable"):
        await them.ask("batch", "read", "secret/data/db")


async def test_rule_can_require_mfa_per_request() -> None:
    them = await people()
    node = them.node
    method, key = await them.phone("ada")
    await them.policy("ada", rule('mfa_methods = ["phone"]'))
    code = f"phone:{key.code(int(node.time) // 30)}"
    with pytest.raises(PermissionDenied, match="-mfa=phone:CODE"):
        await them.ask("ada", "read", "secret/data/db")
    with pytest.raises(PermissionDenied, match="is wrong"):
        await them.ask("ada", "read", "secret/data/db", mfa=("phone:1",))
    assert (await them.ask("ada", "read", "secret/data/db", mfa=(code,))).data is not None
    with pytest.raises(PermissionDenied, match="already used"):
        await them.ask("ada", "update", "secret/data/db", {"data": {}}, mfa=(code,))
    code = f"{method}:passcode={key.code(int(node.time) // 30 + 1)}"
    await them.ask("ada", "update", "secret/data/db", {"data": {}}, mfa=(code,))
    await them.policy("ada", rule('mfa_methods = ["gone"]'))
    with pytest.raises(PermissionDenied, match="does not exist"):
        await them.ask("ada", "read", "secret/data/db", mfa=(code,))


async def test_why_denied_names_the_condition_and_unknown_zones_are_rejected() -> None:
    them = await people()
    await them.policy("ada", rule('bound_cidrs = ["10.0.0.0/8"]'))
    asked = {"path": "secret/data/db", "policies": "ada"}
    found = await them.node.ask("update", "sys/why-denied", asked)
    assert (found["reason"], found["allowed"]) == ("network", False)
    assert (await them.node.ask("update", "sys/why-denied", {**asked, "remote_address": "10.0.0.1"}))["allowed"]
    with pytest.raises(InvalidArgument, match="time zone"):
        await them.policy("ada", rule('allowed_times = ["08:00-18:00 Mars/Olympus"]'))


@pytest.mark.parametrize("group", ["ops", "oncall"])
async def test_approval_counts_only_while_the_approver_is_in_the_group(group: str) -> None:
    them = await people()
    node = them.node
    oncall = await node.ask("update", "identity/group", {"name": "oncall"})
    await node.ask("update", "identity/group/name/ops", {"member_group_ids": [oncall["id"]]})
    members = {"member_entity_ids": [them.entities["dan"]]}
    await node.ask("update", f"identity/group/name/{group}", members)
    await them.policy("ada", rule(control_group()))
    waiting = await them.waiting("ada", "read", "secret/data/db")
    assert await them.approve("dan", waiting["accessor"])
    await node.ask("update", f"identity/group/name/{group}", {"member_entity_ids": []})
    with pytest.raises(FailedPrecondition, match="needs further approval"):
        await node.ask("update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    await node.ask("update", f"identity/group/name/{group}", members)
    assert (await node.ask("update", "sys/wrapping/unwrap", {"token": waiting["token"]}))["data"] == SECRET


CONTROLLED_SUDO = rule(
    control_group(1, 'controlled_capabilities = ["sudo"]'), "*", '"create", "read", "update", "sudo"'
)


async def test_controlled_sudo_holds_only_the_requests_that_need_sudo() -> None:
    them = await people()
    await them.policy("ada", CONTROLLED_SUDO)
    assert (await them.ask("ada", "read", "secret/data/db")).data is not None
    waiting = await them.waiting("ada", "update", "sys/auth/approle", {"type": "approle"})
    assert "approle/" not in await them.node.ask("read", "sys/auth")
    await them.approve("bob", waiting["accessor"])
    await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})
    assert "approle/" in await them.node.ask("read", "sys/auth")


async def test_controlled_sudo_gives_no_privilege_to_an_unapproved_request() -> None:
    them = await people()
    await them.policy("ada", CONTROLLED_SUDO)
    with pytest.raises((InvalidArgument, PermissionDenied)):
        await them.ask("ada", "update", "auth/token/create", {"policies": ["bob"]})
    await them.policy("ada", CONTROLLED_SUDO.replace('["sudo"]', '["sudo", "update"]'))
    waiting = await them.waiting("ada", "update", "auth/token/create", {"policies": ["bob"]})
    await them.approve("bob", waiting["accessor"])
    assert (await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting["token"]})).auth
