"""A wildcard grants a route that Vault lacks only together with Vault's route for the same effect."""

import base64
import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from support.node import declared
from support.node.core_node import CoreNode

from holdfast.core.mounts.router import MatchedPath
from holdfast.core.plugin import Operation
from holdfast.core.plugin.effects import Effect
from holdfast.core.policy.effects import declared_effects
from holdfast.core.policy.extensions import extension_of
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import DENIED_BY_POLICIES, FailedPrecondition, HoldfastError, NotFound, PermissionDenied

ALL = "create read update patch delete list sudo"
KEY = {"private_key": base64.b64encode(bytes(32)).decode()}


def rule(path: str, capabilities: str = ALL, more: str = "") -> str:
    listed = ", ".join(f'"{capability}"' for capability in capabilities.split())
    return f'path "{path}" {{ capabilities = [{listed}]\n{more} }}\n'


async def token_with(node: CoreNode, *rules: str) -> str:
    await node.ask("update", "sys/policies/acl/app", {"policy": "".join(rules)})
    return await node.token_by("auth/token/create", {"policies": ["app"], "no_default_policy": True})


async def is_denied(node: CoreNode, token: str, operation: str, path: str, data: Any = None, **more: Any) -> bool:
    try:
        await node.ask(operation, path, data, token=token, **more)
    except HoldfastError as error:
        is_by_effect = isinstance(error, PermissionDenied) and "the effect" in str(error)
        return is_by_effect or error.details == DENIED_BY_POLICIES
    return False


async def transit_node() -> CoreNode:
    node = await CoreNode(engines=[TransitEngine(), PkiEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit")
    await node.ask("update", "transit/keys/orders")
    return node


class Case(NamedTuple):
    """A request on a route that Vault lacks. wildcard, named: patterns that match its path."""

    operation: str
    path: str
    data: dict[str, Any]
    wildcard: str
    named: str
    canonical: list[str]


class _Captures(dict[str, str]):
    def __missing__(self, name: str) -> str:
        return "sign" if name == "operation" else "obj"


def _cases(mounts: list[Any], table: dict[str, Any]) -> Iterator[Case]:
    for mount in mounts:
        for path_spec in mount.specs:
            relative = Effect("", f"read {path_spec.pattern}").path(_Captures())
            fields = {part.strip("{.}"): _Captures()[part.strip("{.}")] for part in path_spec.pattern.split("/")}
            found = MatchedPath(path_spec, fields, (), "", mount.path, table.get(mount.path))
            if path_spec.unauthenticated or (extension := extension_of(found.endpoint)) is None:
                continue
            segments = (mount.path + relative).rstrip("/").split("/")
            at = segments.index(extension.marker[1])
            for operation, spec in path_spec.operations.items():
                effects = declared_effects(found, spec, operation, {}, extension)
                canonical = [one.full_path(mount.path) + "/" * (one.operation is Operation.LIST) for one in effects]
                end = "/" * (operation is Operation.LIST)
                if canonical and operation is not Operation.CREATE:
                    wildcard = "/".join([*segments[:at], "+", *segments[at + 1 :]]) + end
                    named = "/".join(segments[: at + 1]) + "*"
                    data = declared.fitting(spec.fields)
                    yield Case(operation.value, "/".join(segments), data, wildcard, named, canonical)


@pytest.mark.parametrize("namespace", declared.NAMESPACES)
async def test_requests_and_queries_agree_on_every_extension_route(namespace: str) -> None:
    node = await declared.product(declared.Recorder())
    await node.ask("update", "transit/keys/obj", namespace=namespace)
    await node.ask("update", "auth/approle/role/obj", {"token_ttl": 60}, namespace=namespace)
    prefix = f"{namespace}/".lstrip("/")
    mounts = await declared.mounted(node, namespace)
    cases = list(_cases([mount for mount in mounts if mount.path != "secret/"], await declared.table(node, namespace)))
    assert len(cases) > 50

    async def check(case: Case, rules: list[str], *, is_allowed: bool) -> None:
        if case.path == "sys/access-analysis/folder":  # its handler also requires the right to search
            rules = [*rules, rule(f"{prefix}sys/audit-search")]
        token = await token_with(node, *rules)
        query = {"token": token, "paths": [prefix + case.path + "/" * (case.operation == "list")]}
        listed = (await node.ask("update", "sys/capabilities", query))["capabilities"]
        assert (case.operation in listed) is is_allowed, case
        query = {"policies": ["app"], "operation": case.operation, "path": prefix + case.path}
        assert (await node.ask("update", "sys/why-denied", query))["allowed"] is is_allowed, case
        is_refused = await is_denied(node, token, case.operation, case.path, case.data, namespace=namespace)
        assert is_refused is not is_allowed, case
        with contextlib.suppress(NotFound):  # in case the request deleted it
            await node.ask("update", "transit/recover/obj", namespace=namespace)

    for case in cases:
        wildcard, grants = rule(prefix + case.wildcard), [rule(prefix + path) for path in case.canonical]
        for index, path in enumerate(case.canonical):
            others = grants[:index] + grants[index + 1 :]
            await check(case, [wildcard, *others, rule(prefix + path, "sudo")], is_allowed=False)
        await check(case, [wildcard, *grants], is_allowed=True)
        await check(case, [rule(prefix + case.named)], is_allowed=True)


@pytest.mark.parametrize(
    ("pattern", "is_named"),
    [
        ("transit/versions/versions", True),
        ("transit/versions/*", True),
        ("transit/versions*", True),
        ("+/versions/+", True),
        ("transit/ver*", False),
        ("transit/+/versions", False),
        ("+/+/+", False),
    ],
)
async def test_a_rule_names_a_route_by_spelling_out_its_segment(pattern: str, *, is_named: bool) -> None:
    node = await transit_node()
    await node.ask("update", "transit/keys/versions")
    token = await token_with(node, rule(pattern, "update"))
    assert await is_denied(node, token, "update", "transit/versions/versions") is not is_named


async def test_an_encrypting_token_cannot_install_its_own_key() -> None:
    node = await transit_node()
    token = await token_with(node, rule("transit/+/orders", "update"), rule("transit/keys/*", "read"))
    with pytest.raises(PermissionDenied, match=r"keys/<name>/rotate.*name the request's path"):
        await node.ask("update", "transit/versions/orders", KEY, token=token)


async def test_cached_decision_is_invalidated_with_canonical_route_grant() -> None:
    node = await transit_node()
    wildcard = rule("transit/+/orders", "update")
    token = await token_with(node, wildcard, rule("transit/keys/orders/rotate", "update"))
    await node.ask("update", "transit/keys/other")
    for _ in range(3):
        await node.ask("update", "transit/versions/orders", token=token)
    assert await is_denied(node, token, "update", "transit/versions/orders", {"enabled": False})
    assert await is_denied(node, token, "update", "transit/versions/orders", KEY)
    await token_with(node, wildcard)
    assert await is_denied(node, token, "update", "transit/versions/orders")


@pytest.mark.parametrize(("operation", "data"), [("update", KEY), ("delete", {})])
async def test_a_wildcard_obeys_the_protections_of_a_key_from_vaults_api(operation: str, data: Any) -> None:
    node = await transit_node()
    token = await token_with(node, rule("transit/*"))
    with pytest.raises(FailedPrecondition, match="names versions/"):
        await node.ask(operation, "transit/versions/orders", data, token=token)
    await node.ask("update", "transit/versions/azure", token=token)
    await node.ask(operation, "transit/versions/azure", data, token=token)
    await node.ask(operation, "transit/versions/orders", data, token=await token_with(node, rule("transit/versions/*")))


async def test_a_wildcard_deletes_a_key_with_deletion_allowed() -> None:
    node = await transit_node()
    await node.ask("update", "transit/keys/orders/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/versions/orders", token=await token_with(node, rule("transit/*", "delete")))


async def test_a_wildcard_needs_the_role_of_a_managed_certificate_for_its_key() -> None:
    node = await transit_node()
    await node.ask("update", "sys/mounts/pki", {"config": {"max_lease_ttl": "87600h"}})
    await node.ask("update", "pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": "87600h"})
    await node.ask("update", "pki/roles/web", {"allow_any_name": True, "key_type": "ec"})
    await node.ask("update", "pki/managed/certificates/a", {"issuer": "web", "subject": "CN=a.test", "key_type": "ec"})
    signing = {"algorithm": "ES256", "value": base64.b64encode(bytes(32)).decode()}
    for request in (("read", "pki/managed/private/a/1", {}), ("update", "pki/managed/jose/sign/a", signing)):
        assert await is_denied(node, await token_with(node, rule("pki/*"), rule("pki/issue/web", "deny")), *request)
        assert await is_denied(node, await token_with(node, rule("pki/*", "read list")), *request)
        await node.ask(*request, token=await token_with(node, rule("pki/*")))
        await node.ask(*request, token=await token_with(node, rule("pki/managed/*"), rule("pki/issue/web", "deny")))


async def test_a_wildcard_gives_sudo_only_if_the_canonical_route_has_it() -> None:
    node = await transit_node()
    request = "update", "auth/token/access-key", {"policies": ["admin"]}
    await node.ask(*request, token=await token_with(node, rule("auth/token/*")))
    token = await token_with(node, rule("auth/token/*"), rule("auth/token/create", "update"))
    with pytest.raises(HoldfastError, match="polic"):
        await node.ask(*request, token=token)


async def test_an_approval_for_deletions_covers_a_purge_by_the_same_wildcard() -> None:
    node = await transit_node()
    await node.ask("update", "secret/data/a", {"data": {"a": "b"}})
    factor = 'controlled_capabilities = ["delete"]\n identity { group_names = ["leads"]\n approvals = 1 }'
    token = await token_with(node, rule("secret/*", ALL, f'control_group = {{ factor "leads" {{ {factor} }} }}'))
    assert await is_denied(node, token, "update", "secret/purge/a")


@pytest.mark.parametrize("more", [{}, {"filtered": True}, {"details": True}])
async def test_a_recursive_list_omits_readable_secrets_in_unlistable_folders(more: dict[str, bool]) -> None:
    node = await transit_node()
    for name in ("top", "app/db"):
        await node.ask("update", f"secret/data/{name}", {"data": {"a": "b"}})
    token = await token_with(node, rule("secret/metadata/", "list"), rule("secret/data/*", "read"))
    listed = await node.ask("list", "secret/metadata/", {"recursive": True, **more}, token=token, vault_api=True)
    assert listed["keys"] == ["top"]


@pytest.mark.parametrize("path", ["secret/import/app/db", "secret/import"])
async def test_wildcard_imports_only_writable_secrets(path: str) -> None:
    node = await transit_node()
    secret = {"versions": [{"version": 1, "data": {"a": "b"}}]}
    request = "update", path, secret if path.endswith("db") else {"secrets": [{"path": "app/db", **secret}]}
    wildcards = rule("secret/+/app/db", "update sudo") + rule("secret/+", "update sudo")
    with pytest.raises(PermissionDenied, match=r"effect secret\.write"):  # Vault needs create on data/app/db
        await node.ask(*request, token=await token_with(node, wildcards))
    await node.ask(*request, token=await token_with(node, wildcards, rule("secret/data/app/*", "create")))
