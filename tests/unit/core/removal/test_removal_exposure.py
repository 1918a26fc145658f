"""What the preview of a removal finds in a real audit log, in both of its formats."""

from pathlib import Path

import pytest
from support.node.audit_search import AuditedNode, scan_inline
from support.node.removals import ADMIN, Company

from holdfast.core.audit_search.messages import shift
from holdfast.core.vault_mode_setting import store_vault_mode
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import NotFound
from holdfast.storage.transaction import Transaction

V1_MOUNTS = (("", "plain"), ("", "gone"), ("", "upgraded"), ("team/", "plain"))

GUARDED = """
path "secret/data/held" {
  capabilities  = ["read"]
  control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
}"""


@pytest.mark.parametrize("vault_mode", [False, True])
async def test_preview_lists_what_the_person_and_merged_entities_may_have_copied(
    tmp_path: Path, vault_mode: bool
) -> None:
    node = await AuditedNode(scan_inline, None, engines=[PkiEngine(), SshEngine(), TransitEngine()]).bootstrap()
    txn = Transaction(node.consensus, node.barrier)
    store_vault_mode(txn, enabled=vault_mode)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    company = Company(node)
    await company.set_up_logins()
    setup = {
        "sys/audit/file": {"type": "file", "options": {"file_path": str(tmp_path / "audit.log")}},
        "sys/auth/other": {"type": "userpass"},
        "sys/namespaces/team": {},
        **{f"{base}sys/mounts/{name}": {"type": "kv", "options": {"version": "1"}} for base, name in V1_MOUNTS},
        **{f"sys/mounts/{name}": {"type": name} for name in ("pki", "ssh", "transit")},
        **{f"{base}{name}/db": {"password": "p"} for base, name in V1_MOUNTS},
        **{f"secret/data/{name}": {"data": {"password": "p"}} for name in ("db", "listed", "of-bob", "held")},
        **{f"upgraded/{name}": {"password": "p"} for name in ("config", "config/db", "rotation/db")},
        "transit/keys/k": {"exportable": True},
        "pki/root/generate/internal": {"common_name": "ca", "key_type": "ec", "ttl": "240h"},
        "ssh/config/ca": {"key_type": "ed25519"},
        "ssh/roles/ops": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "max_ttl": "2h"},
        "sys/policies/acl/admin": {"policy": ADMIN + GUARDED},
        "pki/roles/web": {"allow_any_name": True, "key_type": "ec", "ttl": "1h"},
    }
    try:
        for path, data in setup.items():
            await node.ask("update", path, data)
        logins = await company.hire("ann"), await company.hire("lee", "other"), await company.hire("bob")
        ann, lee, bob = (login["client_token"] for login in logins)
        reads = (
            "secret/data/db",
            "plain/db",
            "gone/db",
            *(f"upgraded/{name}" for name in ("db", "config", "config/db", "rotation/db")),
            "team/plain/db",
            "transit/export/encryption-key/k",
        )
        for path in (*reads, "secret/metadata/listed", "transit/keys/k", "pki/roles/web", "sys/mounts"):
            await node.ask("read", path, token=ann)
        with pytest.raises(NotFound):
            await node.ask("read", "secret/data/missing", token=ann)
        await node.ask("read", "secret/data/db", token=lee)
        await node.ask("read", "secret/data/of-bob", token=bob)
        issued = [await node.ask("update", "pki/issue/web", {"common_name": "a"}, token=one) for one in (ann, lee, bob)]
        for options in ({"type": "batch"}, {"no_parent": True}, {"type": "batch", "no_parent": True, "ttl": "1h"}):
            await node.ask("update", "auth/token/create", options, token=ann)
        for wrap_ttl_s in (0, 60):
            assert (await node.respond("read", "secret/data/held", token=ann, wrap_ttl_s=wrap_ttl_s)).wrap_info
        await node.respond("read", "secret/data/db", token=ann, wrap_ttl_s=60)
        await node.ask("update", "pki/keys/generate/exported", {"key_type": "ec"}, token=ann)
        await node.ask("update", "ssh/issue/ops", {"key_type": "ed25519", "valid_principals": "ops"}, token=ann)
        await node.ask("update", "sys/mounts/upgraded/tune", {"options": {"version": "2"}})
        await node.ask("delete", "sys/mounts/gone")
        merge = {"to_entity_id": logins[0]["entity_id"], "from_entity_ids": [logins[1]["entity_id"]]}
        await node.ask("update", "identity/entity/merge", merge)

        preview = await company.send("preview", "ann")
    finally:
        await node.devices.close()
    counts = {read["namespace"] + read["path"]: read["count"] for read in preview["secrets_read"]}
    assert counts == dict.fromkeys(reads, 1) | {"secret/data/db": 3, "pki/keys/generate/exported": 1}
    certificates, ssh = preview["certificates"]
    (unrecalled,) = preview["not_recalled"]
    assert (unrecalled["path"], unrecalled["expire_time"]) == ("ssh/issue/ops", shift(ssh["last"], 7200))
    assert certificates["serial_numbers"] == sorted(one["serial_number"] for one in issued[:2])
    assert [token["path"] for token in preview["orphan_batch_tokens"]] == ["auth/token/create"]
    assert [gap["reason"] for gap in preview["audit"]["gaps"]] == ["not_enabled"]
