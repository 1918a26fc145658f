"""A running Python application outlasts a restore and outages. tests/azure_clients has further clients and cases."""

import contextlib
import sys
from pathlib import Path

import pytest
from support.clients.azure_applications import PROGRAMS, Deployment, check_continuity

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.requires("namespaces", "ip")]

FAILOVERS = [("dr", "outage"), ("performance", "outage")]


def test_python_application_needs_no_restart(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        vault = Deployment(stack, tmp_path, nodes=3, spares=len(FAILOVERS))
        check_continuity(vault, [sys.executable, str(PROGRAMS / "application.py")], FAILOVERS)
