"""The KV paths that store the secrets of a Vault snapshot."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


async def start_import() -> CoreNode:
    node = CoreNode()
    await node.bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/import/begin", {"digest": "a" * 64})
    for version in "12":
        await node.ask("update", f"sys/mounts/v{version}", {"type": "kv", "options": {"version": version}})
    return node


def secret(path: str, *numbers: int) -> dict[str, Any]:
    return {"path": path, "versions": [{"version": number, "data": {"number": number}} for number in numbers]}


async def test_a_history_that_is_sent_in_parts_and_repeated_is_stored_once() -> None:
    node = await start_import()
    for number in (3, 2, 3, 2, 1):
        await node.ask("update", "v2/import-snapshot", {"secrets": [secret("db", number)]})
        assert (await node.ask("read", "v2/data/db"))["data"] == {"number": 3}
    assert list((await node.ask("read", "v2/metadata/db"))["versions"]) == ["1", "2", "3"]
    assert (await node.ask("read", "v2/data/db", {"version": 1}))["data"] == {"number": 1}


@pytest.mark.parametrize(
    "invalid",
    [
        secret("a//b", 1),
        secret("../config", 1),
        {"path": "b", "versions": [{"version": 1}]},
        {"path": "b", "versions": [{"version": 1, "destroyed": True, "data": {}}]},
    ],
)
async def test_a_request_with_an_invalid_secret_stores_nothing(invalid: dict[str, Any]) -> None:
    node = await start_import()
    with pytest.raises(InvalidArgument):
        await node.ask("update", "v2/import-snapshot", {"secrets": [secret("valid", 1), invalid]})
    with pytest.raises(NotFound):
        await node.ask("list", "v2/metadata")


async def test_an_unversioned_mount_imports_through_its_own_path_and_only_until_activation() -> None:
    node = await start_import()
    request = {"secrets": [{"path": "import-snapshot", "data": {"a": "b"}}]}
    await node.ask("patch", "v1", request)
    assert await node.ask("read", "v1/import-snapshot") == {"a": "b"}
    await node.ask("update", "sys/import/finish", {"digest": "a" * 64})
    await node.ask("update", "sys/import/activate")
    with pytest.raises(FailedPrecondition, match="closed permanently"):
        await node.ask("patch", "v1", request)
    for operation in ("read", "update", "delete"):
        with pytest.raises(NotFound, match="no such path"):
            await node.ask(operation, "v1")
