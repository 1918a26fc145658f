"""Under random list filters, every API lists what `sys/capabilities-self` allows, in pages of any size."""

import json
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode, urlsplit

import pytest
from support.clients.azure_in_process import Azure
from support.clients.boto3_in_process import boto3_client
from support.node.gateway import vault_raw_response
from support.node.kv import KvNode, list_rule, rule

from holdfast.engines.kv.listing import detailed, search
from holdfast.gateways.aws import lists
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.proto.v1 import kv_pb2

pytestmark = pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(4, 60))]
)

NAMES = ("a", "a/a", "a/b", "a/c/a", "a/c/b", "b", "c/a", "c/b/a", "c/c", "d", "e")
FOLDERS = ("", "a/", "a/c/", "c/", "c/b/")
SIZES = (1, 2, 3, 4, 25)

TEMPLATES: dict[str, Callable[[str, str], str]] = {
    "{{ .path }}{{ .key }}": lambda path, key: path + key,
    '{{ .path | replace "metadata" "data" }}{{ .key }}': lambda path, key: path.replace("metadata", "data") + key,
    "other/data/{{ .key | uppercase }}": lambda _, key: f"other/data/{key.upper()}",
}

Page = Callable[[str], Awaitable[tuple[list[str], str]]]


@dataclass
class Case:
    """A node with NAMES, and a token with a random policy. filters: the template of each rule that grants `list`."""

    node: KvNode
    token: str
    filters: dict[str, str]

    async def may(self, capability: str, path: str) -> bool:
        answer = await self.node.write("sys/capabilities-self", {"paths": [path]}, token=self.token)
        return capability in answer["capabilities"]

    async def expected(self, folder: str) -> list[str]:
        """Return the entries that the list of a folder must show."""
        path = f"secret/metadata/{folder}"
        if not await self.may("list", path):
            return []
        below = (name.removeprefix(folder) for name in NAMES if name.startswith(folder))
        entries = sorted({"".join(name.partition("/")[:2]) for name in below})
        render = TEMPLATES.get(self.filters.get(folder, self.filters["*"]))
        return [
            entry
            for entry in entries
            if render is None or await self.may("list" if entry.endswith("/") else "read", render(path, entry))
        ]

    async def expected_tree(self, folder: str = "") -> set[str]:
        """Return the secrets and folders that the token finds by listing each folder."""
        found = {folder + entry for entry in await self.expected(folder)}
        return found.union(*[await self.expected_tree(name) for name in found if name.endswith("/")])


async def draw_case(seed: int) -> Case:
    rng = random.Random(seed)
    node = KvNode()
    node.time = time.time() - 100  # boto3 signs with the real clock
    await node.bootstrap()
    for name in NAMES:
        await node.put(f"secret/{name}", "value")
    filters = {name: rng.choice(list(TEMPLATES)) for name in ("", "*")}
    filters |= {name: rng.choice(["", *TEMPLATES]) for name in FOLDERS[1:] if rng.random() < 0.4}
    rules = [list_rule(f"secret/metadata/{name}", template) for name, template in filters.items()]
    rules += [rule("sys/capabilities-self", '"update"'), rule("secret/data/*", '"read", "list"')]
    rules += [rule(f"secret/metadata/{name}", '"read", "list"') for name in NAMES[1:] if rng.random() < 0.6]
    rules += [rule(f"secret/data/{name}", '"deny"') for name in NAMES + FOLDERS[1:] if rng.random() < 0.25]
    rules += [rule(f"other/data/{name}", '"read", "list"') for name in ("A", "B", "C/", "D") if rng.random() < 0.7]
    return Case(node, await node.create_token(*rules), filters)


async def read_all(page: Page) -> list[str]:
    names: list[str] = []
    cursor = ""
    for _ in range(100):
        found, cursor = await page(cursor)
        names += found
        if not cursor:
            return sorted(names)
    raise AssertionError("the pages never end")


def secrets_in(tree: set[str]) -> list[str]:
    return sorted(name for name in tree if not name.endswith("/"))


async def list_with_vault(case: Case, folder: str, size: int, method: str = "LIST") -> list[str]:
    async def page(after: str) -> tuple[list[str], str]:
        path = f"secret/metadata/{folder}?{urlencode({'after': after, 'limit': size})}"
        status, body = await vault_raw_response(case.node.core.handle, method, path, token=case.token)
        assert status in (200, 403, 404), body
        keys = json.loads(body)["data"]["keys"] if status == 200 else []
        return keys, keys[-1] if len(keys) == size else ""

    return await read_all(page)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_vault_lists_and_scans(seed: int) -> None:
    case = await draw_case(seed)
    for folder in FOLDERS:
        expected = await case.expected(folder)
        for size in (0, *SIZES):
            assert await list_with_vault(case, folder, size or -1) == expected, (folder, size)
    secrets = secrets_in(await case.expected_tree())
    for size in SIZES:
        assert await list_with_vault(case, "", size, "SCAN") == secrets


@pytest.mark.parametrize("recursive", [False, True])
async def test_grpc_lists(seed: int, *, recursive: bool) -> None:
    case = await draw_case(seed)
    core = case.node.core
    watches: Any = None
    service = KvService(core.handle, core.authenticate, core.read_all, watches)
    expected = secrets_in(await case.expected_tree()) if recursive else await case.expected("")
    if not expected:
        return  # like an empty folder, this is NOT_FOUND
    for size in SIZES:

        async def page(token: str, size: int = size) -> tuple[list[str], str]:
            message = kv_pb2.ListRequest(mount="secret", page_size=size, page_token=token, recursive=recursive)
            response = await service.List(message, Call(id="", token=case.token))
            return list(response.keys), response.next_page_token

        assert await read_all(page) == expected


async def test_search_and_its_cursors(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    case = await draw_case(seed)
    tree = await case.expected_tree()

    async def page(after: str) -> tuple[list[str], str]:
        data = await case.node.ask("list", "secret/metadata", {"search": "a", "after": after}, token=case.token)
        assert set(data["next"].partition(":")[2].split("//")) <= {"", *tree, *(name[:-1] for name in tree)}
        return [match["path"] for match in data["matches"]], data["next"]

    for work in (1, 2, 20_000):
        monkeypatch.setattr(search, "WORK_MAX", work)
        assert await read_all(page) == [name for name in secrets_in(tree) if "a" in name]


async def test_folder_copy_and_restore_name_only_listed_entries(seed: int) -> None:
    case = await draw_case(seed)
    tree = await case.expected_tree()
    for size in (1, 50):
        options = {"preview": True, "limit": size}
        copies = await case.node.pages(
            "copy", {"source": "secret/", "destination": "other/", **options}, token=case.token
        )
        named = {result["source"].removeprefix("secret/") for result in copies}
        assert set(secrets_in(tree)) <= named <= tree
        restores = await case.node.pages(
            "restore", {"path": "secret/", "at": case.node.now(), **options}, token=case.token
        )
        assert {result["path"].removeprefix("secret/") for result in restores} <= tree


async def test_detailed_cursor_is_never_a_hidden_name(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    case = await draw_case(seed)
    monkeypatch.setattr(detailed, "SCANNED_MAX", 1)
    known = {"", *(entry.removesuffix("/") for entry in await case.expected(""))}

    async def page(after: str, size: int = 5) -> tuple[list[str], str]:
        query = {"details": True, "recursive": True, "after": after, "limit": size}
        data = await case.node.ask("list", "secret/metadata", query, token=case.token, vault_api=False)
        assert data["next"] in {*known, *data["keys"]}
        return data["keys"], data["next"]

    assert await read_all(page) == sorted((await page("", 0))[0])


async def test_aws_and_azure_lists(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    case = await draw_case(seed)
    aws = await boto3_client(case.node, policy="policy-1")
    azure = Azure(case.node)
    tree = await case.expected_tree()
    readable = {name for name in NAMES if await case.may("read", f"secret/data/{name}")}
    listable = {
        folder for folder in FOLDERS if folder in {"", *tree} and await case.may("list", f"secret/metadata/{folder}")
    }
    in_listed_folders = {name for name in NAMES if name[: name.rfind("/") + 1] in listable}
    results = []
    for size in SIZES:

        async def aws_page(token: str, size: int = size) -> tuple[list[str], str]:
            response = await aws("list_secrets", MaxResults=size, **({"NextToken": token} if token else {}))
            return [secret["Name"] for secret in response["SecretList"]], response.get("NextToken", "")

        async def azure_page(link: str, size: int = size) -> tuple[list[str], str]:
            query = urlsplit(link).query or f"api-version=7.6&maxresults={size}"
            response = await azure.ok("GET", f"/secrets?{query}", token=case.token)
            names = [item["id"].partition("/secrets/")[2].replace("%2F", "/") for item in response["value"]]
            return names, response["nextLink"] or ""

        monkeypatch.setattr(lists, "SORTED_MAX", 2 if size % 2 else 1000)
        results += [await read_all(aws_page), await read_all(azure_page)]
    assert all(result == results[0] for result in results), results
    assert set(results[0]) <= readable
    assert set(results[0]) & in_listed_folders == tree & readable
