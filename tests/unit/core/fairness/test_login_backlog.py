"""A node starts no more logins while consensus lags behind those that it has started."""

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.approle import ApproleMethod
from holdfast.core.fairness import backlog


@pytest.mark.parametrize(
    ("forwarded_by", "counted_s", "admits"), [("", 600, False), ("follower", 600, True), ("", 0, True)]
)
async def test_only_recent_local_logins_hold_back_others(
    monkeypatch: pytest.MonkeyPatch, forwarded_by: str, counted_s: float, admits: bool
) -> None:
    monkeypatch.setattr(backlog, "COMMITTING_MAX", 1)
    monkeypatch.setattr(backlog, "COUNTED_S", counted_s)
    node = await CoreNode(methods=[ApproleMethod()]).bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/app", {"role_id": "app"})
    secret_id = (await node.ask("update", "auth/approle/role/app/secret-id"))["secret_id"]
    observed = []

    async def observe() -> None:
        observed.append(node.core.inspector.admits_logins())

    node.before_write(observe, each=True)
    credentials = {"role_id": "app", "secret_id": secret_id}
    await node.token_by("auth/approle/login", credentials, token="", forwarded_by=forwarded_by)
    await node.token_by("auth/token/create")
    assert observed == [admits, True]
