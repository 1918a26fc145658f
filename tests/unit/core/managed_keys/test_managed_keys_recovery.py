"""Registrations and grants after a restore and a failover. These sites have no HSM, so its lookup is replaced."""

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.node.failover import Failover
from support.node.managed_keys import KEYS
from support.virtual.restored_sites import REPAIR, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.cluster.hsm.messages import FoundKey
from holdfast.core.managed_keys.engine import ManagedKeysEngine
from holdfast.engines.ssh import SshEngine


@pytest.fixture(autouse=True)
def _key_exists(monkeypatch: pytest.MonkeyPatch) -> None:
    public = ec.generate_private_key(ec.SECP256R1()).public_key()
    der = public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)

    async def find(*_: object) -> FoundKey:
        return FoundKey(public=der, is_extractable=False)

    monkeypatch.setattr(ManagedKeysEngine, "_open", find)


def test_restore_lists_withdrawn_grant_and_registration_as_access() -> None:
    async def test(site: Site) -> None:
        await site.write(f"{KEYS}/ca", key_label="ca")
        await site.write("sys/mounts/ssh", type="ssh", config={"allowed_managed_keys": ["ca"]})
        snapshot = await save(site)
        await site.write("sys/mounts/ssh/tune", allowed_managed_keys=[])
        await site.cluster.request("delete", f"{KEYS}/ca", token=site.token)
        await site.write(f"{KEYS}/later", key_label="later")
        await restore(site, snapshot, skip_safety_copy=True)
        changes = (await site.cluster.request("read", REPAIR, token=site.token)).data["changes"]
        assert {(change["effect"], change["path"], change["affects_access"]) for change in changes} == {
            ("rewound", "ssh/", True),
            ("revived", f"{KEYS}/ca", True),
            ("removed", f"{KEYS}/later", True),
        }

    run_with_plugins(test, SshEngine)


async def test_unsent_registrations_are_rows_and_apply_with_their_grant() -> None:
    sites = await Failover.start()
    await sites.promote()
    for name in ("ca", "other"):
        await sites.london.ask("update", f"{KEYS}/{name}", {"key_label": name})
    await sites.london.ask("update", "sys/mounts/ssh", {"type": "ssh", "config": {"allowed_managed_keys": ["ca"]}})
    rows = (await sites.unsent.list_changes()).changes
    assert {f"{KEYS}/ca", f"{KEYS}/other"} <= {row["path"] for row in rows}
    await sites.unsent.apply(force=True)
    stored = await sites.paris.ask("read", f"{KEYS}/ca")
    assert stored == await sites.london.ask("read", f"{KEYS}/ca")
    assert stored["granted_mounts"] == ["ssh/"]


async def test_unsent_grant_does_not_apply_to_another_key_with_its_name() -> None:
    sites = await Failover.start()
    await sites.promote()
    await sites.london.ask("update", f"{KEYS}/ca", {"key_label": "team"})
    await sites.london.ask("update", "sys/mounts/ssh", {"type": "ssh", "config": {"allowed_managed_keys": ["ca"]}})
    await sites.paris.ask("update", f"{KEYS}/ca", {"key_label": "company"})
    await sites.unsent.apply("sys/mounts/ssh", force=True)
    assert "ssh/" in await sites.paris.ask("read", "sys/mounts")
    stored = await sites.paris.ask("read", f"{KEYS}/ca")
    assert (stored["key_label"], stored["granted_mounts"]) == ("company", [])
