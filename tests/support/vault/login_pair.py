"""Sends the same configuration and logins to a node and to a real Vault."""

import itertools
from typing import Any

import hvac
from support.node.core_node import CoreNode
from support.servers.vault_server import VaultServer

from holdfast.proto.errors import FailedPrecondition, Unauthenticated

_numbers = itertools.count()


class LoginPair:
    """A new auth mount on both products. Paths are relative to it."""

    def __init__(self, node: CoreNode, vault: VaultServer) -> None:
        self.node = node
        self.vault = vault.client
        self.mount = f"auth/pair{next(_numbers)}"

    async def enable(self, method: str, **config: Any) -> LoginPair:
        self.vault.write_data(f"sys/{self.mount}", data={"type": method})
        await self.node.ask("update", f"sys/{self.mount}", {"type": method})
        await self.write("config", **config)
        return self

    async def write(self, path: str, **data: Any) -> None:
        self.vault.write_data(f"{self.mount}/{path}", data=data)
        await self.node.ask("update", f"{self.mount}/{path}", data)

    async def add_external_group(self, name: str) -> None:
        """Create a group whose alias and policy have this name."""
        key = self.mount.removeprefix("auth/") + "/"
        group = {"type": "external", "policies": name}
        alias = {
            "name": name,
            "mount_accessor": self.vault.read("sys/auth")["data"][key]["accessor"],
            "canonical_id": self.vault.write_data("identity/group", data=group)["data"]["id"],
        }
        self.vault.write_data("identity/group-alias", data=alias)
        alias["mount_accessor"] = (await self.node.ask("read", "sys/auth"))[key]["accessor"]
        alias["canonical_id"] = (await self.node.ask("update", "identity/group", group))["id"]
        await self.node.ask("update", "identity/group-alias", alias)

    async def login(self, path: str, **data: Any) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the node's and Vault's `auth`, which is empty for a rejected login."""
        try:
            ours = await self.node.auth(f"{self.mount}/{path}", data, token="")
        except Unauthenticated, FailedPrecondition:
            ours = {}
        try:
            theirs = self.vault.write_data(f"{self.mount}/{path}", data=data)["auth"]
        except hvac.exceptions.InvalidRequest, hvac.exceptions.InternalServerError:
            theirs = {}
        return ours, theirs

    async def policies(self, path: str, **data: Any) -> list[list[str] | None]:
        """Return the policies of the node's and Vault's login, or None for a rejected one."""
        return [auth.get("policies") for auth in await self.login(path, **data)]
