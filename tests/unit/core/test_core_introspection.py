"""Help and the OpenAPI document come from the declarations, and show what the token may see and no more."""

import json
from typing import Any

import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator
from support.node.core_node import CoreNode

from holdfast.core.sys.catalog import catalog_mounts
from holdfast.core.sys.introspection import DESCRIBED_MAX
from holdfast.proto.errors import NamespaceLocked, NotFound, PermissionDenied, Unauthenticated
from holdfast.server.plugins import load


async def node_with(policy: str = "") -> tuple[CoreNode, str]:
    """Return a node with two KV mounts, and a token with a policy."""
    node = await CoreNode(system=catalog_mounts(load([]))).bootstrap()
    await node.ask("update", "sys/mounts/team/web", {"type": "kv", "description": "the web team"})
    if not policy:
        return node, node.token
    await node.ask("update", "sys/policies/acl/mine", {"policy": policy})
    made = await node.auth("auth/token/create", {"policies": "mine"})
    return node, made["client_token"]


@pytest.mark.slow
async def test_full_openapi_document_is_valid_and_complete() -> None:
    node, _ = await node_with()
    found = await node.ask("read", "sys/internal/specs/openapi")
    assert json.loads(json.dumps(found)) == found
    once = {path: one for path, one in found["paths"].items() if not path.startswith("/team/web/")}
    OpenAPIV31SpecValidator(found | {"paths": once}).validate()
    path = found["paths"]["/team/web/data/{path}"]
    assert set(path) == {"description", "x-holdfast-mount", "parameters", "get", "post", "patch", "delete"}
    assert path["post"]["x-holdfast-capabilities"] == ["create or update"]
    schema = path["post"]["requestBody"]["content"]["application/json"]["schema"]
    assert schema["properties"]["options"]["properties"]["cas"]["type"] == "integer"
    assert path["get"]["parameters"][0]["name"] == "version"
    listed = found["paths"]["/secret/metadata/{path}"]["get"]
    assert {parameter["name"] for parameter in listed["parameters"]} >= {"after", "limit", "list"}
    assert "/sys/mounts/{path}" in found["paths"]
    assert "/auth/token/create" in found["paths"]
    ids = [one["operationId"] for path in found["paths"].values() for one in path.values() if "operationId" in one]
    assert len(ids) == len(set(ids))


@pytest.mark.parametrize(
    ("rule", "seen"),
    [
        ('path "team/web/data/x" { capabilities = ["read"] }', {"team/web/"}),
        ('path "team/*" { capabilities = ["list"] }', {"team/web/"}),
        ('path "+/web/metadata/*" { capabilities = ["list"] }', {"secret/", "team/web/"}),
        ('path "team/+/metadata/*" { capabilities = ["list"] }', {"team/web/"}),
        ('path "te*" { capabilities = ["read"] }', {"team/web/"}),
        ('path "*" { capabilities = ["read"] }', {"secret/", "team/web/"}),
        ('path "secret/*" { capabilities = ["deny"] }', set()),
        ('path "secretly/*" { capabilities = ["read"] }', set()),
        ('path "team" { capabilities = ["read"] }', set()),
    ],
)
async def test_a_token_sees_the_mounts_that_its_policies_reach(rule: str, seen: set[str]) -> None:
    node, token = await node_with(rule)
    mounts = await node.ask("read", "sys/internal/ui/mounts", token=token)
    assert set(mounts["secret"]) == seen
    document = await node.ask("read", "sys/internal/specs/openapi", token=token)
    for mount in ("secret/", "team/web/"):
        assert (f"/{mount}data/{{path}}" in document["paths"]) is (mount in seen)
        for path in (f"sys/internal/help/{mount}data/x", f"sys/internal/ui/mounts/{mount}data/x"):
            if mount in seen:
                await node.ask("read", path, token=token)
            else:
                with pytest.raises(PermissionDenied):
                    await node.ask("read", path, token=token)


@pytest.mark.parametrize("vault_api", [False, True])
@pytest.mark.parametrize(("options", "version"), [({}, "2"), ({"version": "1"}, "1"), ({"version": "2"}, "2")])
async def test_kv_mount_tells_clients_its_version(options: dict[str, str], version: str, vault_api: bool) -> None:
    node, _ = await node_with()
    await node.ask("update", "sys/mounts/cards", {"type": "kv", "options": options})
    mount = await node.ask("read", "sys/internal/ui/mounts/cards/a", vault_api=vault_api)
    assert mount["options"] == {"version": version}


async def test_a_token_sees_a_mount_that_it_reaches_by_a_template() -> None:
    node, _ = await node_with('path "team/web/data/{{identity.entity.name}}/*" { capabilities = ["read"] }')
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/ann", {"password": "correct horse", "token_policies": "mine"})
    auth = await node.auth("auth/userpass/login/ann", {"password": "correct horse"}, token="")
    seen = await node.ask("read", "sys/internal/ui/mounts", token=auth["client_token"])
    assert seen["secret"].keys() == {"team/web/"}
    path = "sys/internal/ui/mounts/team/web/data/x"
    assert (await node.ask("read", path, token=auth["client_token"]))["path"] == "team/web/"


async def test_help_describes_mount_and_path() -> None:
    node, _ = await node_with()
    mount = await node.ask("read", "sys/internal/help/team/web")
    assert (mount["mount"], mount["type"]) == ("team/web/", "kv")
    assert "Versioned secrets" in mount["help"]
    assert "metadata/{path...}" in mount["help"]
    path = await node.ask("read", "sys/internal/help/team/web/metadata/a/b")
    assert [one["pattern"] for one in path["paths"]] == ["metadata/{path...}"]
    written = path["paths"][0]["operations"]["update"]
    assert written["capabilities"] == ["create or update"]
    assert written["members"]["delete_version_after"]["type"] == "duration"
    assert "## UPDATE  (needs create or update)" in path["help"]
    assert "max_versions (integer)" in path["help"]
    with pytest.raises(NotFound):
        await node.ask("read", "sys/internal/help/team/web/nothing/here")
    token = (await node.ask("read", "sys/internal/help/auth/token/create"))["help"]
    assert "(boolean, default: true)" in token, "as it is typed"


async def test_help_says_no_token_only_where_none_is_needed() -> None:
    node, _ = await node_with()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    login = await node.ask("read", "sys/internal/help/auth/userpass/login/alice")
    assert "(needs no token)" in login["help"]
    for path in ("sys/internal/ui/mounts", "sys/internal/specs/openapi"):
        text = (await node.ask("read", f"sys/internal/help/{path}"))["help"]
        assert "(needs a token, but no capability on this path)" in text, path


async def test_openapi_covers_single_mount_and_truncates_many_with_warning() -> None:
    node, _ = await node_with()
    one = await node.ask("read", "sys/internal/specs/openapi", {"mount": "team/web/"})
    assert {path.split("/")[1] for path in one["paths"]} == {"team"}
    with pytest.raises(NotFound):
        await node.ask("read", "sys/internal/specs/openapi", {"mount": "nothing"})
    for number in range(DESCRIBED_MAX):
        if number == DESCRIBED_MAX - 10:
            assert not (await node.core.handle(node.request("read", "sys/internal/specs/openapi"))).warnings
        await node.ask("update", f"sys/mounts/many-{number}", {"type": "kv"})
    whole = await node.core.handle(node.request("read", "sys/internal/specs/openapi"))
    assert "are described" in whole.warnings[0]


async def test_core_paths_operations_and_parameters_have_help() -> None:
    """The conformance kit checks the engines; this checks the system mounts."""
    node, _ = await node_with()
    bare: list[Any] = []
    for mount in ("sys", "auth/token", "sys/policies/acl", "sys/capabilities-self", "sys/internal"):
        for path in (await node.ask("read", f"sys/internal/help/{mount}"))["paths"]:
            bare += [(mount, path["pattern"])] if not path["help"] else []
            for name, operation in path["operations"].items():
                bare += [(mount, path["pattern"], name)] if not operation["help"] else []
                bare += [(mount, name, member) for member, one in operation["members"].items() if not one["help"]]
    assert not bare


async def test_mount_lookup_needs_only_visibility_and_consumes_no_token_use() -> None:
    node, _ = await node_with()
    await node.ask("update", "sys/policies/acl/mine", {"policy": 'path "team/web/data/x" { capabilities = ["read"] }'})
    asked = {"policies": "mine", "no_default_policy": True, "num_uses": 1}
    token = await node.token_by("auth/token/create", asked)
    for _ in range(3):
        found = await node.ask("read", "sys/internal/ui/mounts/team/web/data/x", token=token)
        assert (found["path"], found["token_uses_limited"]) == ("team/web/", True)
    unlimited = await node.ask("read", "sys/internal/ui/mounts/team/web/data/x")
    assert unlimited["token_uses_limited"] is False
    with pytest.raises(PermissionDenied):
        await node.ask("read", "sys/internal/ui/mounts/secret/x", token=token)
    with pytest.raises(PermissionDenied):
        await node.ask("read", "sys/mounts", token=token)  # this consumes the use
    with pytest.raises(Unauthenticated):
        await node.ask("read", "sys/internal/ui/mounts/team/web/data/x", token=token)


async def test_mounts_help_and_openapi_need_no_grant_and_are_filtered_by_token() -> None:
    node, _ = await node_with('path "team/web/data/x" { capabilities = ["read"] }')
    token = await node.token_by("auth/token/create", {"policies": "mine", "no_default_policy": True, "num_uses": 1})
    mounts = await node.ask("read", "sys/internal/ui/mounts", token=token)
    assert (set(mounts["secret"]), mounts["auth"]) == ({"team/web/"}, {})
    document = await node.ask("read", "sys/internal/specs/openapi", token=token)
    assert {path.split("/")[1] for path in document["paths"]} == {"team"}
    assert (await node.ask("read", "sys/internal/help/team/web", token=token))["mount"] == "team/web/"
    with pytest.raises(PermissionDenied):
        await node.ask("read", "sys/internal/help/secret", token=token)

    await node.ask("update", "sys/namespaces/shop")
    inner = await node.auth("auth/token/create", {"policies": "default"}, namespace="shop")
    for path in ("ui/mounts", "specs/openapi", "help/cubbyhole"):
        with pytest.raises(Unauthenticated):
            await node.ask("read", f"sys/internal/{path}", token="")
        with pytest.raises(PermissionDenied):
            await node.ask("read", f"sys/internal/{path}", token=inner["client_token"])


async def test_mount_lookup_resolves_namespace_prefix() -> None:
    node, _ = await node_with()
    await node.ask("update", "sys/namespaces/shop")
    await node.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "1"}}, namespace="shop")
    found = await node.ask("read", "sys/internal/ui/mounts/shop/kv/a/b")
    assert (found["path"], found["options"]) == ("shop/kv/", {"version": "1"})
    inside = await node.ask("read", "sys/internal/ui/mounts/kv/a/b", namespace="shop")
    assert inside["path"] == "kv/"
    assert (await node.ask("read", "sys/internal/help/shop/kv/a/b"))["mount"] == "kv/"
    await node.ask("update", "sys/namespaces/api-lock/lock/shop")
    with pytest.raises(NamespaceLocked):
        await node.ask("read", "sys/internal/ui/mounts/shop/kv/a/b")
