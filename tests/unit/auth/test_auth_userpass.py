"""Userpass: users without a password, password hashes and corrupt records."""

import bcrypt
import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import Inconsistent, Unauthenticated
from holdfast.storage.transaction import Transaction


async def test_a_user_without_a_password_cannot_log_in_until_one_is_set() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    made = await node.core.handle(node.request("update", "auth/userpass/users/mine", {"policies": "web"}))
    assert any("cannot log in" in warning for warning in made.warnings)
    for password in ("", "x", "\0" * 32, "cannot log in"):
        with pytest.raises(Exception) as refused:  # noqa: PT011  (an empty one is refused by its form)
            await node.ask("update", "auth/userpass/login/mine", {"password": password}, token="")
        assert not password or issubclass(refused.type, Unauthenticated)
    changed = await node.core.handle(node.request("update", "auth/userpass/users/mine", {"policies": "web,ops"}))
    assert changed.warnings, "there is no password yet"
    set_ = await node.core.handle(node.request("update", "auth/userpass/users/mine", {"password": "long enough"}))
    assert not set_.warnings
    auth = await node.auth("auth/userpass/login/mine", {"password": "long enough"}, token="")
    assert set(auth["policies"]) == {"default", "ops", "web"}


@pytest.mark.parametrize("record", [b"\xc1", b"\xff" * 40, b"\x81\xa1x" + b"\x91" * 100_000])
async def test_any_damage_to_user_record_fails_the_request(record: bytes) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    uuid = (await node.ask("read", "sys/auth"))["userpass/"]["uuid"]
    txn = Transaction(node.consensus, node.barrier)
    txn.put(f"shared/mount/{uuid}/users/alice", record)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(Inconsistent, match="does not parse"):
        await node.ask("read", "auth/userpass/users/alice")


@pytest.mark.parametrize("path", ["users/ada", "users/ada/password"])
async def test_password_hash_replaces_the_password(path: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/ada", {"password": "old password"})
    hashed = bcrypt.hashpw(b"new password", bcrypt.gensalt(4)).decode()
    await node.ask("update", f"auth/userpass/{path}", {"password_hash": hashed})
    with pytest.raises(Unauthenticated):
        await node.auth("auth/userpass/login/ada", {"password": "old password"}, token="")
    await node.auth("auth/userpass/login/ada", {"password": "new password"}, token="")
