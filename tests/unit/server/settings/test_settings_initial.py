"""The report of changed initial settings, across an upgrade."""

import json
from pathlib import Path

import msgspec
import pytest

from holdfast.client.local import LocalCluster
from holdfast.server.config_file import load
from holdfast.server.settings.initial import FILE, record_and_find_ignored


@pytest.mark.parametrize("is_added", [False, True])
def test_setting_that_the_previous_release_lacked_is_reported_only_if_it_is_on(tmp_path: Path, is_added: bool) -> None:
    config = load(LocalCluster.create(tmp_path, 1).nodes[0].config_file)
    config = msgspec.structs.replace(config, data_dir=str(tmp_path))
    record_and_find_ignored(config, initialized=False, members=[])
    recorded = json.loads((tmp_path / FILE).read_text())
    del recorded["strict_requests"]
    (tmp_path / FILE).write_text(json.dumps(recorded))
    config = msgspec.structs.replace(config, strict_requests=is_added)
    assert record_and_find_ignored(config, initialized=True, members=[]) == (["strict_requests"] if is_added else [])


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
