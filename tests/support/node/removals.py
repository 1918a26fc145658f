"""A CoreNode on which people log in, hold leases, and are removed."""

from typing import Any, Self

from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node

from holdfast.auth.approle import ApproleMethod
from holdfast.core.removal.deletions import DeletionJob
from holdfast.core.removal.job import RemovalJob
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import PermissionDenied, Unauthenticated

REMOVAL = "sys/person-removal"

ADMIN = 'path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }'


async def remove_holder(node: CoreNode, operation: str, path: str, data: Any = None) -> list[dict[str, Any]]:
    """Let a person obtain a lease, remove them, and return what could not be recalled."""
    await node.ask("update", "sys/policies/acl/admin", {"policy": ADMIN})
    await node.ask("update", "auth/token/roles/as", {"allowed_entity_aliases": "ann", "allowed_policies": "admin"})
    token = await node.token_by("auth/token/create/as", {"entity_alias": "ann", "policies": ["admin"]})
    await node.ask(operation, path, data, token=token)
    status = await Company(node).remove("ann")
    assert (status["state"], status["revoked"]["leases"]) == ("complete", 1)
    return status["not_recalled"]


class Company:
    """Each method takes the options of a request, such as `token` and `namespace`."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node
        self.restart_job()

    @classmethod
    async def create(cls) -> Self:
        company = cls(await lease_node(ttl="1h"))
        await company.set_up_logins()
        return company

    def restart_job(self) -> None:
        """Lose what the job has in memory, as a change of the leader does."""
        node = self.node
        self.job = RemovalJob(
            node.consensus,
            barrier=node.open_barrier,
            engines={"kv": KvEngine()},
            methods={"approle": ApproleMethod()},
            runtime=node.runtime,
            cluster_id=lambda: "own",
        )
        self.deletions = DeletionJob(node.consensus, barrier=node.open_barrier, runtime=node.runtime)

    async def set_up_logins(self, **more: Any) -> None:
        await self.node.ask("update", "sys/policies/acl/admin", {"policy": ADMIN}, **more)
        await self.node.ask("update", "sys/auth/userpass", {"type": "userpass"}, **more)

    async def add_user(self, name: str, mount: str = "userpass", settings: Any = None, **more: Any) -> None:
        user = {"password": "a-long-password", "token_policies": "admin", **(settings or {})}
        await self.node.ask("update", f"auth/{mount}/users/{name}", user, **more)

    async def log_in(self, name: str, mount: str = "userpass", **more: Any) -> dict[str, Any]:
        return await self.node.auth(f"auth/{mount}/login/{name}", {"password": "a-long-password"}, token="", **more)

    async def hire(self, name: str, mount: str = "userpass", settings: Any = None, **more: Any) -> dict[str, Any]:
        """Add a user, and return the `auth` of their first login."""
        await self.add_user(name, mount, settings, **more)
        return await self.log_in(name, mount, **more)

    async def lease(self, token: str, role: str = "r") -> str:
        return (await issue_lease(self.node, token, role)).lease_id

    async def has_lease(self, lease_id: str) -> bool:
        listed = await self.node.ask("list", "sys/leases/lookup/" + lease_id.rpartition("/")[0])
        return lease_id.rpartition("/")[2] in listed["keys"]

    async def accepts(self, token: str, **more: Any) -> bool:
        try:
            await self.node.ask("read", "auth/token/lookup-self", token=token, **more)
        except PermissionDenied, Unauthenticated:
            return False
        return True

    async def send(self, route: str, person: str, data: Any = None, **more: Any) -> Any:
        return await self.node.ask("update", f"{REMOVAL}/{route}", {"person": person, **(data or {})}, **more)

    async def set_disabled(self, entity_id: str, *, disabled: bool, **more: Any) -> None:
        await self.node.ask("update", f"identity/entity/id/{entity_id}", {"disabled": disabled}, **more)

    async def run_jobs(self) -> None:
        await self.deletions.turn()
        await self.job.turn()
        await self.node.jobs.expire_leases()
        await self.job.turn()

    async def status(self, entity_id: str, **more: Any) -> Any:
        return await self.node.ask("read", f"{REMOVAL}/status/{entity_id}", **more)

    async def remove(self, person: str, data: Any = None, **more: Any) -> Any:
        """Start a removal, run the leader's jobs, and return its status."""
        started = await self.send("start", person, data, **more)
        await self.run_jobs()
        return await self.status(started["person"]["id"], **more)
