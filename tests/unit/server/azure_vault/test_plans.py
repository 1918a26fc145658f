"""The plans of `holdfast azure-vault apply` converge, and `sys/diagnostics` reports what they have not covered."""

from dataclasses import replace
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.client.cli.azure_vault.plan import Change, VaultSettings, plan_changes
from holdfast.client.local_errors import LocalError
from holdfast.common.azure_vault import DAY_S, PATH, VaultState
from holdfast.engines.pki.engine import PkiEngine
from holdfast.engines.transit.engine import TransitEngine
from holdfast.gateways.azure.config import AzureConfig
from holdfast.proto.errors import PermissionDenied
from holdfast.server.azure_vault.engine import AzureVaultEngine

SUBNET = "10.1.0.0/24"
INSIDE = "10.1.0.5:4000"
OUTSIDE = "10.9.0.5:4000"
RULES = "sys/network-rules/rule"
CONFIG = AzureConfig(secrets="kv", keys="azure/keys", certificates="tls", domain="vault.example.com")
RESTRICTED = {"retention_days": 30, "cidrs": [SUBNET], "enforce": True}


class Operator:
    """Manages the vault in the namespace shop."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node
        self.address = INSIDE

    async def send(self, path: str, data: Any) -> None:
        await self.node.ask("delete" if data is None else "update", f"shop/{path}", data, remote_address=self.address)

    async def read(self) -> VaultState:
        return VaultState.parse(await self.node.ask("read", f"shop/{PATH}", remote_address=self.address))

    async def plan(self, **settings: Any) -> list[Change]:
        return plan_changes(await self.read(), VaultSettings(**settings))

    async def apply(self, **settings: Any) -> None:
        for change in await self.plan(**settings):
            await self.send(change.path, change.data)
        assert await self.plan(**settings) == []

    async def diagnose(self) -> str:
        findings = (await self.node.ask("read", "sys/diagnostics"))["findings"]
        return "\n".join(finding["problem"] for finding in findings)

    async def enable_mounts(self) -> None:
        for path, engine in (("kv", "kv"), ("azure/keys", "transit"), ("tls", "pki")):
            await self.send(f"sys/mounts/{path}", {"type": engine})


async def new_operator(config: AzureConfig = CONFIG) -> Operator:
    node = await CoreNode(engines=[TransitEngine(), PkiEngine()], system=[AzureVaultEngine(config).mount()]).bootstrap()
    await node.ask("update", "sys/namespaces/shop")
    return Operator(node)


def rule(path: str, *cidrs: str) -> dict[str, Any]:
    return {"path": path, "cidrs": list(cidrs), "mode": "enforced"}


async def test_creation_from_an_excluded_address_resumes_after_every_step() -> None:
    operator = await new_operator()
    operator.address = OUTSIDE
    changes = await operator.plan(**RESTRICTED, purge_protection=True)
    assert not any(change.needs_consent for change in changes)
    while changes:
        await operator.send(changes[0].path, changes[0].data)
        remaining = [(change.path, change.data) for change in changes[1:]]
        changes = await operator.plan(**RESTRICTED, purge_protection=True)
        assert [(change.path, change.data) for change in changes] == remaining
    for mount in (await operator.read()).mounts:
        assert (mount.state, mount.retention_s, mount.purge_protection) == ("managed", 30 * DAY_S, True)
        assert list(mount.enforced_cidrs) == [SUBNET]
    assert await operator.diagnose() == ""
    assert await operator.plan() == []


@pytest.mark.parametrize(
    ("path", "data", "problem", "repair"),
    [
        ("sys/mounts/tls", None, "tls/ is missing", {}),
        ("sys/policies/acl/key-vault-reader", None, "key-vault-reader", {}),
        ("tls/config/recovery", {"days": 8}, "8 days in tls/", {"retention_days": 30}),
        ("kv/config", {"purge_protection": True}, "not cover azure/keys/ and tls/", {"purge_protection": True}),
        (f"{RULES}/key-vault-keys", None, "rules do not cover azure/keys/", {"enforce": True}),
        (f"{RULES}/key-vault-secrets", rule("kv", "10.0.0.0/8"), "different networks", RESTRICTED),
    ],
)
async def test_gap_is_reported_and_repaired(path: str, data: Any, problem: str, repair: dict[str, Any]) -> None:
    operator = await new_operator()
    await operator.apply(**RESTRICTED)
    await operator.send(path, data)
    assert problem in await operator.diagnose()
    await operator.apply(**repair)
    assert await operator.diagnose() == ""


@pytest.mark.parametrize(
    ("namespace", "data", "is_gap"),
    [
        ("shop/", rule("kv/data/open", "0.0.0.0/0"), True),
        ("shop/", rule("tls/managed", "0.0.0.0/0"), True),
        ("shop/", rule("tls/managed/priv*", "::/0"), True),
        ("", rule("shop/kv", "10.1.0.0/28"), True),
        ("shop/", rule("kv/data/closed", "10.1.0.0/28"), False),
        ("shop/", rule("tls/crl", "0.0.0.0/0"), False),
        ("", rule("shop", "10.0.0.0/8"), False),
    ],
)
async def test_other_rules_are_reported_if_they_leave_a_gap(namespace: str, data: Any, is_gap: bool) -> None:
    operator = await new_operator()
    await operator.apply(**RESTRICTED)
    await operator.node.ask("update", f"{namespace}{RULES}/other", data)
    assert bool(await operator.diagnose()) is is_gap


async def test_mounts_without_azure_clients_are_not_reported() -> None:
    operator = await new_operator(AzureConfig(secrets="kv", keys="azure/keys", certificates="tls"))
    await operator.enable_mounts()
    await operator.send(f"{RULES}/shop", rule("kv", SUBNET))
    assert await operator.diagnose() == ""


async def test_adoption_extends_an_existing_rule_and_replaces_no_other() -> None:
    operator = await new_operator()
    await operator.enable_mounts()
    await operator.send(f"{RULES}/shop", rule("kv/", SUBNET))
    await operator.send(f"{RULES}/key-vault-keys", rule("auth", SUBNET))
    assert "rules do not cover azure/keys/ and tls/" in await operator.diagnose()
    await operator.apply(enforce=True)
    assert [mount.rule for mount in (await operator.read()).mounts][:2] == ["shop", "key-vault-keys-2"]
    assert await operator.diagnose() == ""


async def test_adoption_neither_shortens_retention_nor_spreads_purge_protection() -> None:
    operator = await new_operator()
    await operator.enable_mounts()
    await operator.send("kv/config", {"recovery_window": "365d", "purge_protection": True})
    await operator.send("tls/config/recovery", {"days": 10})
    await operator.apply()
    settings = [(mount.retention_s // DAY_S, mount.purge_protection) for mount in (await operator.read()).mounts]
    assert settings == [(365, True), (90, False), (90, False)]
    with pytest.raises(LocalError, match="forbids shortening"):
        await operator.plan(retention_days=30)


async def test_edited_role_needs_consent_and_a_custom_policy_is_kept() -> None:
    operator = await new_operator()
    await operator.apply()
    edited, custom, *_ = (await operator.read()).roles
    denial = 'path "kv/data/ceo" { capabilities = ["deny"] }'
    await operator.send(f"sys/policies/acl/{edited.name}", {"policy": edited.policy + denial})
    await operator.send(f"sys/policies/acl/{custom.name}", {"policy": denial})
    (change,) = await operator.plan()
    assert (change.path, change.needs_consent) == (f"sys/policies/acl/{edited.name}", True)
    assert custom.name in await operator.diagnose()


@pytest.mark.parametrize(
    "entry", [{"type": "transit"}, {"type": "kv", "options": {"version": "1"}}, {"type": "kv", "local": True}]
)
async def test_unsuitable_mount_is_rejected_before_any_change(entry: dict[str, Any]) -> None:
    operator = await new_operator()
    await operator.send("sys/mounts/kv", entry)
    with pytest.raises(LocalError, match="kv/ cannot hold"):
        await operator.plan()


async def test_staging_keeps_the_enforced_list_and_a_partly_staged_one_is_not_enforced() -> None:
    operator = await new_operator()
    await operator.apply(**RESTRICTED)
    first, *_ = await operator.plan(cidrs=["10.9.0.0/24"])
    await operator.send(first.path, first.data)
    assert all(list(mount.enforced_cidrs) == [SUBNET] for mount in (await operator.read()).mounts)
    with pytest.raises(LocalError, match="different networks"):
        await operator.plan(enforce=True)


async def test_excluded_operator_suspends_and_restores_the_rules() -> None:
    operator = await new_operator()
    await operator.apply(**RESTRICTED)
    operator.address = OUTSIDE
    await operator.apply(enforce=False, retention_days=40)
    await operator.apply(enforce=True)
    with pytest.raises(PermissionDenied, match="network rules"):
        await operator.send("azure/keys/keys/k", {})


async def test_reading_the_state_needs_sudo() -> None:
    node = (await new_operator()).node
    await node.ask("update", "sys/policies/acl/p", {"policy": f'path "{PATH}" {{ capabilities = ["read"] }}'})
    with pytest.raises(PermissionDenied):
        await node.ask("read", PATH, token=await node.token_by("auth/token/create", {"policies": ["p"]}))


async def test_preview_names_an_exportable_key_that_can_be_recovered() -> None:
    operator = await new_operator()
    await operator.enable_mounts()
    await operator.send("azure/keys/keys/old", {"exportable": True})
    await operator.send("azure/keys/keys/old/config", {"deletion_allowed": True})
    await operator.send("azure/keys/versions/old", None)
    assert any("stay so, including old" in change.description for change in await operator.plan())


async def test_no_enforce_keeps_the_staged_list() -> None:
    operator = await new_operator()
    await operator.apply(**RESTRICTED)
    await operator.apply(cidrs=["10.0.0.0/8"])
    await operator.apply(enforce=False)
    await operator.apply(enforce=True)
    assert [list(mount.enforced_cidrs) for mount in (await operator.read()).mounts] == [["10.0.0.0/8"]] * 3


async def test_managed_identity_role_is_appended_and_a_removed_one_is_named() -> None:
    operator = await new_operator()
    await operator.apply()
    state = replace(await operator.read(), managed_identity_roles=["web"])
    (replacement,) = plan_changes(state, VaultSettings(managed_identity_roles=["api"]))
    assert "remove web" in replacement.description
    (addition,) = plan_changes(state, VaultSettings(added_managed_identity_roles=["api"]))
    assert addition.data == {"roles": ["web", "api"]}
    assert plan_changes(state, VaultSettings(added_managed_identity_roles=["web"])) == []
