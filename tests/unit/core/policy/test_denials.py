"""A denial wins wherever it matches, and a restriction that cannot take effect is rejected."""

from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.stored_state import findings, store

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.mounts.scope import ROOT
from holdfast.core.policy.store import encode_policy
from holdfast.core.policy_names import policy_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

ALL = "create read update patch delete list"
DATA = {"data": {"key": "value"}}
GRANT = {"policy": 'path "a" { capabilities = ["read"] }'}
MODES = {
    "off": {"enabled": False},
    "strict": {"enabled": True, "strict_rules": True},
    "loose": {"enabled": True, "strict_rules": False},
}
SLASHES = "allow_slashes_in_identity_templates"
WRAPPED = 'min_wrapping_ttl = "1m"'


def rule(pattern: str, capabilities: str, more: str = "") -> str:
    listed = ", ".join(f'"{name}"' for name in capabilities.split())
    return f'path "{pattern}" {{\n capabilities = [{listed}]\n {more}\n}}\n'


@pytest.fixture(params=MODES)
def mode(request: pytest.FixtureRequest) -> str:
    return request.param


async def start(mode: str) -> CoreNode:
    node = await CoreNode(methods=[UserpassMethod(), ApproleMethod()]).bootstrap()
    await node.ask("update", "sys/config/vault-mode", MODES[mode])
    return node


async def store_policy(node: CoreNode, name: str, text: str) -> None:
    """Store a policy as an earlier release or an import may have, although a write rejects it."""
    await store(node, f"{policy_prefix(ROOT)}/{name}", encode_policy(text))


async def token_with(node: CoreNode, *texts: str) -> dict[str, Any]:
    names = [f"policy-{index}" for index in range(len(texts))]
    for name, text in zip(names, texts, strict=True):
        await store_policy(node, name, text)
    return await node.auth("auth/token/create", {"policies": names})


async def log_in(node: CoreNode, policy: str, metadata: dict[str, str]) -> dict[str, Any]:
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/ann", {"password": "secret", "token_policies": policy})
    auth = await node.auth("auth/userpass/login/ann", {"password": "secret"}, token="")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"metadata": metadata})
    return auth


async def is_allowed(node: CoreNode, auth: dict[str, Any], request: str, data: Any = None) -> bool:
    """Send a request, and check that `why-denied` and `sys/capabilities` agree with it."""
    operation, path = request.split(" ", 1)
    try:
        await node.ask(operation, path, data, token=auth["client_token"])
        allowed = True
    except NotFound:
        allowed = True
    except PermissionDenied:
        allowed = False
    query = {"accessor": auth["accessor"], "path": path}
    assert (await node.ask("update", "sys/why-denied", query | {"operation": operation}))["allowed"] is allowed
    assert (operation in (await node.ask("update", "sys/capabilities-accessor", query))["capabilities"]) is allowed
    return allowed


async def test_denial_overrules_a_grant_that_reaches_outside_it(mode: str) -> None:
    node = await start(mode)
    for denial, grant, expected in (
        ("secret/data/+/prod/*", "secret/data/*", False),
        ("secret/data/+/prod/*", "secret/data/shop/*", False),
        ("+/data/shop/prod/db", "secret/*", False),
        ("secret/data/+/prod/*", "secret/data/shop/prod/*", True),
        ("secret/data/+/prod/*", "secret/data/shop/prod/db", True),
        ("*", "secret/data/shop/*", True),
        ("secret/shop/*", "secret/data/*", False),
        ("secret/shop/*", "secret/data/shop/*", False),
        ("secret/shop/prod/db", "secret/*", False),
        ("secret/shop/*", "secret/data/shop/prod/*", True),
        ("+/shop/*", "secret/data/*", True),
        ("secret/data/SHOP/*", "secret/data/*", True),
        ("secret/data/*/prod/*", "secret/data/*", False),
        ("secret/data//prod/*", "secret/data/*", False),
        ("secret/data/s*p/prod/*", "secret/data/*", False),
        ("secret/data/web*/prod/*", "secret/data/*", True),
        (" secret/data/shop/* ", "secret/data/*", False),
        ("secret/data/\u200bshop/*", "secret/data/*", False),
        ("secret/data/{{identity.entity.name}}/prod/*", "secret/data/*", False),
        ("secret/data/{{identity.entity.nam}}/prod/*", "secret/data/*", False),
        ("secret/data/{{identity.groups.ids.other.name}}/prod/*", "secret/data/*", True),
    ):
        auth = await token_with(node, rule(grant, "read"), rule(denial, "deny"))
        assert await is_allowed(node, auth, "read secret/data/shop/prod/db") is expected, (denial, grant)


@pytest.mark.parametrize("denial", ["secret/data/+/key", "secret/shop/key", "secret/data/shop/*ey", "secret/shop/k*"])
async def test_cached_decision_of_a_sibling_does_not_serve_a_denied_secret(mode: str, denial: str) -> None:
    node = await start(mode)
    await node.ask("update", "secret/data/shop/db", DATA)
    auth = await token_with(node, rule("secret/data/shop/*", "read") + rule(denial, "deny"))
    for _ in range(3):
        assert await is_allowed(node, auth, "read secret/data/shop/db")
    assert not await is_allowed(node, auth, "read secret/data/shop/key")


async def test_templated_denial_uses_the_values_that_an_entity_has(mode: str) -> None:
    node = await start(mode)
    denial = "secret/{{identity.entity.metadata.team}}/{{identity.entity.metadata.stage}}/*"
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("secret/data/*", "read") + rule(denial, "deny")})
    auth = await log_in(node, "app", {"team": "shop"})
    assert not await is_allowed(node, auth, "read secret/data/shop/dev/db")
    assert await is_allowed(node, auth, "read secret/data/web/dev/db")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"metadata": {"team": "shop", "stage": "prod"}})
    assert await is_allowed(node, auth, "read secret/data/shop/dev/db")
    assert not await is_allowed(node, auth, "read secret/data/shop/prod/db")


async def test_denied_folder_hides_its_names(mode: str) -> None:
    node = await start(mode)
    for denial, grant, expected in (
        ("secret/metadata/hr/*", "secret/metadata/*", False),
        ("+/metadata/hr/*", "secret/metadata/*", False),
        ("secret/metadata/hr/*", "secret/metadata/+", False),
        ("+/metadata/hr", "secret/metadata/*", False),
        ("secret/hr/*", "secret/metadata/*", False),
        ("secret/metadata/hr/*", "secret/metadata/hr", True),
        ("secret/metadata/hr", "secret/metadata/hr/", True),
        ("secret/data/hr/*", "secret/metadata/*", True),
    ):
        auth = await token_with(node, rule(grant, "list"), rule(denial, "deny"))
        assert await is_allowed(node, auth, "list secret/metadata/hr/") is expected, (denial, grant)


async def test_denial_of_data_protects_the_secret(mode: str) -> None:
    node = await start(mode)
    await node.ask("update", "secret/data/app/keep", DATA)
    auth = await token_with(node, rule("secret/*", ALL), rule("secret/data/app/keep", "deny"))
    for route in ("delete", "undelete", "destroy"):
        assert await is_allowed(node, auth, f"update secret/{route}/app/other", {"versions": [1]})
        assert not await is_allowed(node, auth, f"update secret/{route}/app/keep", {"versions": [1]})
    for request in ("delete", "update", "patch"):
        assert not await is_allowed(node, auth, f"{request} secret/metadata/app/keep")
    assert await is_allowed(node, auth, "read secret/metadata/app/keep")
    for grants, denial, expected in (
        (["secret/metadata/app/*"], "secret/data/app/keep", False),
        (["secret/*"], "secret/data/*", False),
        (["secret/metadata/*"], "secret/app/keep", False),
        (["secret/metadata/app/keep"], "secret/data/app/keep", True),
        (["secret/metadata/*"], "secret/data/*", True),
        (["secret/*", "secret/data/app/*"], "secret/data/*", True),
    ):
        auth = await token_with(node, *(rule(grant, ALL) for grant in grants), rule(denial, "deny"))
        assert await is_allowed(node, auth, "delete secret/metadata/app/keep") is expected, (grants, denial)


async def test_denial_of_data_hides_the_keys(mode: str) -> None:
    node = await start(mode)
    await node.ask("update", "secret/data/subkeys/keep", DATA)
    for grant, denial, expected in (
        ("secret/*", "secret/data/subkeys/keep", False),
        ("secret/subkeys/*", "secret/data/subkeys/keep", False),
        ("secret/*", "secret/data/other", True),
        ("secret/subkeys/subkeys/keep", "secret/data/subkeys/keep", True),
        ("secret/subkeys/*", "secret/data/*", True),
    ):
        auth = await token_with(node, rule(grant, "read"), rule("secret/metadata/*", "read"), rule(denial, "deny"))
        assert await is_allowed(node, auth, "read secret/subkeys/subkeys/keep") is expected, (grant, denial)
        assert await is_allowed(node, auth, "read secret/metadata/subkeys/keep")


async def test_overruled_rule_and_second_denial_still_restrict_other_routes(mode: str) -> None:
    node = await start(mode)
    await node.ask("update", "sys/policies/acl/web", GRANT)
    legacy = rule("sys/policy/web", "update") + rule("sys/+/*", "deny")
    assert await is_allowed(node, await token_with(node, legacy), "update sys/policy/web", GRANT)
    for restriction in (rule("+/policies/acl/web", "deny"), rule("sys/policies*", "update", WRAPPED)):
        auth = await token_with(node, legacy, restriction)
        with pytest.raises(PermissionDenied):
            await node.ask("update", "sys/policy/web", GRANT, token=auth["client_token"])


async def test_restriction_ignores_case_where_names_do(mode: str) -> None:
    node = await start(mode)
    await node.ask("update", "sys/policies/acl/prod-admin", GRANT)
    for restriction, expected in (
        (rule("sys/policies/acl/Prod-Admin", "deny"), False),
        (rule("sys/policies/acl/PROD-*", "deny"), False),
        (rule("sys/policies/acl/Prod-Admin", "read"), False),
        (rule("sys/policies/acl/Prod-*", "deny") + rule("sys/policies/acl/prod-admin", "update"), True),
        (rule("sys/policies/acl/Other", "deny"), True),
    ):
        auth = await token_with(node, rule("sys/*", "update"), restriction)
        for path in ("sys/policies/acl/prod-admin", "sys/policy/prod-admin"):
            assert await is_allowed(node, auth, f"update {path}", GRANT) is expected, (restriction, path)


async def test_denial_of_a_group_ignores_case_in_vault_mode(mode: str) -> None:
    node = await start(mode)
    group = (await node.ask("update", "identity/group", {"name": "Admins"}))["id"]
    auth = await token_with(node, rule("identity/*", ALL), rule("identity/group/name/ADMINS", "deny"))
    assert await is_allowed(node, auth, "read identity/group/name/Admins") is (mode == "off")
    with nullcontext() if mode == "off" else pytest.raises(PermissionDenied):
        await node.ask("update", f"identity/group/id/{group}", {"policies": "a"}, token=auth["client_token"])


async def test_child_is_bound_by_its_creators_denial_in_every_answer(mode: str) -> None:
    node = await start(mode)
    grants = rule("secret/*", ALL) + rule("auth/token/create", "update")
    creator = await token_with(node, grants, rule("secret/data/+/key", "deny"))
    child = await node.auth("auth/token/create", {"policies": "policy-0"}, token=creator["client_token"])
    unbound = await node.auth("auth/token/create", {"policies": "policy-0"})
    for _ in range(3):
        assert await is_allowed(node, unbound, "read secret/data/shop/key")
        assert await is_allowed(node, child, "read secret/data/shop/db")
    assert not await is_allowed(node, child, "read secret/data/shop/key")
    assert not await is_allowed(node, child, "delete secret/metadata/shop/key")
    query = {"accessor": child["accessor"], "path": "secret/data/shop/key"}
    assert "its creator" in (await node.ask("update", "sys/why-denied", query))["notes"][0]


async def test_constraint_ignores_the_case_of_a_role_but_not_of_its_mount(mode: str) -> None:
    node = await start(mode)
    constraint = rule("auth/Apps/role/Billing", "create update", 'denied_parameters = { "token_policies" = [] }')
    token = (await token_with(node, rule("auth/*", "create update"), constraint))["client_token"]
    for mount in ("Apps", "apps"):
        await node.ask("update", f"sys/auth/{mount}", {"type": "approle"})
    await node.ask("update", "auth/apps/role/billing", {"token_policies": "admin"}, token=token)
    with pytest.raises(PermissionDenied):
        await node.ask("update", "auth/Apps/role/billing", {"token_policies": "admin"}, token=token)


@pytest.mark.parametrize("vault_api", [False, True])
async def test_restriction_that_cannot_take_effect_is_rejected(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()
    network = 'bound_cidrs = ["10.0.0.0/8"]'
    useless = ["secret/data/*/db", "secret/data//db", " secret/data/db", "secret/data/../db", "a/{{identity.nam}}"]
    rejected = [
        *(rule(pattern, "deny") for pattern in useless),
        *(rule(pattern, "read", network) for pattern in (*useless, "secret/shop/*")),
        rule("a/{{identity.entity.aliases.auth_userpass_00000000.name}}", "deny"),
        rule("a", "read", 'min_wrapping_ttl = ""'),
        rule("a", "read", 'max_wrapping_ttl = ""'),
        rule("a", "list", 'list_scan_response_keys_filter_path = ""'),
        rule("a", "update", 'denied_parameters = { "" = [] }'),
    ]
    for text in rejected:
        with pytest.raises(InvalidArgument, match="line 1: "):
            await node.respond("update", "sys/policies/acl/app", {"policy": text}, vault_api=vault_api)
        assert not (await node.ask("update", "sys/policy-validate", {"policy": text}))["valid"], text
    both_versions = rule("secret/shop/*", "read", network) + rule("secret/data/shop/*", "read", network)
    for text in (*(rule(pattern, "read") for pattern in useless), both_versions, rule("secret/shop/*", "deny")):
        await node.respond("update", "sys/policies/acl/app", {"policy": text}, vault_api=vault_api)
        assert (await node.ask("update", "sys/policy-validate", {"policy": text}))["valid"], text


async def test_stored_empty_restriction_grants_nothing(mode: str) -> None:
    node = await start(mode)
    auth = await token_with(node, rule("secret/*", "read") + rule("secret/data/db", "read", 'min_wrapping_ttl = ""'))
    assert not await is_allowed(node, auth, "read secret/data/db")
    assert await is_allowed(node, auth, "read secret/data/other")
    assert await findings(node) == [("sys/policies/acl/policy-0", "warn")]


async def test_slash_in_a_value_needs_the_policys_permission(mode: str) -> None:
    node = await start(mode)
    path = "sys/policies/acl/app"
    policy = {"policy": rule("secret/data/{{identity.entity.metadata.project}}/*", "read")}
    request = "read secret/data/group/app/key"
    await node.ask("update", path, policy)
    auth = await log_in(node, "app", {"project": "group/app"})
    assert not await is_allowed(node, auth, request)
    await node.ask("update", path, policy | {SLASHES: True})
    assert await is_allowed(node, auth, request)

    # Terraform rewrites the text without the parameter.
    await node.ask("update", path, {"policy": policy["policy"] + "\n# edited"})
    assert (await node.ask("read", path))[SLASHES]
    assert await is_allowed(node, auth, request)

    # A node of the previous release rewrites the text, and does not know the parameter.
    await store_policy(node, "app", policy["policy"])
    assert not await is_allowed(node, auth, request)

    for operation, data in (("update", policy | {SLASHES: False}), ("delete", None)):
        await node.ask("update", path, policy | {SLASHES: True})
        await node.ask(operation, path, data)
        await node.ask("update", path, policy)
        assert SLASHES not in await node.ask("read", path)
        assert not await is_allowed(node, auth, request)


async def test_move_that_would_lift_a_restriction_is_rejected() -> None:
    node = await CoreNode().bootstrap()
    move = {"from": "secret", "to": "moved"}
    broad = rule("+/data/*", "read update")
    for grant, restriction in (
        (broad, rule("secret/data/prod/*", "deny")),
        (broad, rule("secret/prod/*", "deny")),
        (broad, rule("secret/data/prod/*", "read", 'bound_cidrs = ["10.0.0.0/8"]')),
        (rule("moved/data/{{identity.entity.name}}/*", "read"), rule("secret/data/prod/*", "deny")),
        (rule("sys/mounts/*", "delete"), rule("sys/mounts/secret", "deny")),
        (rule("other", "read"), broad + rule("secret/data/prod/*", "read")),
    ):
        await token_with(node, grant, restriction)
        with pytest.raises(FailedPrecondition, match="including policy-1"):
            await node.ask("update", "sys/remount", move)

    await token_with(node, broad, rule("secret/data/prod/*", "deny") + rule("moved/data/prod/*", "deny"))
    assert not (await node.respond("update", "sys/remount", move)).warnings
    await token_with(node, rule("moved/data/*", "read"), rule("moved/data/prod/*", "deny"))
    (warning,) = (await node.respond("update", "sys/remount", {"from": "moved", "to": "secret"})).warnings
    assert "do not apply to secret/" in warning


async def test_explanations_include_a_tokens_networks_and_its_entity(mode: str) -> None:
    node = await start(mode)
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("secret/*", "read")})
    await node.ask("update", "auth/token/roles/office", {"token_bound_cidrs": "10.0.0.0/8,fd00::/8"})
    bound = await node.auth("auth/token/create/office", {"policies": "app"})
    query = {"path": "secret/data/db", "accessor": bound["accessor"]}
    for address, reason in (("10.1.2.3", "allowed"), ("fd00::1", "allowed"), ("192.0.2.1", "token_network")):
        assert (await node.ask("update", "sys/why-denied", query | {"remote_address": address}))["reason"] == reason
    assert "10.0.0.0/8" in (await node.ask("update", "sys/why-denied", query))["notes"][0]

    auth = await log_in(node, "app", {})
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"disabled": True})
    assert not await is_allowed(node, auth, "read secret/data/db")
    assert (await node.ask("update", "sys/why-denied", query | {"accessor": auth["accessor"]}))["reason"] == "entity"


@pytest.mark.parametrize("policy", ["app", "root"])
async def test_explanations_agree_with_the_network_rules(mode: str, policy: str) -> None:
    node = await start(mode)
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("secret/*", "read") + rule("sys/*", "read")})
    office = {"cidrs": "10.0.0.0/8", "mode": "enforced", "force": True}
    await node.ask("update", "sys/network-rules/rule/db", office | {"path": "secret/db"})
    await node.ask("update", "sys/network-rules/rule/acl", office | {"path": "sys/policies/acl/app"})
    await node.ask("update", "sys/network-rules/rule/web", office | {"path": "secret/web", "mode": "staged"})

    async def explain(path: str, address: str) -> dict[str, Any]:
        return await node.ask("update", "sys/why-denied", {"path": path, "policies": policy, "remote_address": address})

    for path, name in (("secret/data/db", "db"), ("sys/policy/app", "acl")):  # by its object, and by its effect
        with pytest.raises(PermissionDenied, match="network rules"):
            await node.ask("read", path)
        assert (await explain(path, "192.0.2.1"))["reason"] == "network_rule"
        assert (await explain(path, "10.1.2.3"))["allowed"]
        assert f'network rule "{name}"' in (await explain(path, ""))["notes"][-1]
        holders = await node.ask("update", "sys/access-analysis/path", {"path": path})
        assert f'network rule "{name}"' in holders["notes"][-1]
    assert (await explain("secret/data/web", "192.0.2.1"))["allowed"]
