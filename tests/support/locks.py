"""Reads the locked versions."""

import re
import subprocess
from functools import cache

from packaging.requirements import Requirement
from support.pytest_plugins.prerequisites import ROOT, require


@cache
def list_pins(group: str) -> dict[str, str]:
    """Return the version of each package that `packaging/install-locked` installs for a group on this machine."""
    text = subprocess.check_output([ROOT / "packaging/export-lock", require("uv"), group], text=True)
    pins = map(Requirement, re.findall(r"(?m)^(\w.*) \\$", text))
    return {pin.name: str(pin.specifier).removeprefix("==") for pin in pins if not pin.marker or pin.marker.evaluate()}
