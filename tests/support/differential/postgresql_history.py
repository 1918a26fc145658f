"""A random history of dynamic PostgreSQL users, on Holdfast and on Vault. The database judges both.

Each product has its own administrator, which is no superuser. Two differences are expected: Vault leaves a revoked
user's sessions open, and it takes a user's absence at a lagging standby for a revocation.
"""

import random
import time
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Any

import hvac
import psycopg
import pytest
from support.node.engines import engine_node, mount_engine, restart_node
from support.servers.pgbouncer import pgbouncer
from support.servers.postgres import CREATION, Postgres

from holdfast.core.outbound.destinations import Destinations
from holdfast.core.outbound.resources import resources
from holdfast.engines.database import DatabaseEngine
from holdfast.proto.errors import HoldfastError

ROUTES = ("primary first", "standby first", "session", "transaction")
"""How the engine reaches the primary: by a URL with two hosts, or through PgBouncer in one of its modes."""

_STEPS = 12


@dataclass
class _Lease:
    id: str
    user: str
    password: str


class History:
    """One seed."""

    def __init__(
        self, seed: int, primary: Postgres, standby: Postgres, vault: hvac.Client, counts: Counter[str]
    ) -> None:
        self._random = random.Random(seed)
        self._route = ROUTES[seed % len(ROUTES)]
        self._mount = f"database{seed}"
        self._primary = primary
        self._standby = standby
        self._vault = vault
        self._counts = counts
        self._node = engine_node(DatabaseEngine())
        self._node.time = int(time.time())
        self._live: list[tuple[_Lease, _Lease]] = []
        self._port = primary.port
        self._earlier_users = primary.users()

    async def run(self) -> None:
        steps = [self._create, self._renew, self._revoke, self._drop_at_server, self._rotate, self._restart]
        with ExitStack() as stack:
            if self._route in ("session", "transaction"):
                self._port = stack.enter_context(pgbouncer(self._primary, self._route))
            else:
                steps.append(self._revoke_during_outage)
            await self._configure()
            for _ in range(_STEPS):
                step = self._random.choice(steps) if self._live else self._create
                print(step.__name__)
                self._counts[step.__name__] += 1
                await step()
                self._check_users()
            await self._node.ask("delete", f"sys/mounts/{self._mount}")
            self._vault.sys.disable_secrets_engine(self._mount)
            self._live.clear()
            self._check_users()

    async def _configure(self) -> None:
        inherit = self._random.choice(("INHERIT", "NOINHERIT"))
        language = self._random.choice(("GRANT {} TO PUBLIC", "REVOKE {} FROM PUBLIC"))
        print(self._route, inherit, language)
        self._primary.sql(language.format("USAGE ON LANGUAGE plpgsql"))
        ports = [self._port, self._standby.port] if self._route.endswith("first") else [self._port]
        role = {"db_name": "db", "creation_statements": CREATION, "default_ttl": "1h"}
        ours = self._add_administrator("holdfast", inherit, ports[::-1] if self._route == "standby first" else ports)
        vaults = self._add_administrator("vault", inherit, ports)  # it would send its writes to the standby
        if self._route == "transaction":
            vaults["connection_url"] += "&prefer_simple_protocol=true&statement_cache_capacity=0"
        await mount_engine(self._node, {"config/db": ours, "roles/web": role}, self._mount)
        self._vault.sys.enable_secrets_engine("database", self._mount)
        self._vault.write_data(f"{self._mount}/config/db", data=vaults)
        self._vault.write_data(f"{self._mount}/roles/web", data=role)

    def _add_administrator(self, product: str, inherit: str, ports: list[int]) -> dict[str, Any]:
        name = f"{product}_{self._mount}"
        self._primary.sql(f"CREATE ROLE {name} LOGIN CREATEROLE {inherit} PASSWORD 'initial'")
        self._primary.sql(f"GRANT SELECT ON things TO {name} WITH GRANT OPTION")
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        url = "postgresql://{{username}}:{{password}}@" + f"{hosts}/postgres?sslmode=disable"
        return self._primary.config | {"connection_url": url, "username": name, "password": "initial"}

    def _check_users(self) -> None:
        assert self._primary.users() - self._earlier_users == {lease.user for pair in self._live for lease in pair}

    def _connect(self, lease: _Lease) -> psycopg.Connection:
        login = {"user": lease.user, "password": lease.password}
        return psycopg.connect(host="127.0.0.1", port=self._port, dbname="postgres", autocommit=True, **login)

    def _take(self) -> tuple[_Lease, _Lease]:
        return self._live.pop(self._random.randrange(len(self._live)))

    async def _send(self, action: str, pair: tuple[_Lease, _Lease], **data: object) -> tuple[bool, bool]:
        """Return whether Holdfast and Vault accept a request for a lease."""
        ours = vaults = True
        try:
            await self._node.ask("update", f"sys/leases/{action}", {"lease_id": pair[0].id, **data})
        except HoldfastError as error:
            print("Holdfast:", error)
            ours = False
        try:
            self._vault.write_data(f"sys/leases/{action}", data={"lease_id": pair[1].id, **data})
        except hvac.exceptions.VaultError as error:
            print("Vault:", error)
            vaults = False
        return ours, vaults

    async def _create(self) -> None:
        ours = await self._node.respond("read", f"{self._mount}/creds/web")
        vaults = self._vault.read(f"{self._mount}/creds/web")
        pair = (
            _Lease(ours.lease_id, ours.data["username"], ours.data["password"]),
            _Lease(vaults["lease_id"], vaults["data"]["username"], vaults["data"]["password"]),
        )
        self._live.append(pair)
        for lease in pair:
            with self._connect(lease) as session:
                session.execute("TABLE things")

    async def _renew(self) -> None:
        pair = self._random.choice(self._live)
        hours = self._random.randint(2, 9)
        assert await self._send("renew", pair, increment=f"{hours}h") == (True, True)
        for lease in pair:
            remaining = "round(extract(epoch FROM rolvaliduntil - now()) / 3600)"
            assert self._primary.sql(f"SELECT {remaining} FROM pg_roles WHERE rolname = '{lease.user}'") == [(hours,)]

    async def _revoke(self) -> None:
        pair = self._take()
        with closing(self._connect(pair[0])) as session:
            session.execute("BEGIN; SELECT 1")
            assert await self._send("revoke", pair, sync=True) == (True, True)
            with pytest.raises(psycopg.OperationalError):
                session.execute("SELECT 1")
        for lease in pair:
            with pytest.raises(psycopg.OperationalError):
                self._connect(lease)

    async def _drop_at_server(self) -> None:
        pair = self._take()
        self._drop("holdfast", pair[0])
        self._drop("vault", pair[1])
        assert await self._send("renew", pair) == (False, False)
        assert await self._send("revoke", pair, sync=True) == (True, True)

    def _drop(self, product: str, lease: _Lease) -> None:
        revoke = f'SET ROLE {product}_{self._mount}; REVOKE ALL ON things FROM "{lease.user}"'
        self._primary.sql(f'{revoke}; DROP ROLE "{lease.user}"')

    async def _rotate(self) -> None:
        await self._node.ask("update", f"{self._mount}/rotate-root/db")
        self._vault.write_data(f"{self._mount}/rotate-root/db")
        for product in ("holdfast", "vault"):
            with pytest.raises(psycopg.OperationalError):
                self._primary.connect(f"{product}_{self._mount}", "initial")

    async def _restart(self) -> None:
        self._node = restart_node(self._node)
        self._vault.write_data("sys/plugins/reload/backend", data={"mounts": [self._mount]})

    async def _revoke_during_outage(self) -> None:
        with self._standby.lagging_behind(self._primary):
            await self._create()
            pair = self._live.pop()
            self._primary.stop()
            try:
                ours, vaults = await self._send("revoke", pair, sync=True)
            finally:
                self._primary.start()
        assert not ours
        resources().destinations = Destinations(time.monotonic)  # closes the circuit breaker
        self._vault.write_data(f"{self._mount}/reset/db")
        assert await self._send("revoke", pair, sync=True) == (True, True)
        if vaults:
            self._counts["users that Vault left behind"] += 1
            self._drop("vault", pair[1])
