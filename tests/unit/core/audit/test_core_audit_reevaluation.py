"""The audit guarantees hold for a request that is evaluated more than once."""

import pytest
from support.node.approvers import People, control_group, people, rule
from support.node.core_node import RecordingAuditDevice

from holdfast.cluster.raft.consensus import Conflicted
from holdfast.core.audit import AuditBroker
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import PathSpec
from holdfast.core.plugin.internal.contract import node_operation
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import AuditFailed, HoldfastError, NotFound

PATH = "secret/data/new"


class Source:
    """An audit source whose devices a test replaces."""

    def __init__(self) -> None:
        self.broker = AuditBroker([RecordingAuditDevice()])

    async def current(self, txn):
        return self.broker

    def replace(self, users: People, *devices) -> None:
        self.broker = AuditBroker(devices, predecessor=self.broker)
        users.node.core.clear_caches()


def fail_once_during_policy_change(source: Source, users: People, path: str, policy: str) -> None:
    """Lose the first entry for `path`, while a write that is audited elsewhere changes the requester's policy."""

    class Device:
        name = "failing"

        async def record(self, entry: bytes) -> None:
            if f'"{path}"'.encode() in entry:
                source.replace(users, RecordingAuditDevice())
                await users.policy("ada", f"{policy}\n# changed")
                raise OSError("disk full")

    source.replace(users, Device())


@pytest.mark.parametrize("on_leader", [True, False])
async def test_node_operation_does_not_run_after_its_entry_failed(on_leader):
    runs = []

    async def run(context):
        runs.append(context)
        return Response()

    spec = PathSpec("", {Operation.UPDATE: node_operation(run, "Run.", on_leader=on_leader)}, "An operation.")
    source = Source()
    users = await people(SystemMount("sys/run/", Paths("run", "An operation.", [spec]), Scope.shared), audit=source)
    policy = rule("", "sys/run", '"update", "sudo"')
    await users.policy("ada", policy)
    fail_once_during_policy_change(source, users, "sys/run", policy)
    with pytest.raises(AuditFailed):
        await users.ask("ada", "update", "sys/run")
    assert not runs
    await users.ask("ada", "update", "sys/run")
    assert len(runs) == 1


async def test_watch_does_not_start_after_its_entry_failed():
    source = Source()
    users = await people(audit=source)
    await users.policy("ada", rule(""))
    fail_once_during_policy_change(source, users, PATH, rule(""))
    with pytest.raises(AuditFailed):
        await users.node.core.access(users.node.request("read", PATH, token=users.tokens["ada"]))


async def test_approved_write_does_not_commit_after_its_entry_failed(monkeypatch):
    source = Source()
    users = await people(audit=source)
    node, policy = users.node, rule(control_group())
    await users.policy("ada", policy)
    pending = await users.waiting("ada", "update", PATH, {"data": {}})

    async def approve_late(**options):
        monkeypatch.undo()
        await users.approve("bob", pending["accessor"])
        fail_once_during_policy_change(source, users, PATH, policy)
        return await node.consensus.read_barrier(**options)

    monkeypatch.setattr(node.consensus, "read_barrier", approve_late)
    with pytest.raises(AuditFailed):
        await node.ask("update", "sys/wrapping/unwrap", token=pending["token"])
    with pytest.raises(NotFound):
        await node.ask("read", PATH)


async def test_new_device_gets_both_entries_of_an_approved_write_that_is_then_rejected(monkeypatch):
    source, added = Source(), RecordingAuditDevice("added")
    users = await people(audit=source)
    node = users.node
    await users.policy("ada", rule(control_group()))
    pending = await users.waiting("ada", "update", PATH, {"data": {}})
    await users.approve("bob", pending["accessor"])

    async def conflict(batch, **options):
        monkeypatch.undo()
        await node.ask("update", "auth/token/revoke-accessor", {"accessor": pending["accessor"]})
        source.replace(users, added)
        return Conflicted(b"")

    monkeypatch.setattr(node.consensus, "propose", conflict)
    with pytest.raises(HoldfastError, match="token"):
        await node.ask("update", "sys/wrapping/unwrap", token=pending["token"])
    await source.broker.close()
    assert [entry.type for entry in added.entries if entry.path == PATH] == ["request", "response"]
