"""The rig that all tests of the controllers share."""

from collections.abc import Iterator

import pytest

from controllers.rig import Rig, start_rig


@pytest.fixture(scope="session")
def running_rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    with start_rig(tmp_path_factory.mktemp("controllers")) as rig:
        yield rig


@pytest.fixture
def rig(running_rig: Rig) -> Iterator[Rig]:
    """The shared rig. A test may leave its pods sealed or killed."""
    yield running_rig
    running_rig.holdfast.repair()
