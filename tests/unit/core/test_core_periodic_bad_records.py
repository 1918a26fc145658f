"""A mount's periodic task continues beside an object that it cannot read, and handles it after its repair."""

import pytest
from support.core_node import CoreNode
from support.damaging_engine import GARBAGE, find_paths
from support.stored_state import store

from holdfast.auth.approle.engine import ApproleMethod
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.pki.engine import PkiEngine
from holdfast.engines.transform.engine import TransformEngine
from holdfast.engines.transit.engine import TransitEngine
from holdfast.storage.transaction import Transaction

DAY_S = 86_400


async def rotated_secret(node, name):
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    await node.ask("update", f"secret/data/{name}", {"data": {"password": "first"}})
    await node.ask("update", f"secret/rotation/{name}", {"rotator": "default", "after_days": 30})


async def deleted_secret(node, name):
    await node.ask("update", f"secret/data/{name}", {"data": {"password": "first"}})
    await node.ask("delete", f"secret/metadata/{name}", {"recoverable": True})


async def rotated_key(node, name):
    await node.ask("update", f"transit/keys/{name}", {"auto_rotate_period": "720h"})


async def deleted_key(node, name):
    await node.ask("update", f"transit/versions/{name}")
    await node.ask("delete", f"transit/versions/{name}")


async def renewed_certificate(node, name):
    policy = {"subject": "CN=example.com", "months": 1, "renewed_days_before": 5, "key_type": "ec"}
    await node.ask("update", f"pki/managed/certificates/{name}", policy)


async def expiring_token(node, name):
    await node.ask("update", "transform/transformations/tokenization/t", {"allowed_roles": ["r"], "max_ttl": "720h"})
    await node.ask("update", "transform/role/r", {"transformations": ["t"]})
    await node.ask("update", "transform/encode/r", {"value": name})


async def expiring_secret_id(node, name):
    await node.ask("update", f"auth/approle/role/{name}", {"secret_id_ttl": "720h"})
    await node.ask("update", f"auth/approle/role/{name}/secret-id")


async def read_records(node, pattern):
    txn = Transaction(node.consensus, node.barrier)
    return {path: await txn.get(path) for path in await find_paths(txn, f"shared/mount/*/{pattern}")}


async def run_task(node, engine):
    work = node.periodic_work(engine)
    for _ in range(100):
        if not await work.step():
            return
    pytest.fail("the task never ends")


@pytest.mark.parametrize(
    ("engine", "create", "pattern"),
    [
        (KvEngine, rotated_secret, "meta/?"),
        (KvEngine, rotated_secret, "rotation/*"),
        (KvEngine, deleted_secret, "meta/?"),
        (TransitEngine, rotated_key, "keys/?"),
        (TransitEngine, deleted_key, "deleted/?"),
        (PkiEngine, renewed_certificate, "managed/?"),
        (TransformEngine, expiring_token, "token/t/*"),
        (ApproleMethod, expiring_secret_id, "secret/*/id/*"),
    ],
)
async def test_unreadable_object_delays_no_other_and_is_handled_after_its_repair(engine, create, pattern):
    engines = [TransitEngine(), PkiEngine(), TransformEngine()]
    node = await CoreNode(engines=engines, methods=[ApproleMethod()]).bootstrap()
    for mounted in engines:
        await node.ask("update", f"sys/mounts/{mounted.type}", {"type": mounted.type})
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await create(node, "a")
    [damaged] = await read_records(node, pattern)
    node.time += DAY_S
    await create(node, "b")
    before = await read_records(node, pattern)
    [intact] = before.keys() - {damaged}
    await store(node, damaged, GARBAGE)

    node.time += 100 * DAY_S
    await run_task(node, engine())
    after = await read_records(node, pattern)
    assert after[damaged] == GARBAGE
    assert after.get(intact) != before[intact]

    await store(node, damaged, before[damaged])
    node.time += DAY_S
    await run_task(node, engine())
    assert (await read_records(node, pattern)).get(damaged) != before[damaged]
