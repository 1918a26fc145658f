"""Every plugin's periodic task continues beside an item that fails, reports it, and handles it after its repair."""

import asyncio
import contextlib
import itertools
from functools import partial

import msgspec
import pytest
from support.inputs.client_certificates import Authority
from support.node.attention import attention_items, edit_mount
from support.node.core_node import CoreNode
from support.node.stored_state import store
from support.sample_plugins.damaging_engine import GARBAGE, find_paths

from holdfast.auth.aws.instances import Seen
from holdfast.auth.cert import crls
from holdfast.core.background import item_failures
from holdfast.core.plugin import records
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.engines.gcp.records import DOOMED
from holdfast.engines.ldap.records import STATIC
from holdfast.engines.pki.acme.store import Order
from holdfast.engines.pki.engine import PkiEngine
from holdfast.engines.pki.managed import renewal
from holdfast.engines.transit.engine import TransitEngine
from holdfast.proto.errors import InvalidArgument
from holdfast.server.plugins import load
from holdfast.storage.bad_records import BadRecord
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


async def token_of_deleted_transformation(node, name):
    await node.ask(
        "update", f"transform/transformations/tokenization/{name}", {"allowed_roles": [name], "deletion_allowed": True}
    )
    await node.ask("update", f"transform/role/{name}", {"transformations": [name]})
    await node.ask("update", f"transform/encode/{name}", {"value": name})
    await node.ask("delete", f"transform/role/{name}")
    await node.ask("delete", f"transform/transformation/{name}")


async def deleted_certificate(node, name):
    await renewed_certificate(node, name)
    await node.ask("delete", f"pki/managed/certificates/{name}")


async def tidied_certificate(node, name):
    if name == "b":
        await node.ask("update", "pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": "30d"})
        await node.ask("update", "pki/roles/r", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        await node.ask("update", "pki/config/auto-tidy", {"enabled": True, "tidy_cert_store": True})
    await node.ask("update", "pki/issue/r", {"common_name": name})


async def expired_order(node, name):
    async with edit_mount(node, "pki/") as view:
        records.save(view, f"acme/orders/1/{name}", Order(account=name, identifiers=(), authorizations=(), expires=1))


async def expired_instance(node, name):
    async with edit_mount(node, "auth/aws/") as view:
        seen = Seen(role="r", nonce=b"", pending_time="", created=1, updated=1, expires_at=1)
        records.save(view, f"instances/{name}", seen)


async def fetched_crl(node, name):
    crl = crls.parse_crl(CRL)
    metadata = crls.build_crl_metadata(crl, f"http://127.0.0.1/{name}", node.runtime.now(), fail_open=False)
    async with edit_mount(node, "auth/cert/") as view:
        crls._put(view, name, crl, msgspec.structs.replace(metadata, serials_only=True))


def scheduled(mount, folder):
    """The step finds that the object is gone, so it needs no external system."""

    async def scheduled_object(node, name):
        async with edit_mount(node, mount) as view:
            view.put(due_at(node.time, folder, name), b"")

    return scheduled_object


CRL = Authority().revoke().encode()
OBJECTS = {
    "secret/": (rotated_secret, deleted_secret),
    "transit/": (rotated_key, deleted_key),
    "pki/": (renewed_certificate, deleted_certificate, tidied_certificate, expired_order),
    "transform/": (expiring_token, token_of_deleted_transformation),
    "database/": (scheduled("database/", "static-roles"),),
    "aws/": (scheduled("aws/", "static-roles"),),
    "ldap/": (scheduled("ldap/", STATIC),),
    "gcp/": (scheduled("gcp/", DOOMED),),
    "auth/approle/": (expiring_secret_id,),
    "auth/aws/": (expired_instance,),
    "auth/cert/": (fetched_crl,),
}
WITHOUT_ITEMS = {
    "auth/azure/": "has one retired key",
    "auth/gcp/": "has one retired key",
    "auth/kerberos/": "reads no record",
}
PLUGINS = {
    ("auth/" if plugin.kind == "auth" else "") + plugin.type.replace("kv", "secret") + "/": type(plugin.engine)
    for plugin in load(())
    if hasattr(plugin.engine, "periodic")
}
ERRORS = (partial(RuntimeError, "hunter2"), partial(InvalidArgument, "too large"), partial(BadRecord, "damaged"))


async def node_with(mount, create):
    """Return a node on which the objects a and b are due, in that order, and the paths that each of them added."""
    engine = PLUGINS[mount]()
    is_method = mount.startswith("auth/")
    node = await CoreNode(**{"methods" if is_method else "engines": [engine]}).bootstrap()
    if mount != "secret/":
        await node.ask("update", f"sys/{'auth' if is_method else 'mounts'}/{engine.type}", {"type": engine.type})
    added = {}
    for name in "ba":
        before = await read_records(node)
        await create(node, name)
        added[name] = (await read_records(node)).keys() - before.keys()
        node.time -= DAY_S
    node.time += 100 * DAY_S
    return node, added


async def read_records(node):
    txn = Transaction(node.consensus, node.barrier)
    return {path: await txn.get(path) for path in await find_paths(txn, "shared/mount/*")}


async def finish(work):
    for _ in range(100):
        if not await work.step():
            return
    pytest.fail("the task never ends")


async def skipped_items(node, **more):
    return [item for item in await attention_items(node, **more) if item["reason"] == "skipped"]


@contextlib.contextmanager
def intercepted(on_access):
    """Call a function with the method and the path before each read or write of a record."""

    def intercept(method):
        return lambda txn, path, *args, **more: (on_access(method.__name__, path), method(txn, path, *args, **more))[1]

    with pytest.MonkeyPatch.context() as patch:
        for method in (Transaction.get, Transaction.put):
            patch.setattr(Transaction, method.__name__, intercept(method))
        yield


def test_every_periodic_task_is_covered():
    assert PLUGINS.keys() == OBJECTS.keys() | WITHOUT_ITEMS.keys()


@pytest.mark.parametrize(("mount", "create"), [(mount, create) for mount in OBJECTS for create in OBJECTS[mount]])
async def test_failure_at_any_record_of_an_item_is_confined_and_reported(mount, create, monkeypatch):
    monkeypatch.setattr(crls, "fetch_crl", lambda _url: CRL)
    node, added = await node_with(mount, create)
    before = await read_records(node)

    async def changed(name):
        after = await read_records(node)
        return {path for path in added[name] if after.get(path) != before[path]}

    async def start_over():
        txn = Transaction(node.consensus, node.barrier)
        for path in await read_records(node):
            txn.delete(path)
        for path, record in before.items():
            txn.put(path, record)
        await node.consensus.propose(txn.batch(), timeout_s=1)
        return node.periodic_work(PLUGINS[mount]())

    def fail_at(target, error, *access):
        if access == target:
            raise error()

    accesses = set()
    work = await start_over()
    with intercepted(lambda *access: accesses.add(access)):
        await finish(work)
    expected = {name: await changed(name) for name in "ab"}
    assert all(expected.values())
    assert not await skipped_items(node)
    targets = [
        (method, path)
        for method, path in sorted(accesses)
        if path in added["a"] or (method == "get" and path.endswith("/a"))
    ]
    assert targets

    for target, error in itertools.product(targets, ERRORS):
        work = await start_over()
        with intercepted(partial(fail_at, target, error)):
            await finish(work)
        assert await changed("b") == expected["b"], target
        items = [item for item in await attention_items(node) if item["last_error"]]
        assert items, target
        assert all(item["path"].startswith(mount) and item["path"] != mount for item in items)
        assert "hunter2" not in str(items)

        node.time += DAY_S
        await finish(work)
        assert await changed("a") == expected["a"], target
        assert not await skipped_items(node)
        node.time -= DAY_S


async def version_of(node, name):
    return (await node.ask("read", f"pki/managed/certificates/{name}/latest"))["version"]


async def test_item_that_hangs_is_skipped_in_the_next_step(monkeypatch):
    node, _ = await node_with("pki/", renewed_certificate)
    timeouts = []
    timeout = asyncio.timeout
    new_key = renewal.new_key

    async def hang(ctx, policy):
        if ctx.fields["name"] == "a":
            timeouts[-1].reschedule(0)
            await asyncio.Event().wait()
        return await new_key(ctx, policy)

    monkeypatch.setattr(asyncio, "timeout", lambda delay: timeouts.append(timeout(delay)) or timeouts[-1])
    monkeypatch.setattr(renewal, "new_key", hang)
    await finish(node.periodic_work(PkiEngine()))
    assert [await version_of(node, name) for name in "ab"] == [1, 2]
    assert [item["path"] for item in await skipped_items(node)] == ["pki/managed/certificates/a"]


async def test_failed_item_leaves_no_write_or_audit_event(monkeypatch):
    node, _ = await node_with("pki/", renewed_certificate)
    renew = renewal._renew

    async def fail_at_the_end(*args):
        await renew(*args)
        assert "a" not in args

    monkeypatch.setattr(renewal, "_renew", fail_at_the_end)
    events = []
    await finish(node.periodic_work(PkiEngine(), event=lambda _name, **data: events.append(data["path"])))
    assert [await version_of(node, name) for name in "ab"] == [1, 2]
    assert events == ["pki/managed/certificates/b"]


@pytest.mark.parametrize("ending", ["repair", "new leader", "unmount"])
async def test_report_needs_the_right_to_list_and_ends_with_its_cause(ending):
    node, added = await node_with("transit/", rotated_key)
    [path] = [path for path in added["a"] if path.endswith("/keys/a")]
    intact = (await read_records(node))[path]
    await store(node, path, GARBAGE)
    work = node.periodic_work(TransitEngine())
    await finish(work)
    assert [item["path"] for item in await skipped_items(node)] == ["transit/keys/a"]
    await node.ask("update", "sys/policies/acl/p", {"policy": 'path "sys/attention" { capabilities = ["read"] }'})
    assert not await skipped_items(node, token=await node.token_by("auth/token/create", {"policies": ["p"]}))

    await store(node, path, intact)
    if ending == "repair":
        node.time += item_failures.RETRY_S
    elif ending == "unmount":
        await node.ask("delete", "sys/mounts/transit")
    await finish(node.periodic_work(TransitEngine()) if ending == "new leader" else work)
    assert not await skipped_items(node)


async def test_failure_outside_any_item_is_reported_for_the_mount():
    node, _ = await node_with("transit/", rotated_key)
    async with edit_mount(node, "transit/") as view:
        view.put("due/no-hour/a", b"")
    await finish(node.periodic_work(TransitEngine()))
    assert [item["path"] for item in await skipped_items(node)] == ["transit/"]
