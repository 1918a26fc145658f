"""What an operator learns about a failed revocation."""

from structlog.testing import capture_logs
from support.node.leases import issue_lease, lease_node

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import Unreachable


class StoppedServer(LeaseEngine):
    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        raise Unreachable("no connection to admin:hunter2@database")


async def test_stopped_server_is_named_as_the_cause_without_the_engines_message() -> None:
    node = await lease_node(StoppedServer())
    lease = {"lease_id": (await issue_lease(node)).lease_id}
    await node.ask("update", "sys/leases/revoke", lease)
    with capture_logs() as entries:
        await node.jobs.expire_leases()
    problem = (await node.ask("update", "sys/leases/lookup", lease))["problem"]
    assert problem.startswith("UNAVAILABLE: the mount's database or service is down")
    assert "hunter2" not in problem
    assert [entry["problem"] for entry in entries if entry["event"] == "lease_revocation_failed"] == [problem]
