"""`who-can`, `why-denied` and audit search read a typed path by one rule."""

from pathlib import Path

from support.node.audit_search import audited_node, rule

SECRET = {"data": {"key": "value"}}


def spell(short: str, api: str) -> list[str]:
    return [short, api, f"/{short}", f"/v1/{api}", f"v1/{api}", f"https://node:8200/v1/{api}", f" {short} \n"]


async def test_every_spelling_of_a_secret_and_of_its_folder_gives_the_same_answers(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        for name in ("prod/env", "production/env"):
            await node.ask("update", f"secret/data/{name}", SECRET)
            await node.write_policy(name.partition("/")[0], rule(f"secret/data/{name}", "read"))
            await node.ask("read", f"secret/data/{name}")
        secret = [*spell("secret/prod/env", "secret/data/prod/env"), "/v1/secret/data/prod/%65nv?version=1"]
        folder = [typed for end in ("", "/", "/*") for typed in spell(f"secret/prod{end}", f"secret/data/prod{end}")]
        for typed in (*secret, *folder):
            access = await node.analyze("path", path=typed)
            assert [policy["name"] for policy in access["policies"]] == ["prod"], typed
            assert access["path"] == ("secret/data/prod/env" if typed in secret else "secret/data/prod/*"), typed
            entries = (await node.search(path=typed, operation="read"))["entries"]
            assert [entry["path"] for entry in entries] == ["secret/data/prod/env"], typed
            why = await node.ask("update", "sys/why-denied", {"path": typed, "policies": "prod"})
            assert why["allowed"] is (typed in secret), typed
            assert typed in secret or "allowed: secret/data/prod/env" in why["notes"][-1]


async def test_a_folder_has_the_holders_of_any_part_of_it() -> None:
    policies = {
        "whole": rule("secret/*", "read"),
        "future": rule("secret/data/prod/new-*", "read"),
        "plus": rule("secret/+/+/a/b", "read"),
        "templated": rule("secret/data/prod/{{identity.entity.name}}/*", "read"),
        "except": rule("secret/data/prod/*", "read") + rule("secret/data/prod/root", "deny"),
        "overruled": rule("secret/*", "read") + rule("secret/data/prod/*", "deny"),
        "writer": rule("secret/data/prod/*", "update"),
    }
    async with audited_node(None) as node:
        await node.ask("update", "secret/data/prod/env", SECRET)
        for name, text in policies.items():
            await node.write_policy(name, text)
        for typed, others in (("secret/prod", set()), ("secret/pr*", {"overruled"}), ("secret", {"overruled"})):
            found = {policy["name"] for policy in (await node.analyze("path", path=typed))["policies"]}
            assert found == {"whole", "future", "plus", "templated", "except", *others}, typed
        for name, is_allowed in (("whole", True), ("except", False), ("overruled", False)):
            why = await node.ask("update", "sys/why-denied", {"path": "secret/prod", "policies": name})
            assert why["allowed"] is is_allowed


async def test_a_secret_wins_over_a_folder_of_its_name_and_over_trimming(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        for name in ("app", "app/db", "spaced ", "gone/db"):
            await node.ask("update", f"secret/data/{name}", SECRET)
        await node.ask("delete", "secret/metadata/gone/db")
        expected = {"app": "app", "app/": "app/db", "spaced ": "spaced ", "gone": "gone/db"}
        for typed, name in expected.items():
            result = await node.search(path=f"secret/{typed}", operation="update")
            assert f"secret/data/{name}" in {entry["path"] for entry in result["entries"]}
            assert bool(result["notes"]) is (typed == "app")
        assert len((await node.search(path="secret/app"))["entries"]) == 1
        assert (await node.search(path="secret/absent"))["path"] == "secret/absent and everything below it"


async def test_a_folder_of_routes_is_a_folder() -> None:
    async with audited_node(None) as node:
        await node.write_policy("mounter", rule("sys/mounts/team", "update"))
        access = await node.analyze("path", path="sys/mounts", operation="update")
        assert [policy["name"] for policy in access["policies"]] == ["mounter"]
