"""The Kubernetes cluster, and releases of the chart in it."""

import os
import shutil
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest
from support.contained.machine import Machine
from support.pytest_plugins.prerequisites import ROOT

from pods.kubernetes import MACHINE_VARIABLE, kubernetes
from pods.release import AGE_SEAL, Release

TUTORIAL_VALUES = {"strict": True}
"""What the application tutorial requires of the chart."""


@pytest.fixture(scope="session")
def machine() -> Iterator[Machine]:
    existing = os.environ.get(MACHINE_VARIABLE)
    with nullcontext(Machine(Path(existing))) if existing else kubernetes() as machine:
        shutil.rmtree(machine.share / "chart", ignore_errors=True)
        shutil.copytree(ROOT / "packaging/helm/holdfast", machine.share / "chart")
        shutil.copy(Path(__file__).with_name("traffic.py"), machine.share)
        yield machine


@pytest.fixture
def release(machine: Machine) -> Iterator[Release]:
    """A release that the test installs."""
    release = Release(machine)
    yield release
    print(release.describe())
    release.remove()


@pytest.fixture(scope="module")
def reusable_releases(machine: Machine) -> Iterator[list[Release]]:
    releases: list[Release] = []
    yield releases
    for release in releases:
        release.remove()


@pytest.fixture
def cluster(machine: Machine, reusable_releases: list[Release], request: pytest.FixtureRequest) -> Iterator[Release]:
    """Three healthy pods with auto-unseal. The tests of a module share them until one fails."""
    release = reusable_releases.pop() if reusable_releases else Release(machine)
    failed_before = request.session.testsfailed
    try:
        if not release.token:
            release.install(AGE_SEAL | TUTORIAL_VALUES)
            release.initialize()
        release.wait_until_healthy()
        yield release
        if request.session.testsfailed == failed_before:
            reusable_releases.append(release)
    finally:
        if release not in reusable_releases:
            print(release.describe())
            release.remove()
