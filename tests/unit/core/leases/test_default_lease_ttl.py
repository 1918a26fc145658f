"""The node's `default_lease_ttl` applies wherever the request, the role and the mount set no TTL."""

from support.node.core_node import CoreNode

from holdfast.auth.approle import ApproleMethod
from holdfast.core.plugin import HandlerContext, NewLease, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.leasing import LeaseContext


class LeasingEngine:
    type = "leasing"

    def paths(self) -> list[PathSpec]:
        return [PathSpec("creds", {Operation.READ: OperationSpec(self.issue, "Issue a lease.", writes=True)})]

    async def issue(self, _ctx: HandlerContext, _view: StorageView) -> Response:
        return Response(data={}, lease=NewLease())

    async def revoke(self, _context: LeaseContext, _view: StorageView) -> None:
        pass


async def test_default_lease_ttl_applies_unless_mount_overrides_it() -> None:
    node = await CoreNode(engines=[LeasingEngine()], methods=[ApproleMethod()], default_ttl_s=600).bootstrap()
    await node.ask("update", "sys/mounts/leasing", {"type": "leasing"})
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/app", {})
    login = await node.ask("read", "auth/approle/role/app/role-id")
    login["secret_id"] = (await node.ask("update", "auth/approle/role/app/secret-id"))["secret_id"]

    async def ttls() -> list[int]:
        return [
            (await node.auth("auth/approle/login", login, token=""))["lease_duration"],
            (await node.core.handle(node.request("read", "leasing/creds"))).lease_duration_s,
            (await node.ask("read", "sys/mounts/leasing/tune"))["default_lease_ttl"],
        ]

    assert await ttls() == [600, 600, 600]
    assert (await node.auth("auth/token/create", {"policies": ["default"]}))["lease_duration"] == 600
    assert (await node.auth("auth/token/create", {"policies": ["default"], "ttl": "1h"}))["lease_duration"] == 3600
    for mount in ("mounts/leasing", "auth/approle"):
        await node.ask("update", f"sys/{mount}/tune", {"default_lease_ttl": "2h"})
    assert await ttls() == [7200, 7200, 7200]
