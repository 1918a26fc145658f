"""A final newline is not part of a userpass password, unless the stored hash includes it."""

import bcrypt
import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument, Unauthenticated


async def node_with_user(**credentials: str) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/job", credentials)
    return node


async def logs_in(node: CoreNode, password: str) -> bool:
    try:
        return bool(await node.auth("auth/userpass/login/job", {"password": password}, token=""))
    except Unauthenticated:
        return False


async def test_piped_password_can_be_piped_and_typed() -> None:
    node = await node_with_user(password="the password\n")
    assert [await logs_in(node, f"the password{end}") for end in ("", "\n", "\r\n", " ")] == [True, True, True, False]
    with pytest.raises(InvalidArgument, match="only a line break"):
        await node.ask("update", "auth/userpass/users/job/password", {"password": "\n"})


async def test_stored_password_with_a_newline_keeps_working() -> None:
    node = await node_with_user(password_hash=bcrypt.hashpw(b"the password\n", bcrypt.gensalt(4)).decode())
    # The first login replaces the bcrypt hash.
    assert [await logs_in(node, f"the password{end}") for end in ("\n", "\n", "")] == [True, True, False]
