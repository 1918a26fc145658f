"""A scratch Git repository."""

import os
import subprocess
from pathlib import Path

from support.pytest_plugins.prerequisites import require


def commit_all(root: Path) -> None:
    """Commit all files in a directory, which becomes a repository if necessary."""
    git = [require("git"), "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-q", "--allow-empty", "-m", "Test"]):
        subprocess.run([*git, *arguments], cwd=root, env={"PATH": os.defpath}, check=True)
