"""The report of changed initial settings, across an upgrade."""

import json
from pathlib import Path

import msgspec
import pytest

from holdfast.client.local import LocalCluster
from holdfast.server.config_file import load
from holdfast.server.settings.initial import FILE, record_and_find_ignored


@pytest.mark.parametrize("value", ["true", "false"])
def test_file_with_the_strict_requests_of_0_9_0_loads_and_reports_nothing(tmp_path: Path, value: str) -> None:
    file = LocalCluster.create(tmp_path, 1).nodes[0].config_file
    file.write_text(f"{file.read_text()}strict_requests: {value}\n")
    config = msgspec.structs.replace(load(file), data_dir=str(tmp_path))
    record_and_find_ignored(config, initialized=False, members=[])
    recorded = json.loads((tmp_path / FILE).read_text())
    (tmp_path / FILE).write_text(json.dumps(recorded | {"strict_requests": "a digest"}))
    assert record_and_find_ignored(config, initialized=True, members=[]) == []


@pytest.mark.parametrize("name", ["vault_mode", "strict_rules"])
@pytest.mark.parametrize(
    ("before", "after", "is_reported"),
    [(False, None, False), (True, None, False), (None, False, True), (False, True, True)],
)
def test_only_an_explicit_mode_is_reported(
    tmp_path: Path, name: str, before: bool | None, after: bool | None, is_reported: bool
) -> None:
    """0.9.0 recorded false for a file without the setting."""
    config = load(LocalCluster.create(tmp_path, 1).nodes[0].config_file)
    config = msgspec.structs.replace(config, data_dir=str(tmp_path), **{name: before})
    record_and_find_ignored(config, initialized=False, members=[])
    config = msgspec.structs.replace(config, **{name: after})
    assert record_and_find_ignored(config, initialized=True, members=[]) == ([name] if is_reported else [])
