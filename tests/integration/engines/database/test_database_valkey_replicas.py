"""After restarts and failovers of replicated Valkey servers, a revocation succeeds only if its user is gone."""

import contextlib
import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.inputs.database_certificates import Certificates
from support.node.engines import database_node
from support.processes.running import eventually
from support.servers.nosql import ADMIN, PASSWORD, Valkey, valkey_server

from holdfast.engines.database.redis_nodes import Node
from holdfast.proto.errors import FailedPrecondition

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

EVENTS = ("restart issuer", "restart primary", "fail over", "rejoin", "add replica")


class Servers:
    """Three servers, of which the first begins as the primary."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self._stacks = [stack.enter_context(contextlib.ExitStack()) for _ in range(3)]
        self.all: list[Valkey] = [each.enter_context(valkey_server()) for each in self._stacks]
        self.primary = 0
        self.primary_certificate: Path | None = None
        self._replicas = {1, 2}
        self._replicate()

    def apply(self, event: str) -> None:
        if event.startswith("restart"):
            number = 0 if event == "restart issuer" else self.primary
            ports = self.all[number].port, self.all[number].tls_port
            self._stacks[number].close()
            self.all[number] = self._stacks[number].enter_context(valkey_server(ports=ports))
        elif event == "fail over":
            self.primary = 1
            self._replicas.discard(1)
        elif event == "rejoin":
            self._replicas = set(range(len(self.all))) - {self.primary}
        elif event == "add replica":
            self._replicas.add(len(self.all))
            self.all.append(self._stack.enter_context(valkey_server()))
        self._replicate()

    def _replicate(self) -> None:
        primary = self.all[self.primary]
        if self.primary_certificate:
            use_tls(primary, self.primary_certificate)
        primary.admin.replicaof("NO", "ONE")
        primary.admin.config_set("repl-diskless-sync-delay", 0)
        replicas = [self.all[number].admin for number in self._replicas]
        for replica in replicas:
            replica.config_set("masteruser", ADMIN, "masterauth", PASSWORD)
            replica.replicaof("127.0.0.1", primary.tls_port if self.primary_certificate else primary.port)
        eventually(lambda: primary.admin.info()["connected_slaves"] == len(replicas), "the replicas connect")
        eventually(lambda: all(one.info()["master_link_status"] == "up" for one in replicas), "they are in sync")


def use_tls(server: Valkey, certificate: Path) -> None:
    server.admin.config_set("tls-cert-file", f"{certificate}.crt", "tls-key-file", f"{certificate}.key")
    server.admin.config_set("tls-ca-cert-file", str(certificate.with_name("ca.crt")), "tls-replication", "yes")


@pytest.fixture
def servers() -> Iterator[Servers]:
    with contextlib.ExitStack() as stack:
        yield Servers(stack)


async def revoke_after(servers: Servers, events: Sequence[str]) -> str:
    """Return the error of a revocation that follows some events, or "" after checking that the user is gone."""
    node = await database_node(db=servers.all[0].config)
    await node.ask("update", "database/roles/app", {"db_name": "db", "creation_statements": Valkey.creation})
    user = await node.respond("read", "database/creds/app")
    for event in events:
        if event == "delete user":
            servers.all[0].admin.acl_deluser(user.data["username"])
        else:
            servers.apply(event)
    node.time += 600
    await node.ask("update", "database/config/db", {"port": servers.all[servers.primary].port, "password": PASSWORD})
    try:
        await node.ask("update", "sys/leases/revoke", {"lease_id": user.lease_id, "sync": True})
    except FailedPrecondition as error:
        return error.message
    assert not any(server.logs_in(user.data["username"], user.data["password"]) for server in servers.all)
    return ""


@pytest.mark.parametrize("events", ["restart issuer", "delete user", "fail over, restart issuer, rejoin"])
async def test_user_that_exists_on_no_node_is_revoked(servers: Servers, events: str) -> None:
    assert await revoke_after(servers, events.split(", ")) == ""


@pytest.mark.parametrize(
    ("events", "explanation"),
    [
        ("fail over, rejoin", "exists on 127.0.0.1:"),
        ("fail over, restart primary", "may be on a former primary"),
        ("fail over, add replica, restart primary", "may be on a former primary"),
    ],
)
async def test_user_on_a_former_primary_is_reported(servers: Servers, events: str, explanation: str) -> None:
    assert explanation in await revoke_after(servers, events.split(", "))


async def test_replica_that_cannot_be_asked_is_reported(servers: Servers) -> None:
    servers.all[2].admin.execute_command("ACL", "SETUSER", ADMIN, "-acl|getuser")
    assert "cannot be asked" in await revoke_after(servers, ["restart issuer"])


async def test_lease_without_a_recorded_issuer_is_reported(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Node, "as_issuer", lambda _: "")
    assert "may be on a former primary" in await revoke_after(servers, ["fail over", "restart primary"])


async def test_failover_behind_one_address_is_reported(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    as_issuer = Node.as_issuer
    moved_address = ("127.0.0.1", servers.all[1].port)

    def behind_one_address(node: Node) -> str:
        neighbors = [("own-address.test", 1) if other == moved_address else other for other in node.neighbors]
        return as_issuer(replace(node, address=moved_address, neighbors=neighbors))

    monkeypatch.setattr(Node, "as_issuer", behind_one_address)
    assert "may be on a former primary" in await revoke_after(servers, ["fail over", "add replica", "restart primary"])


@pytest.mark.parametrize(("certificate", "is_revoked"), [("server", True), ("client", False)])
async def test_replica_may_have_a_certificate_for_the_host_of_the_connection(
    servers: Servers, certificate: str, is_revoked: bool, tmp_path: Path
) -> None:
    ca_cert = Certificates(tmp_path, None).read("ca.crt")
    for replica in servers.all[1:]:
        use_tls(replica, tmp_path / certificate)
        replica.admin.config_set("replica-announce-ip", "localhost")
    servers.primary_certificate = tmp_path / "server"
    servers.apply("restart issuer")
    node = await database_node(db=servers.all[0].config | servers.all[0].tls() | {"ca_cert": ca_cert})
    await node.ask("update", "database/roles/app", {"db_name": "db", "creation_statements": Valkey.creation})
    user = await node.respond("read", "database/creds/app")
    servers.apply("restart issuer")
    node.time += 600
    with contextlib.nullcontext() if is_revoked else pytest.raises(FailedPrecondition, match="cannot be asked"):
        await node.ask("update", "sys/leases/revoke", {"lease_id": user.lease_id, "sync": True})


@pytest.mark.exhaustive
@pytest.mark.parametrize("events", list(itertools.permutations(EVENTS, 3)), ids=", ".join)
async def test_no_order_of_events_reports_a_live_user_as_revoked(servers: Servers, events: Sequence[str]) -> None:
    error = await revoke_after(servers, events)
    assert not error or "fail over" in events
