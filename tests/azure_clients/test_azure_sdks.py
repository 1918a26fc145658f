"""Running applications outlast restores and failovers. Run by `make test-azure-clients`."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.clients.azure_applications import FAILOVERS, PROGRAMS, Deployment, check_continuity
from support.pytest_plugins.prerequisites import require


@pytest.fixture
def vault(tmp_path: Path) -> Iterator[Deployment]:
    with contextlib.ExitStack() as stack:
        yield Deployment(stack, tmp_path, nodes=3, spares=len(FAILOVERS))


def test_python_application_needs_no_restart(vault: Deployment) -> None:
    check_continuity(vault, [sys.executable, str(PROGRAMS / "application.py")], FAILOVERS)


@pytest.mark.requires("azure-node-modules")
def test_javascript_application_needs_no_restart(vault: Deployment) -> None:
    check_continuity(vault, [require("node"), str(PROGRAMS / "application.js")], FAILOVERS)


def test_java_application_needs_no_restart(vault: Deployment) -> None:
    store = vault.folder / "trusted.p12"
    trust = [require("keytool"), "-importcert", "-noprompt", "-keystore", store, "-storepass", "changeit"]
    for number, running in enumerate(vault.clusters):
        subprocess.run([*trust, "-alias", f"ca-{number}", "-file", running.cluster.ca_file], check=True)
    command = [require("java"), "-XX:TieredStopAtLevel=1", "-cp", f"{require('azure-java')}/*"]
    command += [f"-Djavax.net.ssl.trustStore={store}", "-Djavax.net.ssl.trustStorePassword=changeit"]
    check_continuity(vault, [*command, str(PROGRAMS / "Application.java")], FAILOVERS)
