"""Requesters and approvers, for tests of MFA and control groups."""

from typing import Any

from support.node.core_node import CoreNode

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin.helpers.crypto.totp import Key, from_url, secret_of
from holdfast.core.request import Response

SECRET = {"password": "hunter-2-hunter"}


def rule(condition: str, path: str = "secret/data/*", capabilities: str = '"read", "create", "update", "list"') -> str:
    return f'path "{path}" {{ capabilities = [{capabilities}]\n{condition} }}'


class People:
    """A cluster with the requester Ada and several approvers."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node
        self.tokens: dict[str, str] = {}
        self.entities: dict[str, str] = {}

    async def join(self, name: str, *groups: str, **params: Any) -> None:
        node = self.node
        await node.ask("update", f"auth/userpass/users/{name}", {"password": name, "token_policies": name, **params})
        login = await node.auth(f"auth/userpass/login/{name}", {"password": name}, token="")
        self.tokens[name], self.entities[name] = login["client_token"], login["entity_id"]
        for group in groups:
            found = (await node.ask("update", "identity/lookup/group", {"name": group})) or {}
            members = [*(found.get("member_entity_ids") or []), self.entities[name]]
            await node.ask("update", "identity/group", {"name": group, "member_entity_ids": members})

    async def ask(
        self, name: str, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any
    ) -> Response:
        return await self.node.core.handle(self.node.request(operation, path, data, token=self.tokens[name], **more))

    async def waiting(self, *request: Any, **more: Any) -> dict[str, Any]:
        """Send a request that needs approval, and return its `wrap_info`."""
        answer = await self.ask(*request, **more)
        assert answer.wrap_info is not None
        return answer.wrap_info

    async def policy(self, name: str, text: str) -> None:
        await self.node.ask("update", f"sys/policies/acl/{name}", {"policy": text})

    async def approve(self, name: str, accessor: str) -> bool:
        answer = await self.ask(name, "update", "sys/control-group/authorize", {"accessor": accessor})
        assert answer.data is not None
        return bool(answer.data["approved"])

    async def phone(self, name: str) -> tuple[str, Key]:
        """Create the MFA method "phone", and return one user's key."""
        node, made = self.node, {"issuer": "A", "method_name": "phone"}
        method = (await node.ask("update", "identity/mfa/method/totp", made))["method_id"]
        asked = {"method_id": method, "entity_id": self.entities[name]}
        data = from_url((await node.ask("update", "identity/mfa/method/totp/admin-generate", asked))["url"])
        return method, Key(
            secret=secret_of(data["key"], "url"),
            issuer="",
            account_name="",
            algorithm="SHA1",
            digits=6,
            period_s=30,
            skew=1,
        )


async def people(*system: SystemMount, **more: Any) -> People:
    node = await CoreNode(system=system, **more).bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "secret/data/db", {"data": SECRET})
    found = People(node)
    await found.join("ada")
    may = 'path "sys/control-group/*" { capabilities = ["update"] }'
    for name in ("bob", "cid", "dan"):
        await found.join(name, *(["ops"] if name != "dan" else []))
        await found.policy(name, may)
    return found


def control_group(approvals: int = 1, more: str = "") -> str:
    return (
        f'control_group = {{ ttl = "4h" factor "ops" {{ {more} identity {{ group_names = ["ops"]'
        f" approvals = {approvals} }} }} }}"
    )
