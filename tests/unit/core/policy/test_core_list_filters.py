"""`list_scan_response_keys_filter_path`: its syntax, and the routes that `test_filtered_lists.py` does not generate."""

import asyncio
import itertools
from typing import Any

import pytest
from support.clients.azure_in_process import new_vault
from support.node import declared
from support.node.attention import attention_paths
from support.node.kv import KvNode, list_rule, rule
from support.node.subscriptions import event_node
from support.virtual.work_meter import WorkMeter

from holdfast.core.pipeline.filtered_lists import filter_response
from holdfast.core.plugin import Operation, Response
from holdfast.core.policy.list_filter import ListFilter
from holdfast.core.policy.rules import read
from holdfast.core.watch import Changed
from holdfast.core.watch.subject import Visibility
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.kv.watch_events import WatchedSecrets
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

READ = '"read"'


async def keys(node: KvNode, path: str, token: str, **data: Any) -> list[str]:
    return sorted((await node.ask("list", path, data, token=token))["keys"])


async def page_through(node: KvNode, path: str, token: str, limit: int, **options: Any) -> list[str]:
    """Page as a client that stops at the first short page, and check that no response names another entry."""
    names: list[str] = []
    while True:
        data = {"limit": limit, **({"after": names[-1]} if names else {})}
        response = await node.respond("list", path, data, token=token, **options)
        page = (response.data or {})["keys"]
        assert list((response.data or {}).get("key_info", page)) == page
        assert all(f'"{page[-1]}"' in warning for warning in response.warnings)
        names += page
        if len(page) < limit:
            return sorted(names)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (list_rule("a/*", capabilities=READ), 'needs the capability "list"'),
        (list_rule("a/*", "{{ .path }}"), "must depend on .key"),
        (list_rule("a/*", "{{ .key"), "not a valid template"),
        (list_rule("a/*", "{{ .key }}{{ .other }}"), "not a valid template"),
        (list_rule("a/*", "{{ .key }}{{ random 5 }}"), "not a valid template"),
        (list_rule("a/*", "{{ identity.entity.id }}/{{ .key }}"), "not a valid template"),
        (list_rule("a/*", "{{ if .key }}{{ range 9 }}x{{ end }}{{ end }}{{ .key }}"), "range and template"),
        (list_rule("a/*", "{{ .key }}" + "x" * 1024), "at most 1024"),
        (rule("a/*", '"list"', "list_scan_response_keys_filter_path = 1"), "must be a string"),
    ],
)
def test_invalid_filter_is_rejected_with_its_line(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgument, match=f"line 2, .*{problem}"):
        read(text)


async def test_key_is_data_and_a_failing_template_hides_the_entry() -> None:
    node = await KvNode().bootstrap()
    for name in ("mine", "*", "+", "{{ .path }}", '{{ "mine" }}', "m", "x..", "mine "):
        await node.write(f"plain/{name}", {"a": "b"})
    token = await node.create_token(list_rule("plain/"), rule("plain/mine", READ))
    assert await keys(node, "plain", token) == ["mine"]
    for template, hidden in (("{{ index .key 1 }}", "m"), ('{{ .key | replace "x" "" }}', "x..")):
        token = await node.create_token(list_rule("plain/", f"plain/{template}"), rule("*", READ))
        shown = await keys(node, "plain", token)
        assert "mine" in shown
        assert hidden not in shown


async def test_first_filter_applies_although_another_policy_has_none() -> None:
    node = await KvNode().bootstrap()
    for name in "ab":
        await node.write(f"plain/{name}", {"a": "b"})
    grants = rule("plain/", '"list"') + rule("first/a", READ) + rule("second/b", READ)
    policies = {
        "a": grants,
        "b": list_rule("plain/", "first/{{ .key }}"),
        "c": list_rule("plain/", "second/{{ .key }}"),
    }
    for name, text in policies.items():
        await node.write(f"sys/policies/acl/{name}", {"policy": text})
    token = await node.token_by("auth/token/create", {"policies": ["c", "b", "a"]})
    assert await keys(node, "plain", token) == ["a"]
    explained = await node.write("sys/why-denied", {"policies": ["a", "b"], "path": "plain/", "operation": "list"})
    assert explained["deciding_rule"]["list_filters"] == ["first/{{ .key }}"]


async def test_entry_needs_sudo_and_its_conditions_but_not_yet_mfa() -> None:
    node = await KvNode().bootstrap()
    for name in ("mfa", "office", "sudo"):
        await node.write(f"plain/{name}", {"a": "b"})
    conditional = rule("plain/mfa", READ, 'mfa_methods = ["phone"]')
    conditional += rule("plain/office", READ, 'bound_cidrs = ["192.0.2.0/24"]')
    assert await keys(node, "plain", await node.create_token(list_rule("plain/"), conditional)) == ["mfa"]
    listing = list_rule("plain/", "sys/auth/{{ .key }}/tune")
    grants = rule("sys/auth/*", READ) + rule("sys/auth/sudo/tune", '"read", "sudo"')
    assert await keys(node, "plain", await node.create_token(listing, grants)) == ["sudo"]


async def test_templated_rules_show_each_user_their_own_folder() -> None:
    node = await KvNode().bootstrap()
    policy = list_rule("secret/metadata/") + rule("secret/metadata/{{identity.entity.name}}/", '"list"')
    await node.write("sys/policies/acl/own", {"policy": policy})
    await node.write("auth/token/roles/user", {"allowed_entity_aliases": "*", "allowed_policies": "own"})
    for name in ("ann", "bob"):
        await node.put(f"secret/{name}/db", "value")
    for name in ("ann", "bob"):
        auth = await node.auth("auth/token/create/user", {"entity_alias": name})
        await node.write(f"identity/entity/id/{auth['entity_id']}", {"name": name})
        assert await keys(node, "secret/metadata", auth["client_token"]) == [f"{name}/"]


async def test_parent_policy_filters_in_a_child_namespace() -> None:
    node = await KvNode().bootstrap()
    for path in ("sys/namespaces/team", *(f"team/sys/namespaces/{name}" for name in "ab"), "team/sys/mounts/kv"):
        await node.write(path, {"type": "kv", "options": {"version": "1"}} if "mounts" in path else {})
    for name in "ab":
        await node.write(f"team/kv/{name}", {"a": "b"})
    namespaces = rule("sys/namespaces/", '"list"') + list_rule("team/sys/namespaces/", "{{ .key }}kv/")
    token = await node.create_token(list_rule("team/kv/"), rule("team/kv/a", READ), namespaces, rule("team/b/*"))
    assert await keys(node, "team/kv", token) == ["a"]
    assert (await node.ask("list", "kv", token=token, namespace="team"))["keys"] == ["a"]
    assert await keys(node, "sys/namespaces", token, recursive=True) == ["team/", "team/b/"]


@pytest.mark.parametrize("vault_api", [False, True])
@pytest.mark.parametrize("path", ["transit/keys", "transit/versions", "sys/policies/acl", "identity/group/name"])
async def test_pages_are_complete_and_name_no_hidden_entry(path: str, *, vault_api: bool) -> None:
    node = await KvNode().bootstrap()
    folder = path.replace("versions", "keys")
    for name in "abcdefghi":
        await node.write(f"{folder}/{name}", {"policy": "# empty"} if "policies" in path else {})
    grants = [rule(f"{folder}/{name}", READ) for name in "bfg"]
    token = await node.create_token(list_rule(f"{folder}/"), rule("transit/versions/", '"list"'), *grants)
    for limit in range(1, 6):
        assert await page_through(node, path, token, limit, vault_api=vault_api) == ["b", "f", "g"]


async def test_numbered_versions_are_paged() -> None:
    node = await KvNode().bootstrap()
    await node.write("transit/keys/a")
    for _ in range(11):
        await node.write("transit/keys/a/rotate")
    grants = [rule(f"transit/versions/a/{number}", READ) for number in (2, 11)]
    token = await node.create_token(list_rule("transit/versions/a/"), *grants)
    assert await page_through(node, "transit/versions/a", token, 1) == ["11", "2"]


async def test_azure_keys_are_filtered() -> None:
    azure = await new_vault()
    for name in "abcde":
        await azure.node.ask("update", f"transit/keys/{name}")
    policy = list_rule("transit/versions/", "transit/keys/{{ .key }}") + rule("transit/keys/d", READ)
    await azure.node.ask("update", "sys/policies/acl/app", {"policy": policy})
    token = await azure.node.token_by("auth/token/create", {"policies": ["app"]})
    page = await azure.ok("GET", "/keys?api-version=7.6&maxresults=2", token=token)
    assert ([item["kid"][-2:] for item in page["value"]], page["nextLink"]) == (["/d"], None)


async def test_every_built_in_list_can_be_filtered_also_when_it_is_read() -> None:
    node = await declared.product(declared.Recorder())
    for path in ("auth/approle/role/a", "auth/token/roles/a", "transit/keys/a", "identity/entity/name/a"):
        await node.ask("update", path)
    policy = list_rule("*", "nothing/{{ .key }}", '"read", "list", "sudo"') + rule("nothing/*", '"deny"')
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["app"], "no_default_policy": True})
    operations = await declared.declared(node)
    paths = {one.path for one in operations if one.operation is Operation.LIST and not one.namespace}
    filtered = []
    for one in operations:
        if one.namespace or one.path not in paths or one.operation.writes:
            continue
        try:
            complete = await node.ask(one.operation, one.path)
        except NotFound, InvalidArgument:
            continue
        if complete.get("keys"):
            with pytest.raises(NotFound, match="no entries found"):
                await node.ask(one.operation, one.path, token=token)
            filtered.append(str(one))
    assert len(filtered) > 12, filtered


@pytest.mark.parametrize("data", [{"keys": ["a"], "names": ["a"]}, {"names": ["a"]}, {"keys": [1]}, {"keys": "a"}])
async def test_response_of_another_shape_is_withheld(data: dict[str, Any]) -> None:
    async def shows(key: str) -> bool:
        return True

    with pytest.raises(FailedPrecondition, match="a policy filters this list"):
        await filter_response(Response(data=data), shows)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_filter_beside_a_broader_rule_covers_equivalent_routes() -> None:
    node = await KvNode().bootstrap()
    rules = rule("sys/*", '"list"'), list_rule("sys/policies/acl/*"), rule("sys/policies/acl/default", READ)
    token = await node.create_token(*rules, rule("sys/policy", '"read", "list"'))
    for operation, path in (("list", "sys/policies/acl"), ("list", "sys/policy"), ("read", "sys/policy")):
        assert (await node.ask(operation, path, token=token))["keys"] == ["default"]


async def test_wildcard_grants_no_report_that_would_reveal_a_filtered_list() -> None:
    node = await KvNode().bootstrap()
    query = {"policies": ["default"], "path": "a"}
    everything = rule("sys/*", '"update", "list", "sudo"')
    await node.write("sys/why-denied", query, token=await node.create_token(everything))
    with pytest.raises(PermissionDenied, match="cannot omit the hidden entries"):
        await node.write(
            "sys/why-denied", query, token=await node.create_token(everything, list_rule("sys/policies/acl/"))
        )


async def test_repeated_and_wrapped_lists_follow_the_policy() -> None:
    node = await KvNode().bootstrap()
    for name in "ab":
        await node.write(f"transit/keys/{name}")
    token = await node.create_token(rule("transit/keys/", '"list"'))
    for _ in range(2):
        assert await keys(node, "transit/keys", token) == ["a", "b"]
    await node.write("sys/policies/acl/policy-1", {"policy": list_rule("transit/keys/") + rule("transit/keys/b", READ)})
    for _ in range(3):
        assert await keys(node, "transit/keys", token) == ["b"]
    wrapped = await node.respond("list", "transit/keys", token=token, wrap_ttl_s=60)
    assert wrapped.wrap_info is not None
    assert await node.write("sys/wrapping/unwrap", token=wrapped.wrap_info["token"]) == {"keys": ["b"]}


async def test_each_request_checks_the_entries_for_its_own_address() -> None:
    node = await KvNode().bootstrap()
    for name in ("office", "public"):
        await node.write(f"transit/keys/{name}")
    grants = rule("transit/keys/*", READ) + rule("transit/keys/office", READ, 'bound_cidrs = ["192.0.2.0/24"]')
    token = await node.create_token(list_rule("transit/keys/"), grants)
    for address, expected in (("192.0.2.1:1", ["office", "public"]), ("10.0.0.1:1", ["public"])):
        for _ in range(2):
            assert (await node.ask("list", "transit/keys", token=token, remote_address=address))["keys"] == expected


async def test_folder_with_only_hidden_entries_looks_empty() -> None:
    node = await KvNode().bootstrap()
    await node.put("secret/a/hidden", "value")
    token = await node.create_token(list_rule("secret/metadata/*"))
    for folder in "ab":
        with pytest.raises(NotFound, match="nothing is stored"):
            await keys(node, f"secret/metadata/{folder}", token)


@pytest.mark.parametrize("path", ["transit/keys", "transit/versions"])
async def test_after_does_not_reveal_whether_hidden_entries_follow(path: str) -> None:
    node = await KvNode().bootstrap()
    await node.write("transit/keys/m")
    token = await node.create_token(list_rule(f"{path}/"))
    for limit in (0, 1):
        pages = [
            await node.ask("list", path, {"after": one, "limit": limit}, token=token, vault_api=True) for one in "az"
        ]
        assert pages[0] == pages[1]


@pytest.mark.parametrize("folder", ["secret/metadata", "plain"])
async def test_stored_name_lookup_finds_no_hidden_name(folder: str) -> None:
    node = await KvNode().bootstrap()
    for name in ("payroll", "team/payroll", "team/mine"):
        await node.write(f"{folder.replace('metadata', 'data')}/{name}", {"data": {}})
    token = await node.create_token(list_rule(f"{folder}/*"), rule(f"{folder}/team/mine", '"read", "list"'))
    for name, stored in (("PAYROLL", ""), ("team/PAYROLL", ""), ("team/MINE", "team/mine")):
        lookup = {"requests": [f"list {folder}/{name}"]}
        assert await node.ask("read", "sys/internal/stored-name", lookup, token=token) == {"name": stored}


async def test_azure_lists_filtered_versions_of_a_visible_key_in_any_case() -> None:
    azure = await new_vault()
    await azure.node.ask("update", "transit/keys/mine")
    policy = list_rule("transit/versions/*") + rule("transit/versions/mine*", '"read", "list"')
    policy += list_rule("transit/versions/mine/")
    await azure.node.ask("update", "sys/policies/acl/app", {"policy": policy})
    token = await azure.node.token_by("auth/token/create", {"policies": ["app"]})
    assert len((await azure.ok("GET", "/keys/MINE/versions?api-version=7.6", token=token))["value"]) == 1


async def test_vault_mode_keeps_the_filter_of_the_more_specific_pattern() -> None:
    node = await KvNode().bootstrap()
    for name in ("teams/hidden", "teams/mine", "top"):
        await node.write(f"plain/{name}", {"a": "b"})
    await node.write("sys/config/vault-mode", {"enabled": True})
    token = await node.create_token(
        rule("plain/*", '"list"'), list_rule("plain/teams/*"), rule("plain/teams/mine", READ)
    )
    assert await keys(node, "plain/teams", token) == ["mine"]
    assert await keys(node, "plain", token, recursive=True) == ["teams/mine", "top"]


async def test_vault_mode_preview_reports_a_list_that_becomes_filtered() -> None:
    node = await KvNode().bootstrap()
    await node.create_token(list_rule("plain/*"), rule("plain/open/*", '"list"'))
    preview = await node.write("sys/config/vault-mode", {"enabled": True, "dry_run": True})
    assert [(impact["policy"], impact["access"]) for impact in preview["policies"]] == [("policy-1", "narrows")]


async def test_search_yields_between_small_folders_of_hidden_names(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await KvNode().bootstrap()
    for folder, name in itertools.product(range(10), range(10)):
        await node.write(f"plain/{folder}/{name}", {"a": "b"})
    token = await node.create_token(list_rule("plain/*"))
    checks = [0]
    render = ListFilter.render

    def count(*arguments: Any) -> str:
        checks[-1] += 1
        return render(*arguments)

    monkeypatch.setattr(ListFilter, "render", count)
    search = asyncio.create_task(node.ask("list", "plain", {"search": "1"}, token=token))
    while not search.done():
        checks.append(0)
        await asyncio.sleep(0)
    assert search.result()["matches"] == []
    assert max(checks) <= 25


async def test_attention_omits_hidden_entries() -> None:
    node = await KvNode().bootstrap()
    for name in "ab":
        await node.write(f"secret/data/{name}", {"data": {}, "expires": "2020-01-01T00:00:00Z"})
    grants = rule("sys/attention", READ) + rule("secret/metadata/a", READ)
    token = await node.create_token(list_rule("secret/metadata/"), grants)
    assert await attention_paths(node, token=token) == ["secret/metadata/a"]


async def test_remount_warns_of_a_filter_without_naming_hidden_policies() -> None:
    node = await KvNode().bootstrap()
    await node.write("sys/policies/acl/hidden", {"policy": list_rule("plain/*")})
    token = await node.create_token(rule("sys/*", '"update", "delete", "sudo"'), list_rule("sys/policies/acl/"))
    response = await node.respond("update", "sys/remount", {"from": "plain", "to": "moved"}, token=token)
    assert any("(1 in this namespace and its parents)" in warning for warning in response.warnings)


async def test_watch_stops_naming_entries_that_a_new_filter_hides() -> None:
    async with event_node() as node:
        token = await node.create_token(rule("secret/metadata/*", '"list"'))
        request = node.request("list", "secret/metadata", token=token, needs=VERSIONED_SECRETS)
        async with node.watches.open([request], heartbeat_s=1e9) as watch:
            policy = list_rule("secret/metadata/*") + rule("secret/metadata/mine", READ)
            await node.write("sys/policies/acl/policy-1", {"policy": policy})
            for name in ("hidden", "folder/hidden", "mine"):
                await node.put(f"secret/{name}", "value")
            while not isinstance(message := await anext(watch), Changed):
                pass
            assert message.what.path == "mine"


async def test_watch_names_nothing_between_the_removal_of_its_rule_and_its_end() -> None:
    node = await KvNode().bootstrap()
    token = await node.create_token(list_rule("secret/metadata/*"))
    access = await node.core.access(node.request("list", "secret/metadata", token=token))
    await node.ask("delete", "sys/policies/acl/policy-1")
    assert access.context is not None
    assert await WatchedSecrets().visibility(access.context(), "hidden") is Visibility.HIDDEN


async def test_token_without_filters_needs_one_evaluation_to_list(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await KvNode().bootstrap()
    await node.write("plain/a", {"a": "b"})
    token = await node.create_token(rule("plain/*", '"list"'))
    meter = WorkMeter(monkeypatch)
    assert await keys(node, "plain", token) == ["a"]
    assert meter.authorizations.total() == 1


@pytest.mark.parametrize("path", ["plain", "auth/token/roles"])
async def test_cost_of_paging_is_linear(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    rendered: list[str] = []
    render = ListFilter.render
    monkeypatch.setattr(ListFilter, "render", lambda *args: rendered.append(args[2]) or render(*args))
    meter = WorkMeter(monkeypatch)
    for count in (50, 200):
        node = await KvNode().bootstrap()
        for number in range(count):
            await node.write(f"{path}/{number % 10}-{number}", {"a": "b"} if path == "plain" else {})
        token = await node.create_token(list_rule(f"{path}/"), rule(f"{path}/3-*", READ))
        rendered.clear()
        meter.authorizations.clear()
        assert len(await page_through(node, path, token, 2)) == count // 10
        assert count <= len(rendered) <= 2 * count + 2  # a page looks ahead to the next visible entry
        assert meter.authorizations.total() <= 3 * count
