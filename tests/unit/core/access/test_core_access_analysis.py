"""`sys/access-analysis` and `sys/policy-validate`, checked against what the node really allows."""

import itertools
import json
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from support.fakes.issuer import Issuer
from support.node.audit_search import AuditedNode, audited_node, rule
from support.node.kv import SavedSnapshots

from holdfast.auth.jwt import JwtMethod
from holdfast.core.access import draft_policy, path_access
from holdfast.core.audit_search import scanner
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import Operation
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.requester import Requester
from holdfast.core.policy.store import BLOCKING_TEXT
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied
from holdfast.server import plugins

SECRET = {"data": {"key": "value"}}
PASSWORD = {"password": "correct-horse"}
OWN_FOLDER = "secret/data/users/{{identity.entity.name}}/*"


async def log_in(node: AuditedNode, name: str, *policies: str) -> dict[str, Any]:
    """Create a user whose entity has the same name, and return the `auth` object of a login."""
    await node.attempt("update", "sys/auth/userpass")
    await node.ask("update", f"auth/userpass/users/{name}", {**PASSWORD, "token_policies": list(policies)})
    auth = await node.auth(f"auth/userpass/login/{name}", PASSWORD, token="")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"name": name})
    return auth


def access_by(items: list[dict[str, Any]], key: str = "name") -> dict[str, str]:
    return {item["namespace"] + item[key]: item["access"] for item in items}


def changes(effect: dict[str, Any]) -> dict[str, str]:
    return {f"{item['operation']} {item['namespace']}{item['path']}": item["change"] for item in effect["changes"]}


# --- who can access a path


@pytest.mark.parametrize(
    ("statement", "policy_access"),
    [
        ({"Principal": "*"}, {}),
        ({"Principal": {"AWS": "arn:aws:iam::1:role/blocked"}}, {"readers": "conditional"}),
        ({"Principal": {"AWS": "arn:aws:iam::1:user/ann"}}, {"readers": "conditional", "blocked": "conditional"}),
        ({"NotPrincipal": {"AWS": "arn:aws:iam::1:user/ann"}}, {"readers": "conditional", "blocked": "conditional"}),
        ({"Principal": "*", "Action": "secretsmanager:DeleteSecret"}, {"readers": "allowed", "blocked": "allowed"}),
    ],
)
async def test_a_resource_policy_is_evaluated(statement: dict[str, Any], policy_access: dict[str, str]) -> None:
    async with audited_node(None) as node:
        await node.ask("update", "secret/data/a", SECRET)
        for name in ("readers", "blocked"):
            await node.write_policy(name, rule("secret/data/a", "read"))
        logins = [await log_in(node, *names.split()) for names in ("ann readers", "bob readers", "cat blocked")]
        policy = {"Statement": {"Effect": "Deny", "Action": "secretsmanager:GetSecretValue", **statement}}
        await node.ask("update", "secret/resource-policy/a", {"policy": json.dumps(policy)})
        found = await node.analyze("path", path="secret/data/a")
        assert access_by(found["policies"]) == policy_access
        assert any("resource policy" in note for note in found["notes"]) is ("Action" not in statement)
        listed = access_by(found["tokens"], "accessor")
        for auth in logins:
            with nullcontext() if auth["accessor"] in listed else pytest.raises(PermissionDenied):
                await node.ask("read", "secret/data/a", token=auth["client_token"])


async def test_a_path_that_vault_lacks_lists_only_the_wildcards_that_grant_it() -> None:
    async with audited_node(None) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "sys/mounts/kv", {"type": "kv"}, namespace="team")
        await node.write_policy("named", rule("team/kv/purge/*", "update"))
        await node.write_policy("updating", rule("team/kv/*", "update"))
        await node.write_policy("deleting", rule("team/kv/*", "update") + rule("team/kv/metadata/*", "delete"))
        found = await node.analyze("path", path="team/kv/purge/a", operation="update")
        assert access_by(found["policies"]) == {"named": "allowed", "deleting": "allowed"}


async def test_path_analysis_lists_all_grants_and_exactly_the_reading_tokens() -> None:
    async with audited_node(None) as node:
        path = "secret/data/users/ann/key"
        await node.write_policy("all", "# every secret\n" + rule("secret/*", "read"))
        await node.write_policy("own", rule(OWN_FOLDER, "read"))
        await node.write_policy("own-elsewhere", rule("secret/data/teams/{{identity.entity.name}}/*", "read"))
        await node.write_policy("blocked", rule("secret/data/users/*", "deny"))
        await node.write_policy("writer", rule("secret/*", "update"))
        await node.write_policy("office", rule("secret/*", "read", more='bound_cidrs = ["10.0.0.0/8"]'))
        users = {name: await log_in(node, name, "own") for name in ("ann", "bob", "cat", "dan")}
        members = [users[name]["entity_id"] for name in ("cat", "dan")]
        inner = await node.ask("update", "identity/group", {"name": "inner", "member_entity_ids": members})
        await node.ask(
            "update", "identity/group", {"name": "outer", "policies": "all", "member_group_ids": inner["id"]}
        )
        await node.ask("update", "identity/group", {"name": "unrelated", "policies": "writer"})
        await node.ask("update", "identity/entity/name/dan", {"disabled": True})
        await node.ask("update", "auth/token/roles/ci", {"allowed_policies": "all,blocked"})
        await node.ask("update", "auth/token/roles/other", {"allowed_policies": "writer"})
        created = [await node.create_token(*names.split()) for names in ("all", "all blocked", "writer", "office")]
        revoked = await node.create_token("all")
        await node.ask("update", "auth/token/revoke", {"token": revoked["client_token"]})

        found = await node.analyze("path", path=path)
        assert found["complete"]
        assert access_by(found["policies"]) == {"all": "allowed", "office": "conditional", "own": "conditional"}
        assert found["policies"][0]["granted_by"] == [{"policy": "all", "line": 2}]
        assert access_by(found["groups"]) == {"inner": "allowed", "outer": "allowed"}
        assert access_by(found["entities"]) == {"cat": "allowed"}
        assert found["entities"][0]["policy_sources"] == {"all": ["group outer"]}
        logins = {f"auth/userpass/users/{name}": "conditional" for name in users}
        assert access_by(found["roles"], "path") == {"auth/token/roles/ci": "allowed", **logins}

        listed = access_by(found["tokens"], "accessor")
        await node.ask("update", path, SECRET)
        for auth in (*users.values(), *created[:3]):
            try:
                await node.ask("read", path, token=auth["client_token"])
            except PermissionDenied:
                assert auth["accessor"] not in listed
            else:
                assert listed.pop(auth["accessor"]) == "allowed"
        assert listed.pop(created[3]["accessor"]) == "conditional"
        assert list(listed) == [(await node.ask("read", "auth/token/lookup-self"))["accessor"]]
        limited = await node.analyze("path", path=path, limit=1)
        assert (len(limited["tokens"]), limited["totals"]["tokens"]) == (1, 5)


async def test_the_roles_of_every_built_in_auth_method_are_examined() -> None:
    methods = plugins.served(plugins.load(()), "auth")
    async with audited_node(None, methods=list(methods.values())) as node:
        await node.write_policy("app", rule("secret/*", "read"))
        for type_, method in methods.items():
            await node.ask("update", f"sys/auth/{type_}")
            writes = [spec.operations.get(Operation.UPDATE) for spec in method.paths()]
            assert any(isinstance(field, Policies) for write in writes if write for field in write.fields.values()), (
                type_
            )
        roles = {
            "auth/approle/role/web": {"token_policies": "App"},
            "auth/github/map/teams/dev": {"value": "app"},
            "auth/kubernetes/role/web": {
                "token_policies": "app",
                "bound_service_account_names": "web",
                "bound_service_account_namespaces": "shop",
            },
            "auth/ldap/groups/dev": {"policies": "app"},
            "auth/ldap/users/ann": {"policies": "app"},
            "auth/ldap/users/bob": {"groups": "other,Dev"},
        }
        for path, data in roles.items():
            await node.ask("update", path, data)
        found = await node.analyze("path", path="secret/data/a")
        assert found["complete"], found["notes"]
        assert {role["path"] for role in found["roles"]} == set(roles)
        await node.ask("update", "auth/kerberos/groups/team/dev", {"policies": "app"})
        assert not (await node.analyze("path", path="secret/data/a"))["complete"]


async def test_a_path_in_a_child_namespace_shows_the_parent_only_to_the_parent() -> None:
    async with audited_node(None) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.write_policy("parent", rule("team/kv/*", "list"))
        await node.write_policy("unrelated", rule("kv/*", "list"))
        await node.write_policy("child", rule("kv/a/", "list"), "team")
        from_root = await node.analyze("path", path="team/kv/a", operation="list")
        assert access_by(from_root["policies"]) == {"parent": "allowed", "team/child": "allowed"}
        from_team = await node.analyze("path", path="kv/a", operation="list", namespace="team")
        assert (access_by(from_team["policies"]), from_team["tokens"]) == ({"team/child": "allowed"}, [])
        assert any("parent namespaces" in note for note in from_team["notes"])


async def test_path_analysis_timeout_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = itertools.count()
    monkeypatch.setattr(path_access, "monotonic", lambda: next(clock))
    async with audited_node(None) as node:
        found = await node.analyze("path", path="secret/data/a", timeout="5s")
        assert not found["complete"]
        assert "not all tokens of the root namespace were examined: time ran out" in found["notes"]


# --- what a token could reach and did


async def test_a_token_is_reported_before_and_after_its_revocation(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("own", rule(OWN_FOLDER, "read") + rule("auth/userpass/*", "deny"))
        await node.ask("update", "secret/data/users/ann/key", SECRET)
        ann = await log_in(node, "ann", "own")
        caller = {"token": ann["client_token"], "remote_address": "10.0.0.7:1"}
        for path in ("ann/key", "ann/key", "bob/key"):
            await node.attempt("read", f"secret/data/users/{path}", **caller)
        valid = await node.analyze("token", accessor=ann["accessor"])
        assert (valid["status"], valid["policy_sources"]) == ("valid", {"default": ["token"], "own": ["token"]})
        rules = {item["path"]: item["capabilities"] for item in valid["rules"]}
        assert (rules["secret/data/users/ann/*"], rules["auth/userpass/*"]) == (["read"], ["deny"])
        assert valid["mounts"] == ["auth/token/", "identity/", "secret/", "sys/"]
        assert [(read["path"], read["count"]) for read in valid["reads"]] == [("secret/data/users/ann/key", 2)]
        others = {(item["path"], item["outcome"]) for item in valid["activity"]}
        assert others == {("auth/userpass/login/ann", "success"), ("secret/data/users/bob/key", "denied")}
        assert (valid["addresses"][0]["remote_address"], valid["addresses"][0]["count"]) == ("10.0.0.7", 3)

        await node.ask("update", "auth/token/revoke", {"token": ann["client_token"]})
        await node.attempt("read", "secret/data/after", **caller)
        for query in ({"accessor": ann["accessor"]}, {"token": ann["client_token"]}):
            revoked = await node.analyze("token", **query)
            assert revoked["status"] == "from_audit_log"
            assert all(revoked[name] == valid[name] for name in ("policies", "rules", "reads", "display_name"))
        assert "secret/data/after" in {item["path"] for item in revoked["activity"]}
        assert (await node.analyze("token", accessor="unknown"))["status"] == "unknown"


async def test_a_namespace_cannot_see_the_rules_of_a_parent_token(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.write_policy("app", rule("*", "read"))
        await node.write_policy("app", rule("kv/*", "read"), "team")
        parent, child = await node.create_token("app"), await node.create_token("app", namespace="team")
        for auth, namespace in ((parent, ""), (parent, "team"), (child, "team")):
            await node.attempt("read", "kv/a", token=auth["client_token"], namespace=namespace)
        hidden = await node.analyze("token", accessor=parent["accessor"], namespace="team")
        assert (hidden["status"], hidden["rules"], hidden["requests"]) == ("unknown", [], 1)
        visible = await node.analyze("token", accessor=child["accessor"])
        assert (visible["status"], visible["namespace"]) == ("valid", "team/")
        assert "kv/*" in {item["path"] for item in visible["rules"]}


# --- the effect of a draft


async def test_draft_predicts_decisions_after_saving(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/data/old/*", "read") + rule("secret/data/same/*", "read"))
        await node.write_policy("other", rule("secret/data/old/shared", "read"))
        token = (await log_in(node, "ann", "app", "other"))["client_token"]
        names = ("old/a", "old/shared", "same/a", "users/ann/a", "users/bob/a", "office/a")
        requests = [("read", f"secret/data/{name}") for name in names] + [("list", "secret/metadata/same/")]

        async def allowed() -> set[str]:
            result = set()
            for operation, path in requests:
                try:
                    await node.ask(operation, path, token=token, remote_address="10.0.0.1:1")
                except NotFound:
                    pass
                except PermissionDenied:
                    continue
                result.add(f"{operation} {path}")
            return result

        before = await allowed()
        draft = (
            rule("secret/data/same/*", "read")
            + rule(OWN_FOLDER, "read")
            + rule("secret/metadata/same/", "list")
            + rule("secret/data/office/*", "read", more='bound_cidrs = ["10.0.0.0/8"]')
        )
        effect = await node.analyze("policy", name="app", policy=draft)
        deletion = await node.analyze("policy", name="app", policy="")
        await node.write_policy("app", draft)
        after = await allowed()
        expected = dict.fromkeys(before - after, "newly_denied") | dict.fromkeys(after - before, "newly_allowed")
        assert changes(effect) == expected
        counts = [effect[name] for name in ("requests", "newly_denied", "newly_allowed", "unknown", "unchanged")]
        assert counts == [7, 1, 3, 0, 3]
        assert {item["line"] for item in effect["changes"]} == {0, 2, 3, 4}
        assert set(changes(deletion)) == {"read secret/data/old/a", "read secret/data/same/a"}


CREATE = "auth/token/create"


@pytest.mark.parametrize(
    ("stored", "draft", "expected"),
    [
        ("", 'allowed_parameters = { "ttl" = ["1h"], "renewable" = [] }', "unknown"),
        ("", 'denied_parameters = { "ttl" = ["1h"] }', "unknown"),
        ("", 'allowed_parameters = { "ttl" = [], "renewable" = [true] }', None),
        ("", 'allowed_parameters = { "ttl" = ["1h"], "renewable" = [false] }', "newly_denied"),
        ("", 'allowed_parameters = { "ttl" = ["1h"] }', "newly_denied"),
        ("", 'required_parameters = ["meta"]', "newly_denied"),
        ("", 'min_wrapping_ttl = "1m"', "newly_denied"),
        ("", 'mfa_methods = ["phone"]', "newly_denied"),
        ("", 'allowed_times = ["08:00-09:00 UTC"]', None),
        ("", 'allowed_times = ["09:00-10:00 UTC"]', "newly_denied"),
        ('denied_parameters = { "ttl" = ["2h"] }', 'denied_parameters = { "ttl" = ["2h"] }', None),
        ('denied_parameters = { "ttl" = ["2h"] }', "", None),
        ('denied_parameters = { "ttl" = ["1h"] }', "", "newly_allowed"),
        ('denied_parameters = { "ttl" = ["1h"] }', 'denied_parameters = { "ttl" = ["2h"] }', "unknown"),
        ('min_wrapping_ttl = "1m"', 'min_wrapping_ttl = "1s"', "unknown"),
    ],
)
async def test_a_draft_is_unknown_only_where_it_depends_on_a_hidden_value(
    tmp_path: Path, stored: str, draft: str, expected: str | None
) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule(CREATE, "update", more=stored))
        token = (await node.create_token("app"))["client_token"]
        await node.attempt("update", CREATE, {"ttl": "1h", "renewable": True}, token=token)
        effect = await node.analyze("policy", name="app", policy="\n" + rule(CREATE, "update", more=draft))
        assert (effect["requests"], changes(effect).get(f"update {CREATE}")) == (1, expected)


@pytest.mark.parametrize("route", ["create", "create/orphans"])
async def test_a_draft_applies_the_policies_of_a_tokens_creator(tmp_path: Path, route: str) -> None:
    async with audited_node(tmp_path) as node:
        stored = rule("auth/token/*", "update") + rule("secret/data/a", "read")
        await node.write_policy("app", stored)
        await node.write_policy("limit", rule("secret/data/b", "deny") + rule(OWN_FOLDER, "deny"))
        await node.ask("update", "auth/token/roles/orphans", {"orphan": True})
        creator = await log_in(node, "ann", "app")
        await node.ask("update", "identity/entity/name/ann", {"policies": ["limit"]})
        child = await node.auth(f"auth/token/{route}", {"policies": ["app"]}, token=creator["client_token"])
        for name in ("a", "b", "c", "users/ann/a"):
            await node.attempt("read", f"secret/data/{name}", token=child["client_token"])
        wider = await node.analyze("policy", name="app", policy=stored + rule("secret/data/*", "read"))
        assert changes(wider) == {"read secret/data/c": "newly_allowed"}
        stricter = await node.analyze(
            "policy", name="limit", policy=rule("secret/*", "deny") + rule("secret/data/a", "deny")
        )
        assert changes(stricter) == {"read secret/data/a": "newly_denied"}


async def test_a_draft_is_unknown_for_a_disabled_entity_and_for_the_metadata_of_a_login(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        token = (await log_in(node, "ann", "app"))["client_token"]
        await node.attempt("read", "secret/data/a", token=token)
        template = rule("secret/data/{{identity.entity.aliases.auth_userpass_0.metadata.team}}", "read")
        assert changes(await node.analyze("policy", name="app", policy=template)) == {"read secret/data/a": "unknown"}
        await node.ask("update", "identity/entity/name/ann", {"disabled": True})
        effect = await node.analyze("policy", name="app", policy=rule("secret/*", "read"))
        assert changes(effect)["read secret/data/a"] == "unknown"


FILTER = 'list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}"'


@pytest.mark.parametrize(
    ("stored", "draft", "expected"), [("", FILTER, "unknown"), (FILTER, "", "newly_allowed"), (FILTER, FILTER, None)]
)
async def test_a_draft_reports_a_changed_list_filter(
    tmp_path: Path, stored: str, draft: str, expected: str | None
) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "secret/data/a/b", SECRET)
        await node.write_policy("app", rule("secret/metadata/*", "list", more=stored))
        await node.ask("list", "secret/metadata", token=(await node.create_token("app"))["client_token"])
        effect = await node.analyze("policy", name="app", policy="\n" + rule("secret/metadata/*", "list", more=draft))
        assert (effect["requests"], changes(effect).get("list secret/metadata/")) == (1, expected)


async def test_a_write_is_unknown_if_only_a_create_or_only_an_update_would_change(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/data/a", "create", "update") + rule("secret/data/b", "create"))
        token = (await node.create_token("app"))["client_token"]
        for name in "ab":
            await node.ask("update", f"secret/data/{name}", SECRET, token=token)
        effect = await node.analyze("policy", name="app", policy=rule("secret/data/*", "update"))
        assert changes(effect) == {"create secret/data/a": "unknown", "create secret/data/b": "newly_denied"}


async def test_a_draft_applies_rules_on_the_canonical_route_of_a_request(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("sys/policy/*", "read"))
        await node.ask("read", "sys/policy/app", token=(await node.create_token("app"))["client_token"])
        draft = rule("sys/policy/*", "read") + rule("sys/policies/acl/app", "deny")
        assert changes(await node.analyze("policy", name="app", policy=draft)) == {
            "read sys/policy/app": "newly_denied"
        }


async def test_a_draft_ignores_policies_of_the_same_name_in_other_namespaces(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/namespaces/team")
        for namespace in ("", "team"):
            await node.write_policy("app", rule("*", "read"), namespace)
            token = (await node.create_token("app", namespace=namespace))["client_token"]
            await node.attempt("read", f"kv/by-{namespace or 'root'}", token=token, namespace="team")
        assert changes(await node.analyze("policy", name="app", policy=rule("team/kv/*", "read"))) == {}
        assert changes(await node.analyze("policy", name="app")) == {"read team/kv/by-root": "newly_denied"}
        in_team = await node.analyze("policy", name="app", namespace="team")
        assert changes(in_team) == {"read team/kv/by-team": "newly_denied"}
        log = tmp_path / "audit.log"
        log.write_bytes(log.read_bytes().replace(b'"token_namespace"', b'"older_release__"'))
        assert set(changes(await node.analyze("policy", name="app")).values()) == {"unknown"}


async def test_a_policy_that_an_import_blocked_overrides_a_draft_until_the_draft_replaces_it(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/data/a", "read"))
        await node.write_policy("untranslated", BLOCKING_TEXT)
        await node.attempt(
            "read", "secret/data/a", token=(await node.create_token("app", "untranslated"))["client_token"]
        )
        assert changes(await node.analyze("policy", name="app", policy=rule("secret/data/a", "read", "list"))) == {}
        assert changes(await node.analyze("policy", name="untranslated")) == {"read secret/data/a": "newly_allowed"}


async def test_a_draft_that_restricts_an_object_of_a_bulk_request_is_unknown(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("identity/*", "update"))
        token = (await node.create_token("app"))["client_token"]
        await node.ask("update", "identity/entity", {"name": "ann"}, token=token)
        for path, expected in (("identity/entity/name/*", {"update identity/entity": "unknown"}), ("secret/*", {})):
            draft = rule("identity/*", "update") + rule(path, "deny")
            assert changes(await node.analyze("policy", name="app", policy=draft)) == expected


async def test_requests_that_were_not_evaluated_are_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with audited_node(tmp_path) as node:
        token = (await node.create_token("app"))["client_token"]
        for name in "abc":
            await node.attempt("read", f"secret/data/{name}", token=token)
        monkeypatch.setattr(scanner, "GROUPS_MAX", 2)
        clock = iter((0, 0, 0, 100))
        monkeypatch.setattr(draft_policy, "monotonic", lambda: next(clock))
        effect = await node.analyze("policy", name="app", policy=rule("secret/*", "read"))
        assert [effect[name] for name in ("newly_allowed", "unknown", "not_evaluated", "truncated")] == [1, 2, 2, True]


# --- validation


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (rule("a", "read"), []),
        ('\npath "a" {\n  capabilities = ["reed"]\n}', [("error", 3, 19)]),
        (rule("a//b", "read") + rule("a", "read") + rule("../b", "read"), [("warning", 1, 0), ("warning", 3, 0)]),
        (rule("a", "read", more='allowed_times = ["08:00-09:00 Mars/Base"]'), [("error", 1, 0)]),
        (rule("a", "read") + rule("a//b", "deny"), [("error", 2, 0)]),
        ("# nothing", [("warning", 0, 0)]),
        (" ", [("error", 0, 0)]),
    ],
)
async def test_validation_reports_lines_and_agrees_with_a_write(text: str, expected: list[tuple[Any, ...]]) -> None:
    async with audited_node(None) as node:
        result = await node.ask("update", "sys/policy-validate", {"policy": text})
        assert [(item["severity"], item["line"], item["column"]) for item in result["problems"]] == expected
        assert not any(item["message"].startswith("line") for item in result["problems"])
        assert not node.consensus.proposed
        try:
            await node.write_policy("app", text)
        except InvalidArgument:
            assert not result["valid"]
        else:
            assert result["valid"]


async def test_a_tokens_report_names_the_policies_of_a_creator_that_limits_it(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/*", "read") + rule("auth/token/create", "update"))
        await node.write_policy("no-prod", rule("secret/data/prod/*", "deny"))
        creator = await node.auth("auth/token/create", {"policies": ["app", "no-prod"]})
        child = await node.auth("auth/token/create", {"policies": ["app"]}, token=creator["client_token"])
        report = await node.ask("update", "sys/access-analysis/token", {"accessor": child["accessor"]})
        assert report["creator_policies"] == [["app", "default", "no-prod"]]
        report = await node.ask("update", "sys/access-analysis/token", {"accessor": creator["accessor"]})
        assert "creator_policies" not in report


@pytest.mark.parametrize("inside", ["10.0.0.7:1", "[2001:db8::1]:1"])
async def test_a_draft_allows_nothing_that_a_network_rule_denies(tmp_path: Path, inside: str) -> None:
    async with audited_node(tmp_path) as node:
        token = (await node.create_token("app"))["client_token"]
        for name, address in (("office/a", inside), ("office/b", "203.0.113.9:1"), ("c", "203.0.113.9:1")):
            await node.attempt("read", f"secret/data/{name}", token=token, remote_address=address)
        office = {"path": "secret/data/office", "cidrs": "10.0.0.0/8,2001:db8::/32", "mode": "enforced"}
        await node.ask("update", "sys/network-rules/rule/office", office, remote_address=inside)
        effect = await node.analyze("policy", name="app", policy=rule("secret/*", "read"))
        assert changes(effect) == {"read secret/data/office/a": "newly_allowed", "read secret/data/c": "newly_allowed"}


async def test_a_draft_allows_nothing_that_a_resource_policy_denies(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "secret/data/a", SECRET)
        statement = {"Effect": "Deny", "Action": "*", "Principal": {"AWS": "arn:aws:iam::1:user/ann"}}
        await node.ask("update", "secret/resource-policy/a", {"policy": json.dumps({"Statement": statement})})
        ann, bob = await log_in(node, "ann", "app"), await log_in(node, "bob", "app")
        for auth in (ann, bob):
            await node.attempt("read", "secret/data/a", token=auth["client_token"])
        effect = await node.analyze("policy", name="app", policy=rule("secret/*", "read"))
        assert [(one["entity_id"], one["change"]) for one in effect["changes"]] == [(bob["entity_id"], "newly_allowed")]


@pytest.mark.parametrize("kind", ["direct", "delegated", "scheduled"])
async def test_a_draft_applies_the_policies_of_a_lapsed_group(tmp_path: Path, kind: str) -> None:
    issuer = Issuer()
    system = kv_mounts(SavedSnapshots(), lambda *_: None)
    async with audited_node(tmp_path, methods=[JwtMethod()], system=system) as node:
        await node.write_policy("app", rule("secret/*", "read", "create", "update", "list"))
        await node.write_policy("contractors", rule("secret/data/prod", "deny"))
        await node.ask("update", "secret/data/a", SECRET)
        await node.ask("update", "sys/auth/jwt")
        await node.ask("update", "auth/jwt/config", {"jwt_validation_pubkeys": [issuer.pem()]})
        role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann", "groups_claim": "groups"}
        await node.ask("update", "auth/jwt/role/r", role | {"token_policies": "app"})
        group = await node.ask("update", "identity/group", {"type": "external", "policies": "contractors"})
        accessor = (await node.ask("read", "sys/auth"))["jwt/"]["accessor"]
        alias = {"name": "external", "mount_accessor": accessor, "canonical_id": group["id"]}
        alias_id = (await node.ask("update", "identity/group-alias", alias))["id"]
        signed = issuer.token(sub="ann", exp=int(node.time) + 60, groups=["external"])
        ann = await node.auth("auth/jwt/login", {"role": "r", "jwt": signed}, token="")
        await node.ask("delete", f"identity/group-alias/id/{alias_id}")
        if kind == "direct":
            await node.ask("read", "secret/data/a", token=ann["client_token"])
        elif kind == "delegated":
            await node.ask(
                "update", "sys/kv/copy", {"source": "secret/a", "destination": "secret/b"}, token=ann["client_token"]
            )
        else:
            names = dict.fromkeys(("namespace", "remote_address", "accessor", "display_name"), "")
            requester = Requester(namespace_uuid=ROOT.uuid, policies=("app",), entity_id=ann["entity_id"], **names)
            await node.core.scheduled_requests.run(ROOT, requester, Operation.READ, "secret/data/a", {})
            node.time += 1
        effect = await node.analyze("policy", name="contractors", policy=rule("secret/data/a", "deny"))
        assert changes(effect)["read secret/data/a"] == "newly_denied"


async def test_a_tokens_report_omits_overruled_grants(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        grants = rule("secret/data/shop/*", "read") + rule("auth/token/create", "update")
        await node.write_policy("app", grants)
        await node.write_policy("no-shop", rule("secret/shop/*", "deny"))
        creator = await node.create_token("app", "no-shop")
        child = await node.auth("auth/token/create", {"policies": ["app"]}, token=creator["client_token"])
        await node.attempt("read", "secret/data/shop/db", token=child["client_token"])
        for status in ("valid", "from_audit_log"):
            for auth in (creator, child):
                report = await node.analyze("token", accessor=auth["accessor"])
                rules = {item["path"]: item["capabilities"] for item in report["rules"]}
                assert (rules["secret/data/shop/*"], rules["auth/token/create"]) == (["deny"], ["update"])
                assert (report["status"], report["mounts"]) == (status, ["auth/token/", "identity/", "sys/"])
            await node.ask("update", "auth/token/revoke", {"token": creator["client_token"]})
