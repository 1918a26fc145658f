"""A skipped change may be a revocation, so a script must not go on to discard it."""

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.cli.operator import unsent
from holdfast.proto.errors import FailedPrecondition


@pytest.mark.parametrize(("skipped", "code"), [(0, 0), (1, 2)])
def test_unsent_apply_fails_if_a_change_was_skipped(app: App, monkeypatch, skipped: int, code: int) -> None:
    result = {"applied": [], "more": False, "skipped": [], "skipped_count": skipped}
    monkeypatch.setattr(unsent, "_write", lambda *_: result)
    assert run(["operator", "replication", "unsent", "apply", "-yes"], app) == code


def test_unsent_apply_uses_the_default_rows_below_the_feature_level(app: App, monkeypatch) -> None:
    requests = []

    def write(_app: App, data: dict[str, object]) -> dict[str, object]:
        requests.append(data)
        if "detailed" in data:
            raise FailedPrecondition("the level is too low")
        return {"applied": [], "more": len(requests) == 2, "skipped": [], "skipped_count": 0}

    monkeypatch.setattr(unsent, "_write", write)
    assert run(["operator", "replication", "unsent", "apply", "-yes", "-force", "auth/a"], app) == 0
    assert requests[1:] == [{"path": "auth/a", "force": True}] * 2
