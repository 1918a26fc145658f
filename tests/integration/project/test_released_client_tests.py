"""The last release's client tests pass, with its client, against nodes of the current build."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.checkout import ROOT
from support.released import LAST_RELEASE, RELEASED, RELEASES, extract

pytestmark = pytest.mark.slow

CORRECTED: dict[str, tuple[str, str]] = {}
"""The release's assertions of a wrong result, each with its replacement. The change log names each correction."""


@pytest.mark.parametrize(
    "directories",
    [
        "client",
        pytest.param("core gateways", marks=pytest.mark.exhaustive),
    ],
)
def test_client_tests_of_the_last_release_pass(directories: str, tmp_path: Path) -> None:
    release = tmp_path / "release"
    for kind in ("source", "tests"):
        extract(f"{kind}-{RELEASES[LAST_RELEASE]}.tar.xz", release)
    for name, (wrong, right) in CORRECTED.items():
        file = release / "tests/integration" / name
        file.write_text(file.read_text().replace(wrong, right))
    for installed in (".venv", "tests/clients"):  # third-party programs
        (release / installed).symlink_to(ROOT / installed)
    environment = os.environ | {
        "CURRENT_PYTHONPATH": os.environ["PYTHONPATH"],
        "PYTHONPATH": f"{release / 'src'}:{RELEASED}",
        "PYTEST_ADDOPTS": "",
    }
    command = [sys.executable, "-P", "-m", "pytest", "-q", "--tb=short", "-p", "current_nodes"]
    command += [f"--basetemp={tmp_path / 'tmp'}", *(f"tests/integration/{name}" for name in directories.split())]
    result = subprocess.run(command, cwd=release, env=environment, capture_output=True, text=True)
    print(result.stdout, result.stderr)
    assert result.returncode == 0
