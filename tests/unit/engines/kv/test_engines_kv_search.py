"""Search in the names and custom metadata of KV secrets."""

import json
from typing import Any

import pytest
from support.node.kv import KvNode, rule

from holdfast.engines.kv.listing import search
from holdfast.proto.errors import InvalidArgument, PermissionDenied


async def search_pages(rig: KvNode, path: str, words: str, token: str = "", **parameters: Any) -> list[dict[str, Any]]:
    pages: list[dict[str, Any]] = []
    while not pages or pages[-1]["next"]:
        assert len(pages) < 200
        data = {"search": words, "after": pages[-1]["next"] if pages else "", **parameters}
        pages.append(await rig.ask("list", path, data, token=token or rig.token))
    return pages


async def found(rig: KvNode, path: str, words: str, token: str = "", **parameters: Any) -> list[str]:
    pages = await search_pages(rig, path, words, token, **parameters)
    return sorted(match["path"] for page in pages for match in page["matches"])


async def test_all_words_must_occur_in_the_path_or_the_custom_metadata() -> None:
    rig = await KvNode().bootstrap()
    for name in ("shop/DB", "shop/cache", "blog/db"):
        await rig.put(f"secret/{name}", "postgres")
    await rig.write("secret/metadata/shop/cache", {"custom_metadata": {"Owner": "db-team"}})
    (page,) = await search_pages(rig, "secret/metadata", "db SHOP")
    assert page["matches"] == [
        {"path": "shop/DB", "matched": "name", "custom_metadata": {}},
        {"path": "shop/cache", "matched": "metadata", "custom_metadata": {"Owner": "db-team"}},
    ]
    assert await found(rig, "secret/metadata", "db", search_in="names") == ["blog/db", "shop/DB"]
    assert await found(rig, "secret/metadata/shop/", "owner=db", search_in="metadata") == ["cache"]
    assert await found(rig, "secret/metadata", "postgres") == []


async def test_kv_version_1_searches_names() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("plain/a/db", {"k": "v"})
    assert await found(rig, "plain", "db") == ["a/db"]
    assert await found(rig, "plain", "db", search_in="metadata") == []


@pytest.mark.parametrize("parameters", [{"limit": 1}, {"limit": 1000}])
async def test_pages_are_bounded_and_find_each_secret_once(parameters: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "WORK_MAX", 25)
    rig = await KvNode().bootstrap()
    names = [f"{first}{second}{third}" for first in "xy" for second in ("", "/x", "/z") for third in ("", "/x")]
    for name in set(names):
        await rig.write(f"secret/metadata/{name}", {"custom_metadata": {"k": "z"}})
    pages = await search_pages(rig, "secret/metadata", "z", **parameters)
    assert len(pages) > 3
    assert sorted(match["path"] for page in pages for match in page["matches"]) == sorted(set(names))


async def test_common_metadata_is_found_before_all_names_are_scanned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "WORK_MAX", 8)
    rig = await KvNode().bootstrap()
    for number in range(30):
        await rig.write(f"secret/metadata/{number}", {"custom_metadata": {"owner": "ops"}})
    pages = await search_pages(rig, "secret/metadata", "ops")
    assert pages[0]["matches"]
    assert sorted(int(match["path"]) for page in pages for match in page["matches"]) == list(range(30))


@pytest.mark.both_modes
async def test_neither_matches_nor_cursors_reveal_names_in_unlistable_folders(
    monkeypatch: pytest.MonkeyPatch, vault_mode: bool
) -> None:
    monkeypatch.setattr(search, "WORK_MAX", 1)
    rig = await KvNode().bootstrap()
    for name in ("open/db", "closed", "closed/db-hidden", "closed/deeper/db-hidden", "open/closed/db-hidden"):
        await rig.put(f"secret/{name}", "v")
    unlistable = "secret/metadata/open/closed" + ("*" if vault_mode else "/*")  # the modes match lists differently
    token = await rig.create_token(
        rule("secret/*"), rule("secret/metadata/closed/", '"deny"'), rule(unlistable, '"read"')
    )
    pages = await search_pages(rig, "secret/metadata", "db", token)
    assert "hidden" not in json.dumps(pages)
    assert "deeper" not in json.dumps(pages)
    assert await found(rig, "secret/metadata", "db", token) == ["open/db"]
    chosen = await rig.ask("list", "secret/metadata", {"search": "db", "after": "0:closed/deeper/a"}, token=token)
    assert (chosen["matches"], chosen["next"].startswith("0:closed/")) == ([], True)
    assert "deeper" not in chosen["next"]
    with pytest.raises(PermissionDenied):
        await found(rig, "secret/metadata/closed/", "db", token)


async def test_metadata_is_matched_and_shown_only_where_the_caller_may_read_it() -> None:
    rig = await KvNode().bootstrap()
    for name in ("db-open", "db-denied", "db-guarded"):
        await rig.write(f"secret/metadata/{name}", {"custom_metadata": {"owner": "ops"}})
    statement = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:DescribeSecret"}
    await rig.write("secret/resource-policy/db-guarded", {"policy": json.dumps({"Statement": statement})})
    token = await rig.create_token(rule("secret/metadata/*"), rule("secret/metadata/db-denied", '"update"'))
    assert await found(rig, "secret/metadata", "ops", token) == ["db-open"]
    (page,) = await search_pages(rig, "secret/metadata", "db", token)
    assert {match["path"]: match["custom_metadata"] for match in page["matches"]} == {
        "db-open": {"owner": "ops"},
        "db-denied": None,
        "db-guarded": None,
    }


@pytest.mark.parametrize("data", [{"search": " "}, {"search": "a", "after": "name"}, {"search": "a", "after": "2:a"}])
async def test_invalid_words_and_cursors_are_rejected(data: dict[str, str]) -> None:
    rig = await KvNode().bootstrap()
    with pytest.raises(InvalidArgument):
        await rig.ask("list", "secret/metadata", data)
