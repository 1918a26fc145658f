"""Two clusters of three nodes replicate plain writes while their leaders change.

See `support/virtual/replication_story.py`. Everything else about replication is in `test_replication_simulation.py`,
whose clusters have one node.
"""

import pytest
import structlog
from support.seeds import sample_seeds
from support.virtual.replication_story import story
from support.virtual.virtual_time import run_in_virtual_time


@pytest.mark.parametrize("seed", sample_seeds([0, 100, 101, 102], in_ci=1))
def test_acknowledged_writes_are_replicated_or_retained_while_leaders_change(seed: int) -> None:
    with structlog.testing.capture_logs():
        run_in_virtual_time(story(seed, steps=10))
