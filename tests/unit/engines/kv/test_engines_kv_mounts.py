"""KV mounts: version 1, upgrade to version 2, mount settings and lists."""

import asyncio
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.node.core_node import CoreNode

from holdfast.engines.kv.versions import arn_suffix
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unimplemented


async def with_plain_mount() -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    return node


async def turn_versions_on(node: CoreNode) -> None:
    await node.ask("update", "sys/mounts/plain/tune", {"options": {"version": "2"}})


async def test_kv_v1_stores_one_value_per_path() -> None:
    node = await with_plain_mount()
    await node.ask("update", "plain/app/db", {"username": "admin", "data": {"n": 2**80}})
    await node.ask("update", "plain/data/app", {"x": "1"})
    assert await node.ask("read", "plain/app/db") == {"username": "admin", "data": {"n": 2**80}}
    await node.ask("update", "plain/app/db", {"other": None})
    assert await node.ask("read", "plain/app/db") == {"other": None}, "a write replaces"
    assert sorted((await node.ask("list", "plain/"))["keys"]) == ["app/", "data/"]
    await node.ask("delete", "plain/app/db")
    await node.ask("delete", "plain/app/db")
    with pytest.raises(NotFound):
        await node.ask("read", "plain/app/db")
    with pytest.raises(NotFound):
        await node.ask("list", "plain/app")


async def test_kv_v1_rejects_versioned_operations() -> None:
    node = await with_plain_mount()
    with pytest.raises(InvalidArgument):
        await node.ask("update", "plain/x", {})
    with pytest.raises(Unimplemented):
        await node.ask("patch", "plain/x", {"a": "b"})


async def test_upgrade_to_v2_makes_existing_data_version_1() -> None:
    node = await with_plain_mount()
    await node.ask("update", "plain/a", {"v": "one"})
    await node.ask("update", "plain/b", {"v": "b"})
    node.time += 60
    await turn_versions_on(node)
    read = await node.ask("read", "plain/data/a")
    assert (read["data"], read["metadata"]["version"]) == ({"v": "one"}, 1)
    assert read["metadata"]["created_time"].startswith("2027-01-15T08:00:00"), "when it was written"
    metadata = await node.ask("read", "plain/metadata/a")
    assert (metadata["current_version"], metadata["oldest_version"]) == (1, 1)
    assert sorted((await node.ask("list", "plain/metadata/"))["keys"]) == ["a", "b"]
    assert (await node.ask("update", "plain/data/a", {"data": {"v": "two"}, "options": {"cas": 1}}))["version"] == 2
    assert (await node.ask("read", "plain/data/a", {"version": 1}))["data"] == {"v": "one"}
    assert (await node.ask("read", "plain/data/a"))["data"] == {"v": "two"}
    await node.ask("delete", "plain/metadata/a")
    with pytest.raises(NotFound):
        await node.ask("read", "plain/data/a")


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [
        ("patch", "data", {"data": {"w": "2"}}),
        ("update", "delete", {"versions": [1]}),
        ("delete", "data", None),
        ("update", "destroy", {"versions": [1]}),
        ("update", "metadata", {"max_versions": 3}),
        ("delete", "metadata", None),
    ],
)
async def test_any_write_can_follow_upgrade_to_v2(operation: str, path: str, data: Any) -> None:
    node = await with_plain_mount()
    await node.ask("update", "plain/a", {"v": "one"})
    await turn_versions_on(node)
    await node.ask("update", "secret/data/a", {"data": {"v": "one"}})
    await node.ask(operation, f"plain/{path}/a", data)
    await node.ask(operation, f"secret/{path}/a", data)
    for read in ("data/a", "metadata/a", "subkeys/a"):
        outcomes = []
        for mount in ("plain", "secret"):
            try:
                outcomes.append(await node.ask("read", f"{mount}/{read}"))
            except NotFound:
                outcomes.append("nothing")
        if read == "metadata/a" and "nothing" not in outcomes:  # KV version 1 records no author
            outcomes[1]["versions"]["1"]["created_by"] = None
            outcomes[1]["oldest_version"] = 1  # as in Vault
            if outcomes[1]["last_updated_by"]["operation"] == "create":
                outcomes[1]["last_updated_by"] = None
        assert outcomes[0] == outcomes[1], read


async def test_versioning_cannot_be_disabled() -> None:
    node = await with_plain_mount()
    with pytest.raises(InvalidArgument) as refused:
        await node.ask("update", "sys/mounts/secret/tune", {"options": {"version": "1"}})
    assert refused.value.field == "options"


async def test_mount_settings_are_defaults_for_secrets() -> None:
    node = await with_plain_mount()
    empty = {"max_versions": 0, "cas_required": False, "delete_version_after": "0s"}
    assert await node.ask("read", "secret/config") == empty
    await node.ask("update", "secret/metadata/own", {"max_versions": 3})
    await node.ask("update", "secret/config", {"max_versions": 2, "delete_version_after": "1h"})
    assert await node.ask("read", "secret/config") == empty | {"max_versions": 2, "delete_version_after": "1h0m0s"}
    for name in ("own", "other"):
        for number in range(4):
            await node.ask("update", f"secret/data/{name}", {"data": {"n": number}})
    assert list((await node.ask("read", "secret/metadata/own"))["versions"]) == ["2", "3", "4"]
    assert list((await node.ask("read", "secret/metadata/other"))["versions"]) == ["3", "4"]
    node.time += 3600
    assert (await node.ask("read", "secret/data/other"))["data"] is None
    await node.ask("update", "secret/config", {"cas_required": True})
    with pytest.raises(InvalidArgument) as refused:
        await node.ask("update", "secret/data/new", {"data": {}})
    assert refused.value.field == "options.cas"
    await node.ask("update", "secret/data/new", {"data": {}, "options": {"cas": 0}})


NAMES = ["a", "b/c", "b/c/d", "b/e", "b", "z/z/z/z"]


@given(st.sets(st.sampled_from(NAMES + [f"many/{n}" for n in range(12)]), min_size=1), st.integers(1, 5))
def test_recursive_list_returns_each_secret_once_for_any_page_size(names: set[str], limit: int) -> None:
    async def scenario() -> None:
        node = await CoreNode().bootstrap()
        for name in names:
            await node.ask("update", f"secret/data/{name}", {"data": {}})
        found: list[str] = []
        after = ""
        while page := (await node.ask("list", "secret/metadata", {"recursive": True, "after": after, "limit": limit}))[
            "keys"
        ]:
            assert len(page) <= limit
            found += page
            after = page[-1]
        assert sorted(found) == sorted(names)

    asyncio.run(scenario())


async def test_page_reports_more_results_on_request() -> None:
    node = await with_plain_mount()
    for name in "abc":
        await node.ask("update", f"secret/data/{name}", {"data": {}})
    one = await node.ask("list", "secret/metadata", {"more": True, "limit": 2})
    two = await node.ask("list", "secret/metadata", {"more": True, "limit": 1, "after": one["keys"][-1]})
    assert (len(one["keys"]), one["more"], len(two["keys"]), two["more"]) == (2, True, 1, False)
    assert "more" not in await node.ask("list", "secret/metadata", {"limit": 2})


POLICY = """
path "secret/metadata" { capabilities = ["list"] }
path "secret/metadata/team/*" { capabilities = ["list"] }
path "secret/data/team/mine" { capabilities = ["read"] }
path "secret/metadata/other/" { capabilities = ["list"] }
path "secret/metadata/" { capabilities = ["list"] }
"""


async def test_filtered_list_shows_readable_or_listable_entries() -> None:
    node = await with_plain_mount()
    for name in ("team/mine", "team/theirs", "team/sub/x", "other/x", "hidden/x", "top"):
        await node.ask("update", f"secret/data/{name}", {"data": {}})
    await node.ask("update", "sys/policies/acl/p", {"policy": POLICY})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["p"]}))
    assert made.auth is not None
    token = made.auth["client_token"]
    filtered = {"filtered": True}
    answer = await node.ask("list", "secret/metadata", filtered, token=token)
    assert (sorted(answer["keys"]), answer["more"]) == (["other/", "team/"], False)
    assert sorted((await node.ask("list", "secret/metadata/team", filtered, token=token))["keys"]) == [
        "mine",
        "sub/",
    ]
    all_ = await node.ask("list", "secret/metadata", {"filtered": True, "recursive": True}, token=token)
    assert all_["keys"] == ["team/mine"]
    one = await node.ask("list", "secret/metadata", filtered | {"limit": 1}, token=token)
    assert one["more"] is True
    two = await node.ask("list", "secret/metadata", filtered | {"limit": 1, "after": one["keys"][0]}, token=token)
    assert sorted(one["keys"] + two["keys"]) == ["other/", "team/"]
    assert two["more"] is False
    with pytest.raises(PermissionDenied):
        await node.ask("list", "secret/metadata/hidden", filtered, token=token)


async def test_first_write_after_upgrade_to_v2_keeps_arn_and_version_id() -> None:
    node = await with_plain_mount()
    for name in "ab":
        await node.ask("update", f"plain/{name}", {"v": name})
    await turn_versions_on(node)
    before = {name: await node.ask("read", f"plain/metadata/{name}", {"details": True}) for name in "ab"}
    for name in "ab":
        await node.ask("update", f"plain/data/{name}", {"data": {"v": "two"}})
    for name, earlier in before.items():
        after = await node.ask("read", f"plain/metadata/{name}", {"details": True})
        assert arn_suffix(after["id"]) == arn_suffix(earlier["id"])
        for form in ("version_id", "hex_id"):
            read = await node.ask("read", f"plain/data/{name}", {"version_id": earlier["versions"][0][form]})
            assert read["data"] == {"v": name}
