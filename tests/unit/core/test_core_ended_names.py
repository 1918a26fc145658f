"""Pages of lists that omit ended objects are full, and do not read the objects after them."""

from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode

from holdfast.core.tokens import store
from holdfast.engines.kv.listing import overdue
from holdfast.proto.errors import NotFound

WEEK_S = 7 * 86_400


async def read_pages(node: CoreNode, path: str, **options: Any) -> list[list[str]]:
    pages = [(await node.ask("list", path, {"limit": 3}, **options))["keys"]]
    while len(pages[-1]) == 3:
        pages.append((await node.ask("list", path, {"limit": 3, "after": pages[-1][-1]}, **options))["keys"])
    return pages


def spy(module: object, name: str) -> Any:
    function: Callable[..., Any] = getattr(module, name)
    return mock.patch.object(module, name, side_effect=function)


async def test_token_pages_skip_ended_tokens() -> None:
    node = await CoreNode().bootstrap()
    valid = [(await node.ask("read", "auth/token/lookup-self"))["accessor"]]
    for _ in range(10):
        await node.auth("auth/token/create", {"ttl": "1m"})
        valid.append((await node.auth("auth/token/create", {"ttl": "1h"}))["accessor"])
    with spy(store, "by_hash") as checked:
        first = (await node.ask("list", "auth/token/accessors", {"limit": 20}))["keys"]
        checked.reset_mock()
        await node.ask("list", "auth/token/accessors", {"limit": 3})
    assert checked.call_count == 4
    node.time += 60
    keys = [key for page in await read_pages(node, "auth/token/accessors") for key in page]
    assert sorted(keys) == sorted(valid)
    ended = next(key for key in first if key not in valid)
    after_ended = (await node.ask("list", "auth/token/accessors", {"after": ended}))["keys"]
    assert after_ended == [key for key in keys if key not in first[: first.index(ended)]]


@pytest.mark.parametrize("vault_api", [False, True])
@pytest.mark.parametrize("examined_max", [1, overdue.EXAMINED_MAX])
async def test_kv_pages_skip_overdue_secrets(
    vault_api: bool, examined_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overdue, "EXAMINED_MAX", examined_max)
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/config", {"recovery_window": WEEK_S})
    for name in ("a", "b", "c", "d", "e", "mixed/a", "mixed/b", "only/in/a"):
        await node.ask("update", f"secret/data/{name}", {"data": {}})
    for name in ("b", "mixed/a", "only/in/a"):
        await node.ask("delete", f"secret/metadata/{name}")
    with spy(overdue, "decode_secret") as decoded:
        assert len((await node.ask("list", "secret/metadata", vault_api=vault_api))["keys"]) == 7
    assert not decoded.called, "no purge is due, so the list reads no secret"
    node.time += WEEK_S
    keys = [key for page in await read_pages(node, "secret/metadata", vault_api=vault_api) for key in page]
    assert sorted(keys) == ["a", "c", "d", "e", "mixed/"]
    recursive = await node.ask("list", "secret/metadata/mixed", {"recursive": True}, vault_api=vault_api)
    assert recursive["keys"] == ["b"]
    with pytest.raises(NotFound):
        await node.ask("list", "secret/metadata/only", vault_api=vault_api)
