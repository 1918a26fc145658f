"""The files of this checkout."""

import subprocess
from pathlib import Path

from support.pytest_plugins.prerequisites import ROOT, require


def tracked(*patterns: str) -> list[Path]:
    """The files that match these Git pathspecs and are not ignored."""
    listing = subprocess.run(
        [require("git"), "ls-files", "--cached", "--others", "--exclude-standard", "--", *patterns],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return [ROOT / line for line in listing.stdout.splitlines() if (ROOT / line).is_file()]
