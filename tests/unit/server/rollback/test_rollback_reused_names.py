"""A rollback blocks a removed person's name in Vault, unless the provider has given it to someone else."""

from types import SimpleNamespace
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth import github
from holdfast.core.identity import identity_prefix, removed_people
from holdfast.core.mounts.scope import ROOT
from holdfast.server.rollback.copiers.removed_people import _needs_placeholder
from holdfast.storage.transaction import Transaction


async def test_name_is_blocked_until_a_newcomer_has_logged_in(monkeypatch: pytest.MonkeyPatch) -> None:
    async def log_in(account_id: int) -> str:
        monkeypatch.setattr(github, "member", lambda *_: github.Member("ada", (), account_id))
        return (await node.auth("auth/github/login", {"token": "ghp_x"}, token=""))["entity_id"]

    async def is_blocked() -> bool:
        txn = Transaction(node.consensus, node.barrier)
        (login,) = (await removed_people.load(txn.view(identity_prefix(ROOT)), removed)).logins
        area: Any = SimpleNamespace(scope=ROOT, run=SimpleNamespace(snapshot=SimpleNamespace(transaction=lambda: txn)))
        return await _needs_placeholder(area, login)

    node = await CoreNode(methods=[github.GithubMethod()]).bootstrap()
    await node.ask("update", "sys/auth/github", {"type": "github"})
    config = {"organization": "acme", "organization_id": 7, "base_url": "https://127.0.0.1:1"}
    await node.ask("update", "auth/github/config", config)
    removed = await log_in(1)
    await node.ask("update", "sys/person-removal/start", {"person": removed})
    (alias,) = (await node.ask("read", f"identity/entity/id/{removed}"))["aliases"]
    other = (await node.ask("update", "identity/entity", {"name": "other"}))["id"]
    await node.ask("update", f"identity/entity-alias/id/{alias['id']}", {"canonical_id": other})
    assert await is_blocked()
    await node.ask("delete", f"identity/entity-alias/id/{alias['id']}")
    assert await is_blocked()
    await log_in(2)
    assert not await is_blocked()
