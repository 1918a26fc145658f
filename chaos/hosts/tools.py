"""Runs and detects the system tools that hosts and faults use."""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from holdfast.chaos.hosts.contract import Capability, HostError

INSTALL = "on Debian: apt-get install iproute2 nftables util-linux, or `make chaos-tools`"


def run(argv: Sequence[str], script: str = "") -> str:
    """Run a tool with a script on standard input and return its output. Raises HostError."""
    try:
        result = subprocess.run(argv, input=script, capture_output=True, text=True, check=False, timeout=30)
    except FileNotFoundError as problem:
        raise HostError(f"{argv[0]} is not installed; {INSTALL}") from problem
    except subprocess.TimeoutExpired as problem:
        raise HostError(f"{' '.join(argv)} timed out after 30 s") from problem
    if result.returncode != 0:
        raise HostError(f"{' '.join(argv)} failed: {result.stderr.strip()}")
    return result.stdout


def is_installed(tool: str) -> bool:
    """Return whether a tool is installed."""
    return shutil.which(tool) is not None or any(Path(folder, tool).exists() for folder in ("/usr/sbin", "/sbin"))


def compiler() -> str:
    """Return the C compiler's name, or "" if none is installed."""
    return next((name for name in ("cc", "gcc", "clang") if shutil.which(name)), "")


def machine_capabilities() -> frozenset[str]:
    """Return the fault injection features that depend on installed tools, not on the nodes' network environment."""
    installed = {
        Capability.COMPILER: bool(compiler()),
        Capability.HAPROXY: is_installed("haproxy"),
        Capability.PROMTOOL: is_installed("promtool"),
    }
    return frozenset(capability for capability, is_present in installed.items() if is_present)
