"""A replication role change whose response is lost."""

from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.client.replication import change
from holdfast.proto.errors import OutcomeUnknown


class LostResponseClient:
    """A cluster whose leader dies before it responds to a write."""

    def __init__(self, mode: str) -> None:
        self.logical = self
        self.mode = mode

    def write(self, _path: str, _data: object) -> Any:
        raise OutcomeUnknown("no answer")

    def read(self, path: str) -> Any:
        assert path == "sys/replication/dr/status"
        return SimpleNamespace(data={"mode": self.mode})


def test_change_is_confirmed_by_resulting_cluster_state() -> None:
    assert change(LostResponseClient("secondary"), "secondary/enable", {})["mode"] == "secondary"  # type: ignore[arg-type]
    assert change(LostResponseClient("primary"), "secondary/promote", {})["mode"] == "primary"  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("path", "mode"),
    [("secondary/enable", "disabled"), ("secondary/promote", "secondary"), ("secondary/update-primary", "secondary")],
)
def test_unknown_outcome_is_not_reported_as_success(path: str, mode: str) -> None:
    with pytest.raises(OutcomeUnknown):
        change(LostResponseClient(mode), path, {})  # type: ignore[arg-type]
