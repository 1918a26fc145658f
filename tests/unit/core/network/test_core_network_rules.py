"""Network rules: enforcement, staging, self-lockout protection and break-glass access."""

from datetime import UTC, datetime
from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespace, Namespaces
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.network.report import ENTRIES_MAX, NETWORKS_MAX, Report
from holdfast.core.network.rules import address_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction

OFFICE, HOME = "10.1.2.3:5000", "203.0.113.9:5000"


class NetworkRuleNode(CoreNode):
    """refused: the rejections reported to the listener. events: the events to be audited."""

    def __init__(self) -> None:
        self.time = 0.0
        self.refused: list[tuple[str, str, str]] = []
        self.events: list[str] = []
        self.device = RecordingAuditDevice()
        self.guard = NetworkGuard(
            runtime=Runtime(wall_clock=lambda: self.time),
            on_rejected=lambda *what: self.refused.append(what),
            event=lambda name, **_data: self.events.append(name),
        )
        super().__init__(network=self.guard, audit=AuditBroker([self.device]))

    async def rule(self, name: str, **members: Any) -> Any:
        return await self.ask("update", f"sys/network-rules/rule/{name}", members, remote_address=OFFICE)

    async def passes(self, path: str, address: str, **more: Any) -> bool:
        try:
            await self.ask("read", path, remote_address=address, **more)
        except PermissionDenied:
            return False
        except NotFound:
            pass
        return True


async def test_enforced_rule_checks_cidrs_before_authentication() -> None:
    node = await NetworkRuleNode().bootstrap()
    await node.rule("app", path="secret/data/app", cidrs="10.0.0.0/8, 2001:db8::/32", mode="enforced")
    assert await node.passes("secret/data/app/x", OFFICE)
    assert await node.passes("secret/data/app", "[2001:db8::1]:5")
    assert await node.passes("secret/data/app", "[::ffff:10.9.9.9]:5")
    assert not await node.passes("secret/data/app", HOME)
    assert not await node.passes("secret/data/app/x", HOME, token="wrong")
    assert not await node.passes("secret/data/app", "")
    assert await node.passes("secret/data/apple", HOME)
    with pytest.raises(PermissionDenied) as refused:
        await node.ask("update", "secret/data/app", {"data": {}}, remote_address=HOME)
    assert "app" not in refused.value.message.replace("allow", "")
    assert {entry.error for entry in node.device.entries if entry.remote_address == HOME} >= {"PERMISSION_DENIED"}


async def test_staged_rule_reports_without_rejecting() -> None:
    node = await NetworkRuleNode().bootstrap()
    await node.rule("app", path="secret/", cidrs=["10.0.0.0/8"])
    assert await node.passes("secret/data/a", HOME)
    assert await node.passes("secret/data/a", "203.0.113.77:1")
    assert await node.passes("secret/data/a", "[2001:db8:1:2::3]:1")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "secret/data/a", {"wrong": 1}, remote_address=HOME)
    assert await node.passes("secret/data/a", OFFICE)
    shown = await node.ask("read", "sys/network-rules/report")
    (told,) = shown["rules"]
    assert (told["rule"], told["mode"], told["count"]) == ("app", "staged", 4)
    assert told["networks"] == {"203.0.113.0/24": 3, "2001:db8:1::/48": 1}
    assert told["last"].startswith("2027-")
    assert node.refused == [("app", "root", "staged")] * 4
    marked = [entry for entry in node.device.entries if entry.network_rule == "app"]
    assert {entry.remote_address for entry in marked} == {HOME, "203.0.113.77:1", "[2001:db8:1:2::3]:1"}


async def test_promotion_enforces_exactly_the_staged_rule() -> None:
    node = await NetworkRuleNode().bootstrap()
    await node.rule("app", path="secret/", cidrs=["10.0.0.0/8"], mode="enforced")
    await node.rule("app", path="secret/", cidrs=["10.1.0.0/16"], mode="staged")
    assert await node.passes("secret/data/a", "10.2.0.1:1")
    assert not await node.passes("secret/data/a", HOME)
    shown = await node.ask("read", "sys/network-rules/rule/app")
    assert (shown["enforced_cidrs"], shown["staged_cidrs"]) == (["10.0.0.0/8"], ["10.1.0.0/16"])
    await node.ask("update", "sys/network-rules/rule/app/promote", remote_address=OFFICE)
    assert not await node.passes("secret/data/a", "10.2.0.1:1")
    assert await node.passes("secret/data/a", OFFICE)
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "sys/network-rules/rule/app/promote", remote_address=OFFICE)


async def test_self_lockout_requires_force() -> None:
    node = await NetworkRuleNode().bootstrap()
    for path in ("", "sys/", "sys/network-rules", "sys/network-rules/rule*"):
        with pytest.raises(FailedPrecondition):
            await node.rule("own", path=path, cidrs=["192.0.2.0/24"], mode="enforced")
    await node.rule("own", path="", cidrs=["192.0.2.0/24"], mode="staged")
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "sys/network-rules/rule/own/promote", remote_address=OFFICE)
    await node.rule("wide", path="sys", cidrs=["10.0.0.0/8"], mode="enforced")
    await node.ask("update", "sys/network-rules/rule/own/promote", remote_address=OFFICE)
    with pytest.raises(FailedPrecondition):  # without it the broader rule applies and denies everyone
        await node.ask("delete", "sys/network-rules/rule/wide", remote_address=OFFICE)
    assert await node.passes("sys/network-rules", OFFICE)
    await node.ask("delete", "sys/network-rules/rule/wide", {"force": True}, remote_address=OFFICE)
    assert not await node.passes("sys/network-rules", OFFICE)


async def ceremony(node: NetworkRuleNode) -> str:
    """Return a root token as generate-root creates it."""
    txn = Transaction(node.consensus, node.barrier)
    token = await node.core.create_root_token(txn)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    return token


async def locked_out(node: NetworkRuleNode) -> None:
    await node.rule("own", path="", cidrs=["192.0.2.0/24"], mode="enforced", force=True)
    assert not await node.passes("sys/network-rules", OFFICE)


async def test_fresh_root_token_opens_temporary_break_glass_access() -> None:
    node = await NetworkRuleNode().bootstrap()
    await locked_out(node)
    opening = {"duration": "10m", "reason": "the rules cut everybody off"}
    token = await ceremony(node)
    node.time += 60
    shown = await node.ask("update", "sys/network-rules/break-glass", opening, token=token, remote_address=HOME)
    assert shown["reason"] == opening["reason"]
    assert await node.passes("secret/data/a", HOME)
    assert node.events == ["break_glass_open"]
    assert node.guard.open_until == node.time + 600
    assert (await node.ask("read", "sys/network-rules", remote_address=HOME))["break_glass"]["reason"]
    (told,) = (await node.ask("read", "sys/network-rules/report", remote_address=HOME))["rules"][1:]
    assert told["mode"] == "staged"
    assert ("own", "root", "open") in node.refused
    node.time += 601
    assert not await node.passes("secret/data/a", HOME)
    assert node.events == ["break_glass_open", "break_glass_ended"]
    assert node.guard.open_until == 0


async def test_leader_with_slow_clock_accepts_break_glass_token() -> None:
    node = await NetworkRuleNode().bootstrap()
    await locked_out(node)
    token = await ceremony(node)
    node.time -= 60
    await node.ask("update", "sys/network-rules/break-glass", {"reason": "x"}, token=token, remote_address=HOME)
    assert await node.passes("secret/data/a", HOME)


async def test_break_glass_access_allows_rule_repair_and_can_be_closed() -> None:
    node = await NetworkRuleNode().bootstrap()
    await locked_out(node)
    token = await ceremony(node)
    await node.ask("update", "sys/network-rules/break-glass", {"reason": "x"}, token=token, remote_address=HOME)
    await node.rule("own", path="", cidrs=["10.0.0.0/8"], mode="enforced")
    await node.ask("delete", "sys/network-rules/break-glass", remote_address=OFFICE)
    assert await node.passes("secret/data/a", OFFICE)
    assert not await node.passes("secret/data/a", HOME)


async def test_break_glass_rejects_other_tokens() -> None:
    node = await NetworkRuleNode().bootstrap()
    await locked_out(node)
    opening = {"reason": "x"}
    token = await ceremony(node)
    node.time += 15 * 60 + 1
    made = await node.auth("auth/token/create", {"policies": "root", "no_parent": True}, remote_address="192.0.2.1:1")
    for other in (token, node.token, made["client_token"]):
        with pytest.raises(PermissionDenied):
            await node.ask("update", "sys/network-rules/break-glass", opening, token=other, remote_address=HOME)
    fresh = await ceremony(node)
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/network-rules/break-glass", {}, token=fresh, remote_address=HOME)
    too_long = opening | {"duration": "25h"}
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/network-rules/break-glass", too_long, token=fresh, remote_address=HOME)


async def test_namespace_and_ancestor_rules_apply() -> None:
    node = await NetworkRuleNode().bootstrap()
    team = Scope("abcde", "0" * 32, "team/")
    txn = Transaction(node.consensus, node.barrier)
    txn.put(TABLE_PATH, Namespaces({"team/": Namespace(id=team.id, uuid=team.uuid)}).encode())
    txn.put(team.shared(MOUNTS_NAME), MountTable({}).encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    await node.ask(
        "update",
        "team/sys/network-rules/rule/own",
        {"cidrs": "10.0.0.0/8", "mode": "enforced"},
        remote_address=OFFICE,
    )
    assert not await node.passes("team/secret/data/a", HOME)
    assert await node.passes("secret/data/a", HOME)
    await node.rule("team", path="team", cidrs=["10.1.0.0/16"], mode="enforced")
    assert await node.passes("secret/data/a", OFFICE, namespace="team")
    assert not await node.passes("secret/data/a", "10.2.0.1:1", namespace="team")
    opening = {"reason": "x"}
    with pytest.raises(Unimplemented):
        await node.ask(
            "update",
            "team/sys/network-rules/break-glass",
            opening,
            token=await ceremony(node),
            remote_address=OFFICE,
        )


@pytest.mark.parametrize(
    ("members", "field"),
    [
        ({}, "cidrs"),
        ({"cidrs": "10.0.0.0/33"}, "cidrs"),
        ({"cidrs": "office"}, "cidrs"),
        ({"cidrs": "10.0.0.0/8", "path": "a*b"}, "path"),
        ({"cidrs": "10.0.0.0/8", "mode": "loud"}, "mode"),
        ({"cidrs": ",".join(f"10.0.{n // 256}.{n % 256}" for n in range(600))}, "cidrs"),
    ],
)
async def test_invalid_rule_is_rejected_and_changes_nothing(members: dict[str, Any], field: str) -> None:
    node = await NetworkRuleNode().bootstrap()
    with pytest.raises(InvalidArgument) as refused:
        await node.rule("r", **members)
    assert refused.value.field == field
    assert (await node.ask("read", "sys/network-rules"))["rules"] == {}


def test_report_is_bounded_and_resets_with_new_cidr_list() -> None:
    report, now = Report(), datetime(2026, 11, 24, tzinfo=UTC)
    for number in range(ENTRIES_MAX + 100):
        report.note("root", f"rule-{number}", "list", address_of(HOME), now, staged=True)
    assert len(report) == ENTRIES_MAX
    for number in range(1000):
        report.note("root", "rule-0", "list", address_of(f"10.{number // 250}.{number % 250}.1:1"), now, staged=True)
    told = next(entry for entry in report.report("root") if entry["rule"] == "rule-0")
    assert len(told["networks"]) == NETWORKS_MAX
    assert told["count"] == 1001 == sum(told["networks"].values()) + told["other_networks"]
    assert report.note("root", "rule-0", "another list", None, now, staged=True)
    assert report.report("other") == []
