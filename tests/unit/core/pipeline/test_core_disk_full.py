"""Nearly full disks block new data in secrets engines, but no other requests."""

import pytest
from support.node.core_node import CoreNode, request_id

from holdfast.proto.errors import NoSpace


async def test_full_disk_rejects_only_writes_that_need_space() -> None:
    full = False

    def check_room() -> None:
        if full:
            raise NoSpace("make room")

    node = await CoreNode(check_disk_space=check_room).bootstrap()
    first = await node.ask("update", "secret/data/x", {"data": {"a": 1}}, request_id=request_id(1))
    await node.ask("update", "secret/data/x", {"data": {"a": 2}})
    await node.ask("update", "cubbyhole/x", {"a": 1})
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/alice", {"password": "correct horse"})
    full = True
    for operation, path, data in (
        ("create", "secret/data/y", {"data": {}}),
        ("update", "secret/data/x", {"data": {}}),
        ("patch", "secret/data/x", {"data": {}}),
        ("update", "secret/metadata/x", {"max_versions": 3}),
        ("update", "cubbyhole/y", {"a": 1}),
    ):
        with pytest.raises(NoSpace):
            await node.ask(operation, path, data)
    again = await node.ask("update", "secret/data/x", {"data": {"a": 1}}, request_id=request_id(1))
    assert again == first, "what has taken effect is no refusal"
    assert (await node.ask("read", "secret/data/x"))["data"] == {"a": 2}
    await node.ask("update", "auth/userpass/login/alice", {"password": "correct horse"}, token="")
    await node.ask("update", "auth/token/create", {"ttl": "1h"})
    await node.ask("update", "secret/destroy/x", {"versions": [1]})
    await node.ask("update", "secret/delete/x", {"versions": [2]})
    await node.ask("delete", "secret/metadata/x")
    await node.ask("delete", "cubbyhole/x")
    await node.ask("update", "sys/mounts/other", {"type": "kv"})
    await node.ask("delete", "sys/mounts/other")
