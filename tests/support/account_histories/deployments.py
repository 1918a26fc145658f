"""Where a history runs: on a primary and a secondary in virtual time, or on a real node that Terraform manages."""

import json
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, override

import psycopg
from support.inputs.client_certificates import Authority
from support.processes.running import Running
from support.servers.postgres import Postgres
from support.terraform.workspace import Workspace
from support.virtual.credentials_sim.environment import Link, real_drivers
from support.virtual.credentials_sim.releases import current
from support.virtual.owner_logins import Method, replace_providers
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import PERFORMANCE, Receiver, Site, run_sites

from holdfast.auth.userpass import UserpassMethod
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.kv import KvEngine

MANAGED = "carol"
PASSWORD = {"password": "correct horse battery"}

_USER_PATH = f"auth/userpass/users/{MANAGED}"
_USER = {**PASSWORD, "token_policies": ["login"]}
_USER_RESOURCE = "vault_generic_endpoint.user"
_ENTITY = {"name": MANAGED, "policies": ["payroll"]}

_DATABASE_ROLE = {
    "db_name": "main",
    # No VALID UNTIL, because the server's clock is not virtual.
    "creation_statements": ["""CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""],
}


class Terraform(ABC):
    """Manages a user, an entity and the alias that links them. site: the cluster that gets the requests."""

    @abstractmethod
    async def apply(self, site: int, accessor: str, *, replaces_user: bool) -> tuple[str, str]:
        """Return the IDs of the entity and the alias."""

    @abstractmethod
    async def destroy(self, site: int) -> None: ...


class Deployment(ABC):
    """Clusters that issue PostgreSQL users at `database/creds/app`."""

    sites = 1
    authority = ""
    """The CA of the client certificate that every request presents."""
    terraform: Terraform

    def __init__(self, database: Postgres) -> None:
        self._database = database

    @abstractmethod
    async def request(
        self, site: int, operation: str, path: str, data: Mapping[str, Any] | None = None, *, token: str | None = None
    ) -> Any:
        """Return a response with `data` and `auth`. token: by default, an operator's."""

    async def mount_database(self) -> None:
        await self.request(0, "update", "sys/mounts/database", {"type": "database"})
        await self.request(0, "update", "database/config/main", self._database.config)
        await self.request(0, "update", "database/roles/app", _DATABASE_ROLE)

    def reaches_database(self, name: str, password: str) -> bool:
        try:
            self._database.connect(name, password).close()
        except psycopg.OperationalError as error:
            if any(text in str(error) for text in ("password authentication failed", "not permitted", "not exist")):
                return False
            raise
        return True


class _ReplayedTerraform(Terraform):
    """Sends the writes of Terraform's provider, which cannot reach a cluster in virtual time."""

    def __init__(self, deployment: Deployment) -> None:
        self._request = deployment.request
        self._entity_id = self._alias_id = ""

    @override
    async def apply(self, site: int, accessor: str, *, replaces_user: bool) -> tuple[str, str]:
        if replaces_user:
            await self._request(site, "delete", _USER_PATH)
        await self._request(site, "update", _USER_PATH, _USER)
        if self._entity_id:
            await self._request(site, "update", f"identity/entity/id/{self._entity_id}", _ENTITY | {"disabled": False})
        else:
            self._entity_id = (await self._request(site, "update", "identity/entity", _ENTITY)).data["id"]
            alias = {"name": MANAGED, "mount_accessor": accessor, "canonical_id": self._entity_id}
            self._alias_id = (await self._request(site, "update", "identity/entity-alias", alias)).data["id"]
        return self._entity_id, self._alias_id

    @override
    async def destroy(self, site: int) -> None:
        for path in (f"identity/entity-alias/id/{self._alias_id}", f"identity/entity/id/{self._entity_id}", _USER_PATH):
            await self._request(site, "delete", path)
        self._entity_id = self._alias_id = ""


class _Replicated(Deployment):
    """A primary and a performance secondary."""

    sites = 2

    def __init__(self, database: Postgres, primary: Site, secondary: Site) -> None:
        super().__init__(database)
        self.terraform = _ReplayedTerraform(self)
        self._sites = primary, secondary
        authority = Authority(now=primary.cluster.running_node().base.runtime.now())
        self.authority = authority.held.pem
        self._chain = authority.issue().chain

    async def start(self) -> None:
        primary, secondary = self._sites
        await self.mount_database()
        await primary.write("secret/data/marker", data={"value": ""})
        everything = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }'
        await primary.write("sys/policies/acl/operator", policy=everything)
        await primary.write("sys/auth/operators", type="userpass")
        await primary.write("auth/operators/users/root", **PASSWORD, token_policies="operator")
        await secondary.follow(primary, PERFORMANCE)
        login = await self.request(1, "update", "auth/operators/login/root", PASSWORD, token="")
        secondary.token = login.auth["client_token"]

    @override
    async def request(
        self, site: int, operation: str, path: str, data: Mapping[str, Any] | None = None, *, token: str | None = None
    ) -> Any:
        target = self._sites[site]
        token = target.token if token is None else token
        return await target.cluster.request(operation, path, dict(data or {}), token=token, certificates=self._chain)


def run_replicated(database: Postgres, method: Method, test: Callable[[Deployment], Awaitable[None]]) -> None:
    """Call `test` with a primary and a secondary in virtual time, whose identity providers accept `ada`."""

    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        for node in nodes:
            node.engines = (KvEngine, DatabaseEngine, *dict.fromkeys((UserpassMethod, method.engine)))
            node.probes_readiness = False
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    async def start(primary: Site, secondary: Site) -> None:
        deployment = _Replicated(database, primary, secondary)
        await deployment.start()
        await test(deployment)

    with replace_providers(), real_drivers(Link(), current):
        run_sites(start, create=create)


class _RealTerraform(Workspace, Terraform):
    """Unmodified Terraform with HashiCorp's provider. After each apply, its plan must be empty."""

    @override
    async def apply(self, site: int, accessor: str, *, replaces_user: bool) -> tuple[str, str]:
        self.add(_USER_RESOURCE, {"path": _USER_PATH, "data_json": json.dumps(_USER), "ignore_absent_fields": True})
        self.add("vault_identity_entity.person", _ENTITY)
        link = {"name": MANAGED, "mount_accessor": accessor, "canonical_id": "${vault_identity_entity.person.id}"}
        self.add("vault_identity_entity_alias.link", link)
        is_replaced = replaces_user and _USER_RESOURCE in self.state()
        self._succeed("apply", "-auto-approve", *([f"-replace={_USER_RESOURCE}"] if is_replaced else []))
        assert [event for event in self._succeed("plan") if event["type"] == "planned_change"] == []
        alias = self.state()["vault_identity_entity_alias.link"]
        return alias["canonical_id"], alias["id"]

    @override
    async def destroy(self, site: int) -> None:
        self._succeed("destroy", "-auto-approve")

    def _succeed(self, *words: str) -> list[dict[str, Any]]:
        events = self._events(*words)
        assert events
        assert [event for event in events if event["@level"] == "error"] == []
        return events


class Served(Deployment):
    """A real node. folder: for Terraform's files."""

    def __init__(self, database: Postgres, running: Running, folder: Path) -> None:
        super().__init__(database)
        self._running = running
        environment = {
            "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
            "VAULT_CACERT": str(running.cluster.ca_file.resolve()),
            "VAULT_TOKEN": running.token,
        }
        self.terraform = _RealTerraform(folder, environment)

    @override
    async def request(
        self, site: int, operation: str, path: str, data: Mapping[str, Any] | None = None, *, token: str | None = None
    ) -> Any:
        with self._running.client(token=self._running.token if token is None else token) as client:
            if operation == "update":
                return client.logical.write(path, dict(data or {}))
            return client.logical.read(path) if operation == "read" else client.logical.delete(path)
