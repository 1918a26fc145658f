"""Installs Holdfast from a wheel and from Git, at the version bounds, and on the newest Python.

Every environment comes from a lock file, so no result depends on what was published later.
"""

import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import require
from support.servers.postgres import CREATION, postgres

from holdfast.client.local.node import free_ports

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]
ROOT = Path(__file__).resolve().parents[2]


class Environment:
    """A fresh virtual environment that inherits nothing from this process."""

    def __init__(self, folder: Path, python: str = sys.executable) -> None:
        self.folder = folder
        foreign = ("HOLDFAST", "VAULT", "BAO", "PYTHON")
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith(foreign)}
        self.variables |= {"HOME": str(folder), "PATH": f"{folder / 'bin'}:{os.environ['PATH']}"}
        self._installer = {**os.environ, "PYTHON": python, "PIP_COMPILE": "false"}

    def try_install(self, lock: str, project: str | Path, extras: str = "") -> subprocess.CompletedProcess[str]:
        command = [ROOT / "packaging/install-locked", self.folder, lock, project, extras]
        return subprocess.run(command, env=self._installer, capture_output=True, text=True, check=False)

    def install(self, lock: str, project: str | Path, extras: str = "") -> None:
        done = self.try_install(lock, project, extras)
        assert done.returncode == 0, done.stderr

    def protobuf_major(self) -> int:
        """Return the major version of the protobuf runtime that the client imports. A warning fails the test."""
        code = "import holdfast.client, holdfast.proto.v1.kv_pb2_grpc, google.protobuf as p; print(p.__version__)"
        done = self.run("python", "-W", "error", "-c", code)
        assert done.returncode == 0, done.stderr
        return int(done.stdout.split(".")[0])

    def pip(self, *words: str | Path) -> None:
        ran = self.run("pip", "--disable-pip-version-check", *map(str, words))
        assert ran.returncode == 0, ran.stderr

    def run(self, *words: str, variables: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.folder / "bin" / words[0], *words[1:]],
            env=self.variables | (variables or {}),
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )

    def has(self, module: str) -> bool:
        return self.run("python", "-c", f"import holdfast.{module}").returncode == 0

    @contextmanager
    def development_node(self) -> Iterator[dict[str, str]]:
        """`holdfast server -dev`, and the variables that it prints."""
        output = self.folder / "output"
        command = [
            self.folder / "bin" / "holdfast",
            "server",
            "-dev",
            "-dev-no-store-token",
            f"-port={free_ports(1)[0]}",
        ]
        with output.open("wb") as sink:
            node = subprocess.Popen(command, env=self.variables, cwd=self.folder, stdout=sink, stderr=sink)
        try:
            end = time.monotonic() + 120
            while "Press Ctrl-C" not in output.read_text():
                assert node.poll() is None, output.read_text()
                assert time.monotonic() < end, output.read_text()
                time.sleep(0.1)
            exports = [line.split("export ")[1] for line in output.read_text().splitlines() if "export " in line]
            yield dict(line.split("=", 1) for line in exports)
        finally:
            node.send_signal(signal.SIGINT)
            node.wait(60)

    def puts_and_gets(self, variables: Mapping[str, str]) -> bool:
        put = self.run("holdfast", "kv", "put", "secret/app", "key=kept", variables=variables)
        got = self.run("holdfast", "kv", "get", "-field=key", "secret/app", variables=variables)
        return (put.returncode, got.stdout) == (0, "kept")


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """The output of `make wheels` in dist/, by distribution."""
    folder = tmp_path_factory.mktemp("dist")
    here = f"{sys.prefix}/.run"  # this environment, as it is
    subprocess.run(["make", "-s", "wheels", f"DIST={folder}", f"VENV={sys.prefix}", "-o", here], cwd=ROOT, check=True)
    return {wheel.name.split("-")[0].replace("_", "-"): wheel for wheel in folder.glob("*.whl")}


def test_server_wheel_runs_node_and_client_only_install_connects(wheels: dict[str, Path], tmp_path: Path) -> None:
    whole = Environment(tmp_path / "whole")
    whole.install("run", wheels["holdfast-secrets"], "server")
    client = Environment(tmp_path / "client")
    client.install("lowest", wheels["holdfast-client"])
    assert (whole.protobuf_major(), client.protobuf_major()) == (7, 6)
    with whole.development_node() as variables:
        assert whole.puts_and_gets(variables)
        assert client.puts_and_gets(variables)
        with urllib.request.urlopen(f"{variables['VAULT_ADDR']}/ui/assets/app.js", timeout=60) as script:
            assert script.read() == (ROOT / "gateways/ui/static/app.js").read_bytes()

    assert client.has("client")
    assert not any(map(client.has, ("server", "cluster", "storage", "core", "chaos", "benchmarks")))
    for words in (["server", "-dev"], ["operator", "drill"]):
        refused = client.run("holdfast", *words)
        assert refused.returncode == 1
        assert "holdfast-secrets[server]" in refused.stderr
        assert "Traceback" not in refused.stderr


@pytest.mark.exhaustive
def test_lock_of_the_demo_cluster_issues_a_postgresql_user(wheels: dict[str, Path], tmp_path: Path) -> None:
    demo = Environment(tmp_path / "demo")
    demo.install("run", wheels["holdfast-secrets"], "server,databases")
    with postgres() as server, demo.development_node() as variables:
        for words in (
            ["secrets", "enable", "database"],
            ["write", "database/config/shop", *(f"{name}={value}" for name, value in server.config.items())],
            ["write", "database/roles/shop", "db_name=shop", f"creation_statements={CREATION}"],
            ["read", "database/creds/shop"],
        ):
            result = demo.run("holdfast", *words, variables=variables)
            assert result.returncode == 0, result.stderr
        assert len(server.users()) == 1


@pytest.mark.exhaustive
def test_overlapping_distributions_and_missing_extras_are_explained(wheels: dict[str, Path], tmp_path: Path) -> None:
    client = Environment(tmp_path / "client")
    client.install("lowest", wheels["holdfast-client"])
    # Over the client, as an upgrade without uninstalling would do it.
    client.pip("install", "--no-index", "--no-deps", wheels["holdfast-secrets"])
    refused = client.run("holdfastd", "--version")
    assert (refused.returncode, refused.stderr.count("\n")) == (1, 1)
    assert "pip uninstall holdfast-client holdfast-secrets" in refused.stderr
    assert "pip uninstall holdfast-client holdfast-secrets" in client.run("holdfast", "version").stderr
    client.pip("uninstall", "-y", "holdfast-client", "holdfast-secrets")
    client.pip("install", "--no-index", "--no-deps", wheels["holdfast-secrets"])
    for command, extras in (
        ("holdfastd", "server"),
        ("holdfast-chaos", "server,chaos"),
        ("holdfast-bench", "server,bench"),
    ):
        refused = client.run(command, "--help")
        assert (refused.returncode, refused.stderr.count("\n")) == (1, 1), refused.stderr
        assert f"pip install 'holdfast-secrets[{extras}]'" in refused.stderr


@pytest.mark.exhaustive
@pytest.mark.requires("git")
def test_git_installs_work(tmp_path: Path) -> None:
    """An install from Git has only the committed files."""
    whole = Environment(tmp_path / "whole")
    whole.install("run", f"holdfast-secrets @ git+file://localhost{ROOT}", "server")
    oldest = Environment(tmp_path / "oldest")
    oldest.install("lowest", f"holdfast-client @ git+file://localhost{ROOT}#subdirectory=packaging/client")
    with whole.development_node() as variables:
        assert oldest.puts_and_gets(variables)


@pytest.mark.exhaustive
def test_the_newest_python_runs_the_client(wheels: dict[str, Path], tmp_path: Path) -> None:
    """A node cannot run on it, because rocksdict has no build for it."""
    whole = Environment(tmp_path / "whole")
    whole.install("run", wheels["holdfast-secrets"], "server")
    newest = Environment(tmp_path / "newest", require("python3.15"))
    newest.install("client", wheels["holdfast-client"])
    assert newest.protobuf_major() == 7
    with whole.development_node() as variables:
        assert newest.puts_and_gets(variables)


@pytest.mark.exhaustive
def test_incomplete_lock_file_is_detected(wheels: dict[str, Path], tmp_path: Path) -> None:
    environment = Environment(tmp_path / "environment")
    for lock, extras, missing in (("proto", "", "pyyaml"), ("lowest", "radius", "pyrad")):
        done = environment.try_install(lock, wheels["holdfast-secrets"], extras)
        assert done.returncode == 1
        assert missing in done.stderr
        assert f"the locked group {lock} is incomplete" in done.stderr
