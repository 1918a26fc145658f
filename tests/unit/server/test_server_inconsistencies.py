"""Reports and repairs of inconsistent records, on whole nodes in virtual time. A node that stops fails the test."""

import asyncio

import msgspec
import pytest
from support.sample_plugins.damaging_engine import GARBAGE, damage
from support.virtual.simulated_sites import PERFORMANCE, Site, run_sites

from holdfast.core.mounts.scope import ROOT
from holdfast.core.network.guard import rules_path
from holdfast.core.policy.store import policy_prefix
from holdfast.proto.errors import FailedPrecondition, Inconsistent, NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

PATH = "sys/inconsistencies"
METADATA = "shared/mount/*/meta/x"


async def store(site: Site, pattern: str, content: bytes | None = GARBAGE) -> tuple[str, bytes]:
    node = site.cluster.running_node()
    txn = Transaction(node.consensus.instrumented, node.consensus.barrier())
    result = await damage(txn, pattern, content)
    await site.cluster.run(node.consensus.instrumented.propose(txn.batch(), timeout_s=5))
    return result


async def read(site: Site, path: str, data=None, **more):
    return (await site.cluster.request("read", path, data, **{"token": site.token, **more})).data


async def reports(site: Site, **data):
    await asyncio.sleep(5)
    return (await read(site, PATH, data))["records"]


async def report_of(site: Site, failing, **data):
    with pytest.raises(Inconsistent):
        await failing
    [report] = await reports(site, **data)
    return report


async def damaged_secret(site: Site, pattern: str = METADATA, content: bytes | None = GARBAGE):
    await site.put("first")
    await store(site, pattern, content)
    return await report_of(site, site.get())


async def token_with(site: Site, **policies: str) -> str:
    for name, text in policies.items():
        await site.write(f"sys/policies/acl/{name}", policy=text)
    created = await site.cluster.request("update", "auth/token/create", {"policies": [*policies]}, token=site.token)
    return created.auth["client_token"]


def test_deletion_is_audited_and_can_be_undone():
    async def test(site: Site):
        audit = await site.enable_audit("first")
        report = await damaged_secret(site)
        assert (report["mount"], report["record"]) == ("secret/", "meta/x")
        copy = (await site.write(f"{PATH}/delete/{report['id'].upper()}"))["copy"]
        for gone in (site.get(), site.write(f"{PATH}/delete/{report['id']}")):
            with pytest.raises(NotFound):
                await gone
        assert await reports(site) == []
        await site.write(f"{PATH}/undo/{copy}")
        assert await report_of(site, site.get()) == report
        events = [entry["event"] for entry in audit.entries if entry.get("event", "").startswith("record_")]
        assert events == ["record_deleted", "record_repair_undone"]

    run_sites(test, 1)


def test_undo_never_replaces_a_later_write():
    async def test(site: Site):
        copy = (await site.write(f"{PATH}/delete/{(await damaged_secret(site))['id']}"))["copy"]
        await site.put("second")
        with pytest.raises(FailedPrecondition, match="written again"):
            await site.write(f"{PATH}/undo/{copy}")
        await site.write(f"{PATH}/discard/{copy}")
        assert (await site.get(), await read(site, PATH)) == ("second", {"records": [], "copies": []})

    run_sites(test, 1)


def test_report_outlasts_a_restart_and_a_key_rotation():
    async def test(site: Site):
        report = await damaged_secret(site)
        await site.write("sys/rotate")
        await asyncio.sleep(20)
        site.cluster.crash()
        await site.cluster.start()
        await site.cluster.unseal()
        assert await reports(site) == [report]

    run_sites(test, 1)


def test_record_of_a_newer_format_is_never_replaced():
    async def test(site: Site):
        report = await damaged_secret(site, content=msgspec.msgpack.encode({"format": 2, "id": ["another type"]}))
        assert "delete" not in report["remedy"]
        for verb, data in (("delete", {}), ("restore", {"snapshot": "any"})):
            with pytest.raises(FailedPrecondition, match="later version"):
                await site.write(f"{PATH}/{verb}/{report['id']}", **data)

    run_sites(test, 1)


def test_report_of_a_missing_record_ends_with_its_object():
    async def test(site: Site):
        report = await damaged_secret(site, "shared/mount/*/versions/*", None)
        assert report["related"] == ["meta/x"]
        await site.cluster.request("delete", "secret/metadata/x", token=site.token)
        assert await reports(site) == []

    run_sites(test, 1)


def test_deleting_a_dangling_index_entry_frees_its_name():
    async def test(site: Site):
        entity = await site.write("identity/entity", name="ann")
        await store(site, f"shared/*/entity/{entity['id']}", None)
        report = await report_of(site, read(site, "identity/entity/name/ann"))
        assert "delete this intact one" in report["remedy"]
        await site.write(f"{PATH}/delete/{report['id']}")
        assert (await site.write("identity/entity", name="ann"))["id"] != entity["id"]

    run_sites(test, 1)


def test_unreadable_policy_denies_what_the_other_policies_grant():
    async def test(site: Site):
        await site.put("first")
        rule = 'path "secret/*" {{ capabilities = ["{}"] }}'.format
        token = await token_with(site, grant=rule("read"), denial=rule("deny"))
        path, _ = await store(site, f"{policy_prefix(ROOT)}/denial")
        assert (await report_of(site, read(site, "secret/data/x", token=token)))["record"] == path
        assert await site.get() == "first"

    run_sites(test, 1)


@pytest.mark.parametrize("path", [rules_path(ROOT), "local/audit/devices"])
def test_unseal_keys_repair_a_record_that_every_request_needs(path):
    async def test(site: Site):
        await site.put("first")
        await store(site, path)
        credential = {"dr_operation_token": await site.operation_token()}
        report = await report_of(site, site.get(), **credential)
        await site.recover(f"{PATH}/delete/{report['id']}", **credential)
        assert await site.get() == "first"

    run_sites(test, 1)


def test_namespace_sees_only_its_own_reports_and_its_mount_table_is_never_deleted():
    async def test(site: Site):
        await site.put("first")
        await site.write("sys/namespaces/team")
        await store(site, "shared/ns/*/core/mounts")
        await site.write("sys/namespaces/other")
        report = await report_of(site, read(site, "team/sys/mounts"))
        assert [found["path"] for found in (await read(site, "sys/diagnostics"))["findings"]] == ["team/sys/"]
        assert (await read(site, "other/sys/diagnostics"))["findings"] == []
        with pytest.raises(FailedPrecondition, match="cannot work without"):
            await site.write(f"{PATH}/delete/{report['id']}")
        await asyncio.sleep(20)  # no background job fails
        assert await site.get() == "first"

    run_sites(test, 1)


def test_repair_needs_sudo():
    async def test(site: Site):
        report = await damaged_secret(site)
        token = await token_with(site, broad=f'path "{PATH}*" {{ capabilities = ["read", "update"] }}')
        for caller, error in ((token, PermissionDenied), ("", Unauthenticated)):
            for operation, path in (("read", PATH), ("update", f"{PATH}/delete/{report['id']}")):
                with pytest.raises(error):
                    await site.cluster.request(operation, path, token=caller)

    run_sites(test, 1)


def test_secondary_reports_a_replicated_record_and_the_primary_repairs_it():
    async def test(london: Site, paris: Site):
        at_primary = await damaged_secret(london)
        await paris.follow(london, PERFORMANCE)
        report = await report_of(paris, paris.get())
        with pytest.raises(FailedPrecondition, match="primary"):
            await paris.write(f"{PATH}/delete/{report['id']}")
        await london.write(f"{PATH}/delete/{at_primary['id']}")
        assert await reports(paris) == []

    run_sites(test)


def test_bad_record_outside_any_evaluation_does_not_stop_the_node():
    async def test(site: Site):
        site.cluster.running_node().base.runtime.on_fatal(BadRecord("a record does not parse"))
        assert "inconsistent_record" in site.cluster._trace.lines[-1]

    run_sites(test, 1)


@pytest.mark.parametrize("table", ["shared/core/namespaces", "shared/core/mounts", "shared/ns/*/core/mounts"])
def test_primary_with_a_paths_filter_reports_a_table_and_accepts_its_repair(table):
    async def test(site: Site):
        await site.write("sys/namespaces/team")
        await site.write(f"{PERFORMANCE}/primary/enable")
        await site.write(f"{PERFORMANCE}/primary/secondary-token", id="paris")
        await site.write(f"{PERFORMANCE}/primary/paths-filter/paris", mode="deny", paths=["secret/"])
        node = site.cluster.running_node()
        txn = Transaction(node.consensus.instrumented, node.consensus.barrier())
        path, original = await damage(txn, table)
        await site.cluster.run(node.consensus.raft.propose(txn.batch(), timeout_s=5))  # the filters would reject it
        credential = {"dr_operation_token": await site.operation_token()}
        assert (await report_of(site, site.write("sys/mounts/new", type="kv"), **credential))["record"] == path
        await store(site, path, original)
        await site.write("sys/mounts/new", type="kv")
        violations = site.cluster._trace.violations  # the jobs that need the table failed until its repair
        violations[:] = [violation for violation in violations if "leader_work_failed" not in str(violation)]

    run_sites(test, 1)


def test_report_of_unreadable_data_names_its_secret():
    async def test(site: Site):
        assert (await damaged_secret(site, "shared/mount/*/versions/*"))["related"] == ["meta/x"]

    run_sites(test, 1)


def test_unreadable_record_of_a_member_is_reported():
    async def test(site: Site):
        path, _ = await store(site, "cluster/join/nodes/other")
        trusting = site.cluster.run(site.cluster.running_node().keys.joining.trusts("other"))
        assert (await report_of(site, trusting))["record"] == path

    run_sites(test, 1)


def test_repair_updates_the_deadline_index(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("holdfast.core.attention.index_builder.RECORDS_MIN", 1)

    async def test(site: Site):
        await site.put("indexed")
        await asyncio.sleep(5)
        copy = (await site.write(f"{PATH}/delete/{(await damaged_secret(site))['id']}"))["copy"]
        await site.write(f"{PATH}/undo/{copy}")
        assert [item["reason"] for item in (await read(site, "sys/attention"))["items"]] == ["unchecked"]

    run_sites(test, 1)
