"""Every built-in route declares its effects, and a restriction on a canonical route holds on the other routes.

The cases for effects that follow from the path are generated from the declarations. No role or configuration exists in
the mounts, so no handler reaches an external system.
"""

import itertools
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from support.node import declared
from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node

from holdfast.core.plugin import Operation, OperationSpec
from holdfast.core.plugin.effects import Check, Effect, RouteEffect
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import DENIED_BY_POLICIES, HoldfastError, InvalidArgument, PermissionDenied
from holdfast.server.plugins import load

ALL = '["create", "read", "update", "patch", "delete", "list", "sudo"]'
DENY = '["deny"]'


def rule(path: str, capabilities: str = ALL, more: str = "") -> str:
    return f'path "{path}" {{ capabilities = {capabilities}\n{more} }}\n'


async def token_with(node: CoreNode, policy: str) -> str:
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    return await node.token_by("auth/token/create", {"policies": ["app"], "no_default_policy": True})


async def is_denied(node: CoreNode, policy: str, operation: str, path: str, data: dict[str, Any] | None = None) -> bool:
    """Return whether the policy denies the request. Other errors, and a handler's own denials, count as allowed."""
    token = await token_with(node, policy)
    try:
        await node.ask(operation, path, data, token=token)
    except HoldfastError as error:
        is_by_effect = isinstance(error, PermissionDenied) and "the effect" in str(error)
        return is_by_effect or error.details == DENIED_BY_POLICIES
    return False


async def why_denied(node: CoreNode, operation: str, path: str, data: dict[str, Any] | None = None) -> Any:
    query = {"policies": ["app"], "operation": operation, "path": path, "parameters": data or {}}
    return await node.ask("update", "sys/why-denied", query)


async def test_every_route_declares_its_effects_or_is_the_sole_route() -> None:
    system = await declared.mounted(await declared.product(declared.Recorder()), "")
    engines = {mount.path: mount.engine for mount in system if mount.kind == "system"}
    engines |= {f"{plugin.kind} {plugin.type}": plugin.engine for plugin in load(())}
    for name, engine in engines.items():
        paths, sole_routes = engine.paths(), set(getattr(engine, "sole_routes", ()))
        undeclared = {
            spec.pattern
            for spec in paths
            if not spec.unauthenticated
            and not all(operation.effects or operation.imports for operation in spec.operations.values())
        }
        assert not undeclared - sole_routes, f"{name}: use `with_effects` or `sole_routes` (core/plugin/effects.py)"
        assert not sole_routes - {spec.pattern for spec in paths}, f"{name}: `sole_routes` names a missing path"


class Case(NamedTuple):
    """A request on a second route, and the canonical path of one of its effects."""

    operation: str
    path: str
    data: dict[str, Any]
    canonical: str
    check: Check


class _Captures(dict[str, str]):
    def __missing__(self, name: str) -> str:
        return "obj"


def _case(mount: str, spec: OperationSpec, declaration: RouteEffect) -> Case:
    effect, via = declaration.effect, declaration.via
    path = Effect("", via.route).path(_Captures({name: f"{prefix}obj" for name, prefix in via.prefixes.items()}))
    canonical = effect.path(_Captures(via.fixed))
    canonical = canonical[1:] if canonical.startswith("/") else mount + canonical
    canonical += "/" if effect.operation is Operation.LIST else ""
    operation = via.route.partition(" ")[0]
    return Case(operation, (mount + path).rstrip("/"), declared.fitting(spec.fields), canonical, via.check)


def _cases(mounts: list[Any]) -> Iterator[Case]:
    for mount in mounts:
        for path in mount.specs:
            for operation, spec in path.operations.items():
                for one in spec.effects if operation is not Operation.CREATE else ():
                    if not one.via.in_handler and one.via.route != one.effect.route:
                        yield _case(mount.path, spec, one)


async def test_denial_applies_to_every_equivalent_route_and_narrow_grant_suffices() -> None:
    plugins = [plugin for plugin in load(()) if plugin.type not in ("kv", "transit", "pki")]
    node = await CoreNode(
        engines=[plugin.engine for plugin in plugins if plugin.kind == "secret"],
        methods=[plugin.engine for plugin in plugins if plugin.kind == "auth"],
    ).bootstrap()
    for plugin in plugins:
        await node.ask("update", f"sys/{'auth' if plugin.kind == 'auth' else 'mounts'}/{plugin.type}")
    cases = list(_cases([mount for mount in await declared.mounted(node, "") if mount.path != "secret/"]))
    assert len(cases) > 90
    for case in cases:
        request = case.operation, case.path, case.data
        own = rule(case.path + ("/" if case.operation == "list" else ""))
        assert await is_denied(node, rule("*") + rule(case.canonical, DENY), *request), case
        explanation = await why_denied(node, *request)
        assert (explanation["allowed"], explanation["deciding_path"]) == (False, case.canonical), case
        assert not await is_denied(node, own, *request), case
        assert (await why_denied(node, *request))["allowed"], case
        is_restricted = case.check is Check.UNRESTRICTED
        assert await is_denied(node, own + rule(case.canonical, DENY), *request) is is_restricted, case


async def test_explanation_of_a_path_in_a_child_namespace_equals_that_in_the_callers_own() -> None:
    plugins = [plugin for plugin in load(()) if plugin.type in ("approle", "transit")]
    node = await CoreNode(
        engines=[plugin.engine for plugin in plugins if plugin.kind == "secret"],
        methods=[plugin.engine for plugin in plugins if plugin.kind == "auth"],
    ).bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for child, path in itertools.product(("", "team/"), ("sys/auth/approle", "sys/mounts/transit")):
        await node.ask("update", child + path)
    mounts = [mount for mount in await declared.mounted(node, "") if mount.path != "secret/"]
    shared = ("sys/re", "sys/leases/", "identity/", "auth/approle/", "transit/")
    cases = [case for case in _cases(mounts) if case.path.startswith(shared)]
    assert len(cases) > 30
    for case in cases:
        answers = []
        for child in ("", "team/"):
            token = await token_with(node, rule(f"{child}*") + rule(child + case.canonical, DENY))
            why = await why_denied(node, case.operation, child + case.path, case.data)
            listed = await node.ask("update", "sys/capabilities", {"token": token, "paths": [child + case.path]})
            deciding = why["deciding_path"].removeprefix(child)
            answers.append((why["allowed"], deciding, why["effects_not_evaluated"], listed["capabilities"]))
        assert answers[0] == answers[1], case


async def _node() -> CoreNode:
    methods = [plugin.engine for plugin in load(()) if plugin.type in ("approle", "userpass")]
    node = await CoreNode(engines=[PkiEngine()], methods=methods).bootstrap()
    for path in ("auth/approle", "auth/userpass", "mounts/pki"):
        await node.ask("update", f"sys/{path}")
    return node


async def test_parameter_constraints_hold_on_the_paths_for_single_parameters() -> None:
    node = await _node()
    await node.ask("update", "auth/approle/role/web", {"token_policies": "web"})
    no_admin = 'denied_parameters = { token_policies = ["admin"]\n secret_id_ttl = [] }'
    policy = rule("auth/*") + rule("auth/approle/role/+", ALL, no_admin) + rule("auth/userpass/users/+", ALL, no_admin)
    for path in ("approle/role/web/policies", "approle/role/WEB/policies", "userpass/users/bob/policies"):
        assert await is_denied(node, policy, "update", f"auth/{path}", {"policies": "Admin"}), path
        assert not await is_denied(node, policy, "update", f"auth/{path}", {"policies": "web"}), path
    assert await is_denied(node, policy, "delete", "auth/approle/role/web/secret-id-ttl")
    assert not await is_denied(node, policy, "delete", "auth/approle/role/web/token-ttl")


async def test_a_user_changes_only_their_own_password() -> None:
    node = await _node()
    await node.ask("update", "auth/userpass/users/bob", {"password": "old password"})
    token = await token_with(node, rule("auth/userpass/users/*", DENY) + rule("auth/userpass/users/bob/password"))
    await node.ask("update", "auth/userpass/users/bob/password", {"password": "new password"}, token=token)
    assert await node.token_by("auth/userpass/login/bob", {"password": "new password"})


async def test_another_letter_case_does_not_avoid_a_denial() -> None:
    node = await _node()
    policy = rule("sys/policy/*") + rule("sys/policies/acl/admin", DENY)
    assert await is_denied(node, policy, "update", "sys/policy/Admin", {"policy": rule("*")})
    assert not (await why_denied(node, "update", "sys/policy/Admin"))["allowed"]


@pytest.mark.parametrize("kind", ["entity", "group"])
@pytest.mark.parametrize("key", ["id", "name"])
async def test_a_rule_on_an_id_or_a_name_holds_on_every_identity_route(kind: str, key: str) -> None:
    node = await _node()
    admin, other = [await node.ask("update", f"identity/{kind}", {"name": name}) for name in ("admin", "other")]
    protected = f"identity/{kind}/{key}/{admin[key]}"

    def requests(target: dict[str, str]) -> Iterator[tuple[str, str, dict[str, Any]]]:
        for by in ("id", "name"):
            yield "update", f"identity/{kind}", {by: target[by], "policies": "admin"}
            yield "update", f"identity/{kind}/{by}/{target[by]}", {"policies": "admin"}
            yield "read", f"identity/{kind}/{by}/{target[by]}", {}
            yield "update", f"identity/lookup/{kind}", {by: target[by]}
        yield "update", f"identity/{kind}/id/{target['id']}", {"name": "renamed"}
        if kind == "entity":
            yield "update", "identity/entity/batch-delete", {"entity_ids": [target["id"]]}
            yield "update", "identity/entity/merge", {"to_entity_id": target["id"], "from_entity_ids": [other["id"]]}
            yield "update", "identity/entity/merge", {"to_entity_id": other["id"], "from_entity_ids": [target["id"]]}
        for by in ("id", "name"):
            yield "delete", f"identity/{kind}/{by}/{target[by]}", {}

    for request in requests(admin):
        assert await is_denied(node, rule("identity/*") + rule(protected, DENY), *request), request
    constrained = rule("identity/*") + rule(protected, ALL, "allowed_parameters = { metadata = [] }")
    assert await is_denied(node, constrained, "update", f"identity/{kind}", {"id": admin["id"], "policies": "admin"})
    assert not await is_denied(node, constrained, "update", f"identity/{kind}", {"name": "admin", "metadata": {}})
    for request in requests(other):
        assert not await is_denied(node, rule(request[1]) + rule(protected, DENY), *request), request


async def test_the_default_policy_does_not_stop_an_administrator_from_merging_their_own_entity() -> None:
    node = await _node()
    await node.ask("update", "sys/policies/acl/admin", {"policy": rule("identity/*")})
    await node.ask("update", "auth/userpass/users/bob", {"password": "a password", "policies": "admin"})
    login = await node.auth("auth/userpass/login/bob", {"password": "a password"})
    data = {
        "to_entity_id": login["entity_id"],
        "from_entity_ids": [(await node.ask("update", "identity/entity"))["id"]],
    }
    await node.ask("update", "identity/entity/merge", data, token=login["client_token"])


async def test_an_approval_that_both_routes_require_is_needed_only_once() -> None:
    node = await _node()
    group = await node.ask("update", "identity/group", {"name": "web"})
    await node.ask("update", "auth/userpass/users/ann", {"password": "a password", "policies": "approve"})
    await node.ask("update", "sys/policies/acl/approve", {"policy": rule("sys/control-group/authorize")})
    approver = await node.auth("auth/userpass/login/ann", {"password": "a password"})
    await node.ask("update", "identity/group", {"name": "leads", "member_entity_ids": [approver["entity_id"]]})
    approval = 'control_group = { factor "leads" { identity { group_names = ["leads"]\n approvals = 1 } } }'
    policy = rule("identity/group/id/*", ALL, approval) + rule("identity/group/name/*", ALL, approval)
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    await node.ask("update", "auth/userpass/users/bob", {"password": "a password", "policies": "app"})
    token = await node.token_by("auth/userpass/login/bob", {"password": "a password"})
    request = node.request("update", f"identity/group/id/{group['id']}", {"policies": "web"}, token=token)
    pending = (await node.core.handle(request)).wrap_info
    assert pending is not None
    accessor = {"accessor": pending["accessor"]}
    await node.ask("update", "sys/control-group/authorize", accessor, token=approver["client_token"])
    await node.ask("update", "sys/wrapping/unwrap", token=pending["token"])
    assert (await node.ask("read", "identity/group/name/web"))["policies"] == ["web"]


@pytest.mark.parametrize("kind", ["entity", "group"])
async def test_a_rule_on_an_alias_holds_when_the_body_names_the_alias(kind: str) -> None:
    node = await _node()
    owner = await node.ask("update", f"identity/{kind}", {"type": "external"} if kind == "group" else {})
    accessor = (await node.ask("read", "sys/auth/userpass"))["accessor"]
    data = {"name": "bob", "mount_accessor": accessor, "canonical_id": owner["id"]}
    path = f"identity/{kind}-alias"
    alias = await node.ask("update", path, data)
    for body in (data, {"id": alias["id"], "name": "eve"}):
        assert await is_denied(node, rule(path) + rule(f"{path}/id/{alias['id']}", DENY), "update", path, body)
        assert not await is_denied(node, rule(path), "update", path, body)


@pytest.mark.parametrize(
    ("source", "target", "protected"),
    [
        ("pki", "moved", "sys/mounts/pki"),
        ("pki", "moved", "sys/mounts/moved"),
        ("auth/approle", "auth/moved", "sys/auth/approle"),
        ("auth/approle", "auth/moved", "sys/auth/moved"),
    ],
)
async def test_a_remount_obeys_the_rules_on_both_mount_paths(source: str, target: str, protected: str) -> None:
    node, request = await _node(), ("update", "sys/remount", {"from": source, "to": target})
    assert await is_denied(node, rule("sys/remount") + rule(protected, DENY), *request)
    assert (await why_denied(node, *request))["effects_not_evaluated"]
    await node.ask(*request, token=await token_with(node, rule("sys/remount")))


async def test_a_rule_on_an_issuer_or_key_holds_for_every_reference() -> None:
    node = await _node()
    data = {"common_name": "CA", "key_type": "ec", "issuer_name": "ca", "key_name": "ca"}
    root = await node.ask("update", "pki/root/generate/internal", data)
    requests = [
        ("update", "issuer", "", {"usage": "read-only"}),
        ("patch", "issuer", "", {"usage": "read-only"}),
        ("update", "issuer", "/revoke", {}),
        ("delete", "issuer", "", {}),
        ("update", "key", "", {"key_name": "other"}),
        ("delete", "key", "", {}),
    ]
    for operation, kind, suffix, body in requests:
        references = ("default", "ca", root[f"{kind}_id"])
        for protected in references:
            policy = rule("pki/*") + rule(f"pki/{kind}/{protected}{suffix}", DENY)
            for used in references:
                assert await is_denied(node, policy, operation, f"pki/{kind}/{used}{suffix}", body), (operation, used)
            assert operation != "delete" or await is_denied(node, policy, "delete", "pki/root")
    await node.ask("delete", "pki/root", token=await token_with(node, rule("pki/root")))


@pytest.mark.parametrize("verb", ["renew", "revoke"])
async def test_a_rule_on_a_lease_holds_when_the_body_names_the_lease(verb: str) -> None:
    rig = await lease_node()
    node, lease_id = rig, (await issue_lease(rig)).lease_id
    data = {"lease_id": lease_id}
    for path in (f"sys/leases/{verb}", f"sys/{verb}"):
        assert await is_denied(node, rule("sys/*") + rule(f"sys/leases/{verb}/{lease_id}", DENY), "update", path, data)
        assert await is_denied(node, rule(path) + rule(f"sys/leases/{verb}/{lease_id}", DENY), "update", path, data)
        with pytest.raises(InvalidArgument, match="differs"):
            await node.ask("update", f"{path}/granted/lease", data)
    only_the_body = rule(f"sys/leases/{verb}") + rule(f"sys/leases/{verb}/other/*", DENY)
    await node.ask("update", f"sys/leases/{verb}", data, token=await token_with(node, only_the_body))


@pytest.mark.parametrize("verb", ["renew", "revoke"])
@pytest.mark.parametrize("folder", ["sys/leases", "sys"])
async def test_rule_that_names_a_lease_path_decides_although_a_wildcard_matches_too(verb: str, folder: str) -> None:
    node, path = await lease_node(), f"{folder}/{verb}"
    for wildcard in ("*", "sys/*", "sys/+/*", "unrelated"):
        data = {"lease_id": (await issue_lease(node)).lease_id}
        policy = rule(wildcard) + rule(path) + rule(f"sys/leases/{verb}/*", '["read"]')
        await node.ask("update", path, data, token=await token_with(node, policy))


async def test_why_denied_recognizes_other_spellings_and_sudo() -> None:
    node = await _node()
    no_admin = rule("auth/approle/role/web", ALL, 'denied_parameters = { token_policies = ["admin"] }')
    await token_with(node, no_admin + rule("sys/auth/*", '["read"]'))
    assert (await why_denied(node, "update", "auth/approle/role/web", {"policies": "Admin"}))["reason"] == "parameter"
    assert (await why_denied(node, "read", "sys/auth/approle"))["reason"] == "missing_sudo"


async def test_a_cached_read_by_id_obeys_a_rule_on_the_new_name() -> None:
    node = await _node()
    path = f"identity/entity/id/{(await node.ask('update', 'identity/entity', {'name': 'bob'}))['id']}"
    token = await token_with(node, rule("identity/entity/id/*") + rule("identity/entity/name/admin", DENY))
    for _ in range(3):
        await node.ask("read", path, token=token)
    await node.ask("update", path, {"name": "admin"})
    for _ in range(3):
        with pytest.raises(PermissionDenied, match=r"entity\.read"):
            await node.ask("read", path, token=token)
