"""A remaining change may be a revocation, so a script must not go on to discard it."""

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.cli.operator import unsent


@pytest.mark.parametrize(("remaining", "code"), [(0, 0), (1, 2)])
def test_unsent_apply_fails_if_a_change_remains(app: App, monkeypatch, remaining: int, code: int) -> None:
    result = {"applied": [], "more": False, "skipped": [], "skipped_count": 0, "remaining": remaining}
    monkeypatch.setattr(unsent, "_write", lambda *_: result)
    assert run(["operator", "replication", "unsent", "apply", "-yes"], app) == code
