"""The identity record of a data directory."""

from pathlib import Path

import pytest

from holdfast.server.config import ConfigError
from holdfast.server.process import identity


@pytest.mark.parametrize("made_as", [False, True])
def test_data_directory_records_disposable_flag(tmp_path: Path, *, made_as: bool) -> None:
    identity.claim(tmp_path, node_id="node-1", cluster_name="c", throwaway=made_as)
    identity.claim(tmp_path, node_id="node-1", cluster_name="c", throwaway=made_as)
    with pytest.raises(ConfigError, match=r"contradicts chaos\.throwaway"):
        identity.claim(tmp_path, node_id="node-1", cluster_name="c", throwaway=not made_as)
    found = identity.read(tmp_path)
    assert found is not None
    assert found.throwaway is made_as
