"""The dry run of a snapshot import names the objects whose effect changes, in every namespace."""

import pytest
from support.inputs.generated_snapshots import open_generated
from support.upgrade_examples import policies

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter
from holdfast.client.migration.snapshot.importer import dry_run_import


@pytest.mark.parametrize(("namespace", "tree", "id_"), [("", "", "root"), ("team/web/", "namespaces/u2/", "Bb2")])
def test_changed_policies_and_mounts_are_named(namespace: str, tree: str, id_: str) -> None:
    bao = SnapshotWriter()
    bao.put("core/namespaces/u1", {"id": "Aa1", "uuid": "u1", "path": "team/"})
    bao.put("namespaces/u1/core/namespaces/u2", {"id": "Bb2", "uuid": "u2", "path": "team/web/"})
    bao.put("core/mounts/m", {"path": "kv/", "type": "kv", "uuid": "m", "accessor": "m", "namespace_id": "root"})
    mounts = {name: {"type": "kv", "options": {"version": "2"}} for name in ("c", "short", "kept", "keys", "clean")}
    for name, entry in (mounts | {"aws": {"type": "aws"}}).items():
        names = {"path": f"{name}/", "uuid": name, "backend_aware_uuid": name, "accessor": name, "namespace_id": id_}
        bao.put(f"{tree}core/mounts/{name}", entry | names)
    role = {"credential_types": ["assumed_role"], "role_arns": ["arn:aws:iam::123456789012:role/a"], "version": 1}
    bao.put(f"{tree}logical/aws/role/reader", role)
    for name, text in policies.POLICIES.items():
        bao.put(f"{tree}sys/policy/{name}", {"Version": 2, "Raw": text})
    with open_generated(bao) as barrier:
        findings = dry_run_import(barrier).findings
    expected = {area: {one.partition(": ")[0] for one in found} for area, found in policies.AFFECTED.items()}
    expected["denials"].remove("sys/policies/acl/lister")  # OpenBao hides these names too
    expected["slashes in templates"] = set()  # and it rejects these values
    expected["cloud identity"] = {"aws/"} if namespace else set()
    for area, paths in expected.items():
        named = {finding.name for finding in findings if finding.kind == f"changed effect ({area})"}
        assert named == {namespace + path for path in paths}, area
