"""Input files that are too large to read."""

import os
from pathlib import Path

import pytest

from holdfast.client.cli.data_files import yaml_file
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.accepted import read_accepted


def test_large_list_of_accepted_differences_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "accepted.txt"
    file.touch()
    os.truncate(file, 17 << 20)
    with pytest.raises(LocalError, match="larger than 16 MiB"):
        read_accepted(file)


def test_yaml_with_too_many_values_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yaml_file, "VALUES_MAX", 4)
    assert yaml_file.parse_yaml("a: [1, []]", "file") == {"a": [1, []]}
    with pytest.raises(LocalError, match="more than 4 values"):
        yaml_file.parse_yaml("a: [1, [2]]", "file")
