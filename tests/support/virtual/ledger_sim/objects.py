"""Secrets, identities and policies that both sides of a failover may change, and what a client sees of them."""

import asyncio
import json
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from support.node.engines import ROTATOR_URL
from support.virtual.restored_sites import read
from support.virtual.simulated_sites import Site

from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import FailedPrecondition, NotFound, Unavailable

Change = Callable[[Site], Awaitable[object]]

DENY = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:role/app"}, "Action": "*", "Resource": "*"}
_ROTATION_S = 25


async def find(site: Site, path: str, **data: Any) -> Mapping[str, Any]:
    """Return an object, or nothing if it is missing."""
    with suppress(NotFound):
        return (await site.cluster.request("read", path, data, token=site.token)).data or {}
    return {}


class SharedObject(ABC):
    """An object that exists before the fork."""

    path: str
    """As `unsent list` shows it."""

    @abstractmethod
    async def create(self, site: Site) -> None:
        """Create it at the first primary."""

    @abstractmethod
    def list_changes(self, site: Site) -> Mapping[str, Change]:
        """Return the possible changes by name."""

    @abstractmethod
    async def observe(self, site: Site) -> Mapping[str, object]:
        """Return the facts that changes affect."""


def _write(path: str, /, **data: Any) -> Change:
    return lambda site: site.write(path, **data)


def _delete(path: str) -> Change:
    return lambda site: site.cluster.request("delete", path, token=site.token)


class Secret(SharedObject):
    def __init__(self, name: str) -> None:
        self.name = name
        self.path = f"secret/{name}"

    async def create(self, site: Site) -> None:
        for value in ("1", "2"):
            await site.write(f"secret/data/{self.name}", data={"value": value}, version_id=value * 32)

    def list_changes(self, site: Site) -> Mapping[str, Change]:
        name = self.name
        side = site.cluster.name
        policy = json.dumps({"Version": "2012-10-17", "Statement": [DENY | {"Sid": side}]})
        return {
            "write": _write(f"secret/data/{name}", data={"value": side}),
            "stage": _write(f"secret/data/{name}", data={"value": "untested"}, stages=["AWSPENDING"]),
            "roll back": _write(f"secret/stages/{name}", stage="AWSCURRENT", move_to="1" * 32, remove_from="2" * 32),
            "deny": _write(f"secret/resource-policy/{name}", policy=policy),
            "schedule": _write(f"secret/rotation/{name}", after_days=30 + len(side), immediately=False),
            "tag": _write(f"secret/metadata/{name}", custom_metadata={"side": side}),
            "destroy": _write(f"secret/destroy/{name}", versions=[1]),
            "purge": _delete(f"secret/metadata/{name}"),
        }

    async def observe(self, site: Site) -> Mapping[str, object]:
        metadata = await find(site, f"secret/metadata/{self.name}")
        first = await find(site, f"secret/data/{self.name}", version=1)
        return {
            "exists": bool(metadata),
            "value": (await find(site, f"secret/data/{self.name}")).get("data"),
            "policy": (await find(site, f"secret/resource-policy/{self.name}")).get("policy"),
            "schedule": (await find(site, f"secret/rotation/{self.name}")).get("after_days"),
            "tags": metadata.get("custom_metadata"),
            "has first value": first.get("data") == {"value": "1"},
        }


class PlainSecret(SharedObject):
    path = "plain/app"

    async def create(self, site: Site) -> None:
        await site.write("sys/mounts/plain", type="kv", options={"version": "1"})
        await site.write(self.path, value="common")

    def list_changes(self, site: Site) -> Mapping[str, Change]:
        return {"write": _write(self.path, value=site.cluster.name), "delete": _delete(self.path)}

    async def observe(self, site: Site) -> Mapping[str, object]:
        return {"value": await find(site, self.path)}


class Policy(SharedObject):
    path = "sys/policies/acl/reader"

    async def create(self, site: Site) -> None:
        await site.write(self.path, policy="# common")

    def list_changes(self, site: Site) -> Mapping[str, Change]:
        return {"write": _write(self.path, policy=f"# {site.cluster.name}"), "delete": _delete(self.path)}

    async def observe(self, site: Site) -> Mapping[str, object]:
        return {"text": (await find(site, self.path)).get("policy")}


class Identity(SharedObject):
    """An entity or a group."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    async def create(self, site: Site) -> None:
        created = await site.write(f"identity/{self.kind}", name="common", policies=["reader"])
        self.path = f"identity/{self.kind}/id/{created['id']}"

    def list_changes(self, site: Site) -> Mapping[str, Change]:
        changes = {
            "tag": _write(self.path, metadata={"side": site.cluster.name}),
            "rename": _write(self.path, name=site.cluster.name),
            "restrict": _write(self.path, policies=[]),
            "delete": _delete(self.path),
        }
        return changes | ({"disable": _write(self.path, disabled=True)} if self.kind == "entity" else {})

    async def observe(self, site: Site) -> Mapping[str, object]:
        found = await find(site, self.path)
        by_name = found and await find(site, f"identity/{self.kind}/name/{found['name']}")
        facts = {name: found.get(name) for name in ("name", "metadata", "policies", "disabled")}
        return facts | {"exists": bool(found), "is indexed": by_name == found}


class Accounts:
    """A database as one cluster's KV rotators reach it."""

    def __init__(self, passwords: dict[str, str]) -> None:
        self.passwords = passwords
        self.is_unreachable = False

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        if self.is_unreachable:
            raise Unavailable("the database cannot be reached")
        if self.passwords.get(user[0]) not in user[1]:
            raise FailedPrecondition("wrong password")
        for text in texts:
            if "ALTER ROLE" in text:
                _, name, *_, password, _ = text.replace("'", '"').split('"')
                self.passwords[name] = password


class Password(SharedObject):
    """A secret that a rotator sets in a database. accounts: by the cluster's name."""

    path = "secret/shop"

    def __init__(self, accounts: Mapping[str, Accounts]) -> None:
        self.accounts = accounts

    async def create(self, site: Site) -> None:
        self.accounts["london"].passwords["shop"] = "initial"
        await site.write("secret/rotators/pg", type="postgresql", connection_url=ROTATOR_URL, hosts=["db.example"])
        await site.write("secret/data/shop", data={"username": "shop", "password": "initial", "host": "db.example"})

    def list_changes(self, site: Site) -> Mapping[str, Change]:
        changes: dict[str, Change] = {"rotate": self._rotate}
        return changes | ({"fail to rotate": self._fail} if site.cluster.name == "london" else {})

    async def _rotate(self, site: Site) -> None:
        await site.write("secret/rotation/shop", rotator="pg")
        await asyncio.sleep(_ROTATION_S)

    async def _fail(self, site: Site) -> None:
        self.accounts[site.cluster.name].is_unreachable = True
        await self._rotate(site)

    async def observe(self, site: Site) -> Mapping[str, object]:
        return {"is rotated": bool(await find(site, "secret/rotation/shop"))}

    async def works(self, site: Site) -> bool:
        return (await read(site, "secret/data/shop"))["data"]["password"] == self.accounts["london"].passwords["shop"]
