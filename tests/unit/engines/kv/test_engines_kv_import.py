"""Bulk import of KV secrets in one request."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import Conflict, HoldfastError, InvalidArgument, NotFound, PermissionDenied


def given(path: str, number: int = 1) -> dict[str, object]:
    return {"path": path, "versions": [{"version": number, "data": {"is": path}}]}


async def test_import_is_atomic() -> None:
    node = await CoreNode().bootstrap()
    names = [f"team/{number}" for number in range(50)]
    before = len(node.consensus.proposed)
    assert await node.ask("update", "secret/import", {"secrets": [given(name) for name in names]}) == {"imported": 50}
    assert len(node.consensus.proposed) == before + 1
    for name in names:
        assert (await node.ask("read", f"secret/data/{name}"))["data"] == {"is": name}
    wrong: dict[str, type[HoldfastError]] = {"team/1": Conflict, "a//b": InvalidArgument}
    for path, refusal in wrong.items():
        with pytest.raises(refusal) as refused:
            await node.ask("update", "secret/import", {"secrets": [given("new"), given(path)]})
        assert refused.value.details["secret"] == "2"
        with pytest.raises(NotFound):
            await node.ask("read", "secret/data/new")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "secret/import", {"secrets": [given("")]})
    with pytest.raises(InvalidArgument, match="at most 500"):
        await node.ask("update", "secret/import", {"secrets": [given(f"x{number}") for number in range(501)]})


async def test_import_requires_sudo() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": 'path "secret/*" { capabilities = ["update"] }'})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["app"]}))
    assert made.auth is not None
    with pytest.raises(PermissionDenied):
        await node.ask("update", "secret/import", {"secrets": [given("a")]}, token=made.auth["client_token"])
