"""A remaining change may be a revocation, so a script must not go on to discard it."""

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.cli.operator import unsent


@pytest.mark.parametrize(("remaining", "code"), [(0, 0), (1, 2)])
def test_unsent_apply_fails_if_a_change_remains(app: App, monkeypatch, remaining: int, code: int) -> None:
    result = {"applied": [], "more": False, "skipped": [], "skipped_count": 0, "remaining": remaining}
    monkeypatch.setattr(unsent, "_read", lambda *_: {"changes": []})
    monkeypatch.setattr(unsent, "_write", lambda *_: result)
    assert run(["operator", "replication", "unsent", "apply", "-yes"], app) == code


def test_unsent_apply_sends_nothing_to_a_release_that_ignores_its_selection(app: App, monkeypatch) -> None:
    sent: list[object] = []
    monkeypatch.setattr(unsent, "_read", lambda *_: {"changes": [{"path": "auth/userpass/", "status": "pending"}]})
    monkeypatch.setattr(unsent, "_write", lambda _app, parameters: sent.append(parameters))
    assert run(["operator", "replication", "unsent", "apply", "-yes", "-id=5f0c2a9be417"], app) != 0
    assert not sent
