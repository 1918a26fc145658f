"""A removal rejects a GitHub account by its ID, whichever name it has."""

import pytest
from support.node.core_node import CoreNode

from holdfast.auth import github
from holdfast.proto.errors import PermissionDenied


async def test_removal_admits_a_newcomer_and_follows_the_renamed_account(monkeypatch: pytest.MonkeyPatch) -> None:
    async def log_in(name: str, account_id: int) -> str:
        monkeypatch.setattr(github, "member", lambda *_: github.Member(name, (), account_id))
        return (await node.auth("auth/github/login", {"token": "ghp_x"}, token=""))["entity_id"]

    node = await CoreNode(methods=[github.GithubMethod()]).bootstrap()
    await node.ask("update", "sys/auth/github", {"type": "github"})
    config = {"organization": "acme", "organization_id": 7, "base_url": "https://127.0.0.1:1"}
    await node.ask("update", "auth/github/config", config)
    removed = await log_in("ada", 1)
    await node.ask("update", "sys/person-removal/start", {"person": removed})
    assert await log_in("ada", 2) == await log_in("ada", 2) != removed
    for name in ("ada", "lovelace"):
        with pytest.raises(PermissionDenied, match="has been removed"):
            await log_in(name, 1)
