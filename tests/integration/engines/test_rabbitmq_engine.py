"""The RabbitMQ engine with a real server."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.node.engines import mounted_node
from support.node.leases import count_lease_records
from support.processes.interrupted import check_no_orphaned_credentials
from support.processes.running import Running
from support.servers.rabbitmq import ADMIN, PASSWORD, RabbitMq, rabbitmq

from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.proto.errors import FailedPrecondition

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ROLE = {
    "tags": "management", "vhosts": {"web/shop": {"write": "^orders", "read": ".*"}, "/": {"read": ".*"}},
    "vhost_topics": {"web/shop": {"amq.topic": {"write": "^orders", "read": ".*"}}},
}  # fmt: skip


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMq]:
    with rabbitmq(tmp_path_factory.mktemp("rabbitmq")) as server:
        yield server


def written(broker: RabbitMq, **role: Any) -> dict[str, dict[str, Any]]:
    connection = {"connection_uri": broker.url, "username": ADMIN, "password": PASSWORD}
    return {"config/connection": connection, "config/lease": {"ttl": "1h", "max_ttl": "2h"}, "roles/web": ROLE | role}


async def test_user_has_role_permissions_until_lease_expiry(broker: RabbitMq) -> None:
    rig = await mounted_node(RabbitmqEngine(), written(broker))
    given = await rig.respond("read", "rabbitmq/creds/web")
    name, password = given.data["username"], given.data["password"]
    assert broker.ask("whoami", name, password)["name"] == name
    found = {
        one["vhost"]: (one["configure"], one["write"], one["read"]) for one in broker.ask(f"users/{name}/permissions")
    }
    assert found == {"web/shop": ("", "^orders", ".*"), "/": ("", "", ".*")}
    [topic] = broker.ask(f"users/{name}/topic-permissions")
    assert (topic["vhost"], topic["exchange"], topic["write"]) == ("web/shop", "amq.topic", "^orders")
    assert given.lease_duration_s == 3600
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert not broker.users()
    assert await count_lease_records(rig) == 0


async def test_rejected_request_leaves_no_user_and_echoes_nothing(broker: RabbitMq) -> None:
    rig = await mounted_node(RabbitmqEngine(), written(broker, vhosts={"nonsuch-s3cr3t": {"read": ".*"}}))
    with pytest.raises(FailedPrecondition, match="HTTP status 400") as refused:
        await rig.ask("read", "rabbitmq/creds/web")
    assert "s3cr3t" not in repr(refused.value)
    await rig.jobs.expire_leases()
    assert not broker.users()
    connection = written(broker)["config/connection"] | {"password": "wrong-s3cr3t"}
    with pytest.raises(FailedPrecondition, match="denied this mount") as refused:
        await rig.ask("update", "rabbitmq/config/connection", connection)
    assert "s3cr3t" not in repr(refused.value)


async def test_fixed_name_is_shared_by_leases_but_not_taken_from_another_owner(broker: RabbitMq) -> None:
    records = written(broker) | {f"roles/{ADMIN}": ROLE}
    records["config/connection"]["username_template"] = "{{.RoleName}}"
    node = await mounted_node(RabbitmqEngine(), records)
    with pytest.raises(FailedPrecondition, match="already has a user"):
        await node.ask("read", f"rabbitmq/creds/{ADMIN}")
    for _ in range(2):
        assert broker.ask("whoami", "web", (await node.ask("read", "rabbitmq/creds/web"))["password"])
    await node.ask("delete", "sys/mounts/rabbitmq")
    assert not broker.users()


async def test_interrupted_creation_leaves_no_user(broker: RabbitMq, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = ("read", "creds/web", {})
    assert await check_no_orphaned_credentials(monkeypatch, RabbitmqEngine, written(broker), ask, broker.users) >= 4


def test_cluster_issues_and_revokes_a_user(running: Running, broker: RabbitMq) -> None:
    with running.client() as client:
        client.logical.write("sys/mounts/rabbitmq", {"type": "rabbitmq"})
        for path, data in written(broker).items():
            client.logical.write(f"rabbitmq/{path}", data)
        issued = client.logical.read("rabbitmq/creds/web")
        name = issued.data["username"]
        assert broker.ask("whoami", name, issued.data["password"])["name"] == name
        client.logical.write("sys/leases/revoke", {"lease_id": issued.lease_id, "sync": True})
    assert not broker.users()
