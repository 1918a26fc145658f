"""Tells a deliberate break from an accident: a released name may be missing if the change log mentions it."""

import json
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from support.checkout import ROOT
from support.released import LAST_RELEASE

type Missing = Mapping[str, Sequence[str]]
"""For each missing item, the names of which the change log must mention one."""


def find_code(markdown: str) -> list[str]:
    """Return the code blocks and the code spans."""
    return [block or span for block, span in re.findall(r"```(.*?)```|`([^`]+)`", markdown, re.DOTALL)]


def find_unannounced(missing: Missing, changelog: str) -> list[str]:
    """Return the items that the change log does not have in backticks above the heading of the last release."""
    unreleased = re.split(rf"^#+ \[?{re.escape(LAST_RELEASE)}\b", changelog, flags=re.MULTILINE)[0]
    code = "\n".join(find_code(unreleased))
    return sorted(item for item, names in missing.items() if not any(_mentions(code, name) for name in names))


def _mentions(code: str, name: str) -> bool:
    """A flag may have one dash or two, and `{}` in a route stands for any segment."""
    dashes = "--?" if name.startswith("-") else ""
    pattern = re.escape(name.lstrip("-")).replace(r"\{\}", r"[^/\s]+")
    return re.search(rf"(?<![\w-]){dashes}{pattern}(?![\w-])", code) is not None


def find_protocol_breaks(released: Path) -> Missing:
    """Return what `buf breaking` reports against a release's image. A finding's first quoted name is its subject."""
    command = [Path(sys.executable).with_name("buf"), "breaking", "--against", released, "--error-format", "json"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    findings = [json.loads(line) for line in result.stdout.splitlines()]
    assert findings or result.returncode == 0, result.stderr
    assert not any(finding["type"] == "COMPILE" for finding in findings), result.stdout
    return {finding["message"]: re.findall(r'"([A-Za-z_][^"]*)"', finding["message"])[:1] for finding in findings}
