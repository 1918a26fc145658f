"""Recovery reports that cannot be read."""

from pathlib import Path

import pytest

from holdfast.proto.errors import InvalidArgument
from holdfast.server.quorum_recovery.data_folders import REPORT_BYTES_MAX, read_report


def test_missing_report_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="absent cannot be read"):
        read_report(tmp_path / "absent")


def test_oversized_report_is_rejected(tmp_path: Path) -> None:
    with (tmp_path / "snapshot").open("wb") as file:
        file.truncate(REPORT_BYTES_MAX + 1)
    with pytest.raises(InvalidArgument, match="too large to be a recovery report"):
        read_report(tmp_path / "snapshot")
