"""A migration source imports its libraries lazily and names those that are missing."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    ("line", "missing", "told"),
    [
        (["migrate", "aws", "-region=x"], "boto3", "pip install boto3"),
        (["migrate", "azure", "-source=https://x.invalid"], "azure.identity", "pip install azure-identity"),
    ],
)
def test_missing_library_is_named(line: list[str], missing: str, told: str) -> None:
    code = f"import sys; sys.modules[{missing!r}] = None; from holdfast.client.cli.main import main; main()"
    ran = subprocess.run([sys.executable, "-c", code, *line], capture_output=True, text=True, check=False)
    assert (ran.returncode, told in ran.stderr) == (1, True), ran.stderr


def test_help_and_scans_import_no_library_of_a_source() -> None:
    code = "import sys; from holdfast.client.cli.app import App; from holdfast.client.cli.main import run; "
    code += "[run(line.split(), App(environment={})) for line in sys.argv[1:]]; print(*sys.modules, file=sys.stderr)"
    lines = ["migrate vault -h", "migrate aws -h", "scan /dev/null"]
    ran = subprocess.run([sys.executable, "-c", code, *lines], capture_output=True, text=True, check=True)
    modules = set(ran.stderr.splitlines()[-1].split())
    assert not modules & {"boto3", "azure", "grpc", "ssl", "holdfast.client.migration.vault"}
