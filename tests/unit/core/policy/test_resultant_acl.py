"""`sys/internal/ui/resultant-acl` and the lists of mounts and namespaces omit what a denial or a creator overrules."""

import pytest
from support.node.audit_search import AuditedNode, audited_node, rule


async def read_resultant(node: AuditedNode, token: str) -> dict[str, str]:
    """Return the capabilities by pattern, without those of the default policy."""
    acl = await node.ask("read", "sys/internal/ui/resultant-acl", token=token)
    rules = acl["exact_paths"] | {f"{path}*": listed for path, listed in acl["glob_paths"].items()}
    return {path: " ".join(listed["capabilities"]) for path, listed in rules.items() if "secret/" in path}


@pytest.mark.parametrize(
    ("grant", "denial", "is_overruled"),
    [
        ("secret/data/shop/prod/*", "secret/data/+/prod/*", False),  # an exception within the denial
        ("secret/data/shop/*", "secret/data/+/prod/*", False),  # only partly denied
        ("secret/data/shop/*", "secret/data/shop/+", False),
        ("secret/data/shop/*", "secret/shop/*", True),
        ("secret/data/shop/db", "secret/shop/db", True),
        ("team/secret/data/shop/*", "team/secret/shop/*", True),
    ],
)
async def test_a_grant_that_a_denial_overrules_is_denied(grant: str, denial: str, is_overruled: bool) -> None:
    async with audited_node(None) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="team")
        await node.write_policy("app", rule(grant, "read") + rule(denial, "deny"))
        resultant = await read_resultant(node, (await node.create_token("app"))["client_token"])
        assert resultant[grant] == ("deny" if is_overruled else "read")


async def test_a_denial_of_the_data_withholds_only_the_changes_at_other_routes() -> None:
    async with audited_node(None) as node:
        rules = rule("secret/+/shop/db", "read", "delete") + rule("secret/metadata/*", "read", "delete")
        await node.write_policy("app", rules + rule("secret/data/+/*", "deny") + rule("secret/data/+", "deny"))
        resultant = await read_resultant(node, (await node.create_token("app"))["client_token"])
        assert resultant["secret/metadata/*"] == "read"


async def test_the_rules_of_the_creator_limit_the_grants_and_add_none() -> None:
    async with audited_node(None) as node:
        grants = rule("secret/data/a/*", "read", "update") + rule("secret/data/b", "read")
        await node.write_policy("app", grants + rule("auth/token/create", "update"))
        limits = rule("secret/data/b", "deny") + rule("secret/data/a/old/*", "read") + rule("secret/data/a/x", "deny")
        await node.write_policy("limit", limits + rule("secret/data/c", "read"))
        creator = (await node.create_token("app", "limit"))["client_token"]
        child = await node.auth("auth/token/create", {"policies": ["app"]}, token=creator)
        assert await read_resultant(node, child["client_token"]) == {
            "secret/data/a/*": "read update",
            "secret/data/a/old/*": "read",
            "secret/data/a/x": "deny",
            "secret/data/b": "deny",
        }


@pytest.mark.parametrize(
    ("grant", "denial", "seen"),
    [
        ("*", "secret/*", {"team"}),
        ("*", "team/*", {"secret"}),
        ("*", "secret/data/*", {"secret", "team"}),
        ("secret/data/a", "*", {"secret"}),
        ("secret/data/shop/*", "secret/shop/*", set()),
        ("+/data/*", "secret/*", {"team"}),
    ],
)
async def test_overruled_grants_show_no_mount_or_namespace(grant: str, denial: str, seen: set[str]) -> None:
    async with audited_node(None) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.write_policy("app", rule(grant, "read") + rule("auth/token/create", "update"))
        await node.write_policy("limit", rule(denial, "deny"))
        creator = (await node.create_token("app", "limit"))["client_token"]
        for token in (creator, await node.token_by("auth/token/create", {"policies": ["app"]}, token=creator)):
            mounts = (await node.ask("read", "sys/internal/ui/mounts", token=token))["secret"]
            namespaces = (await node.ask("read", "sys/internal/ui/namespaces", token=token))["keys"]
            assert {name.rstrip("/") for name in (*mounts, *namespaces)} & {"secret", "team"} == seen
