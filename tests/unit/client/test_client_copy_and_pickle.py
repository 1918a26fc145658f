"""Client misuse: copying, pickling, use from another event loop, and a string in place of a list."""

import asyncio
import copy
import pickle

import pytest

from holdfast.client import AsyncClient, Client, ClientConfig, LocalError

BOTH = pytest.mark.parametrize("kind", [Client, AsyncClient])


@BOTH
@pytest.mark.parametrize("copied", [copy.copy, copy.deepcopy])
def test_copied_client_has_independent_token(
    kind: type[Client | AsyncClient], copied: type[Client | AsyncClient]
) -> None:
    client = kind(ClientConfig(token="first"))
    client.token = "second"
    other = copied(client)
    assert other.token == "second"
    other.token = "third"
    assert client.token == "second"


@BOTH
def test_a_client_is_not_pickled_with_its_token(kind: type[Client | AsyncClient]) -> None:
    with pytest.raises(TypeError, match="create one in each process"):
        pickle.dumps(kind(ClientConfig(token="t")))


def test_client_rejects_use_from_another_event_loop() -> None:
    client = AsyncClient(ClientConfig(addresses="127.0.0.1:1", token="t", timeout_s=0.1, max_retries=0))

    async def ask() -> None:
        await client.sys.seal_status()

    with pytest.raises(Exception, match=r"127\.0\.0\.1:1"):
        asyncio.run(ask())
    with pytest.raises(RuntimeError, match="another event loop"):
        asyncio.run(ask())


def test_string_in_place_of_path_list_is_rejected() -> None:
    client = Client(ClientConfig(addresses="127.0.0.1:1", token="t"))
    for ask in (
        lambda: client.kv.get_many("db"),
        lambda: client.kv.watch("db"),
        lambda: client.kv.watch(folders="db"),
    ):
        with pytest.raises(LocalError, match="must be a list"):
            ask()
