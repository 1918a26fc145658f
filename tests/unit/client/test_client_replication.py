"""A change of a cluster's part in the replication whose answer is lost."""

from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.client.replication import change
from holdfast.proto.errors import OutcomeUnknown


class Lost:
    """Paths of a cluster whose leader ends before it answers a write."""

    def __init__(self, mode: str) -> None:
        self.logical = self
        self.mode = mode

    def write(self, _path: str, _data: object) -> Any:
        raise OutcomeUnknown("no answer")

    def read(self, path: str) -> Any:
        assert path == "sys/replication/dr/status"
        return SimpleNamespace(data={"mode": self.mode})


def test_change_is_confirmed_by_resulting_cluster_state() -> None:
    assert change(Lost("secondary"), "secondary/enable", {})["mode"] == "secondary"  # type: ignore[arg-type]
    assert change(Lost("primary"), "secondary/promote", {})["mode"] == "primary"  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("path", "mode"),
    [("secondary/enable", "disabled"), ("secondary/promote", "secondary"), ("secondary/update-primary", "secondary")],
)
def test_unknown_outcome_is_not_reported_as_success(path: str, mode: str) -> None:
    with pytest.raises(OutcomeUnknown):
        change(Lost(mode), path, {})  # type: ignore[arg-type]
