"""The Linux package's manual pages cover the commands. tests/systemd tests the package itself."""

import os
import subprocess
import sys
from pathlib import Path

from support.pytest_plugins.prerequisites import ROOT

from holdfast.client.cli.main import COMMANDS


def test_each_command_has_a_page_with_its_subcommands_and_flags(tmp_path: Path) -> None:
    environment = {**os.environ, "SOURCE_DATE_EPOCH": "86400"}
    subprocess.run([sys.executable, ROOT / "packaging/linux/manual_pages.py", tmp_path], env=environment, check=True)

    expected = {
        "holdfast",
        "holdfastd",
        "holdfast-vault",
        "holdfastd-certs",
        *(f"holdfast-{name}" for name in COMMANDS),
    }
    assert expected <= {page.stem for page in tmp_path.iterdir()}
    lines = (tmp_path / "holdfast-kv.1").read_text().splitlines()
    assert lines[0].startswith(".TH HOLDFAST-KV 1 1970-01-02 ")
    assert '.SS "holdfast kv metadata get"' in lines
    assert r"\fB\-\-field NAME\fR" in lines
