"""Large input files."""

import os
import tracemalloc
from pathlib import Path

import pytest

from holdfast.client.cli.data_files import yaml_file
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.accepted import read_accepted


def test_large_list_of_accepted_differences_is_read(tmp_path: Path) -> None:
    file = tmp_path / "accepted.txt"
    file.write_text(f"{'a' * 12} {'x' * (17 << 20)}\n{'b' * 12}")
    assert read_accepted(file) == {"a" * 12, "b" * 12}


def test_huge_file_of_another_kind_is_rejected_without_loading_it(tmp_path: Path) -> None:
    file = tmp_path / "accepted.txt"
    file.touch()
    os.truncate(file, 64 << 20)
    tracemalloc.start()
    try:
        with pytest.raises(LocalError, match=r"not UTF-8 text \(line 1\)"):
            read_accepted(file)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 16 << 20


def test_yaml_with_many_values_is_read() -> None:
    assert yaml_file.parse_yaml("a:\n" + "- x\n" * 51_000, "file") == {"a": ["x"] * 51_000}
