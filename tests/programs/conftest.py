"""Fixtures of the tests that `make test-programs` runs."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.processes.running import running_cluster
from support.programs.workstation import Workstation
from support.vault.vault_snapshots import Api


@pytest.fixture
def workstation(tmp_path: Path, vault_mode: bool) -> Iterator[Workstation]:
    routes = Path("/proc/self/net/route").read_text().splitlines()[1:]
    assert not routes, "these programs have public default endpoints: `make test-programs` gives them only loopback"
    with running_cluster(1) as running, closing(Api.of_cluster(running)) as api:
        yield Workstation(tmp_path, running, api)
