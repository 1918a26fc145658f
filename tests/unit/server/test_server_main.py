"""The holdfastd command: help with examples, errors that can be acted on, exit codes."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.command import holdfastd

import holdfast


def started(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run `holdfastd` in a subprocess, for commands that would turn this process into a node."""
    return subprocess.run(
        [sys.executable, "-m", "holdfast.server.main", *arguments], capture_output=True, text=True, check=False
    )


def test_version_flag_prints_only_version() -> None:
    result = holdfastd("--version")
    assert (result.code, result.out.strip()) == (0, f"holdfastd {holdfast.__version__}")


def test_a_configuration_is_read_without_the_engines() -> None:
    """Most `holdfastd` commands import the configuration schema. Modules are counted because timings vary."""
    told = "import sys, holdfast.server.config; print(*sys.modules)"
    ran = subprocess.run([sys.executable, "-c", told], capture_output=True, text=True, check=True)
    modules = set(ran.stdout.split())
    assert "holdfast.server.config" in modules
    assert not modules & {"holdfast.engines.kv.engine", "structlog", "grpc"}


@pytest.mark.parametrize(
    "command", [(), ("certs",), ("certs", "create-ca"), ("certs", "issue"), ("dev",), ("server",), ("recover",)]
)
def test_every_help_has_an_example(command: tuple[str, ...]) -> None:
    result = holdfastd(*command, "--help")
    assert result.code == 0
    assert "Example" in result.out


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), "A configuration file is required"),
        (("--config", "/nonexistent/node.yaml"), "/nonexistent/node.yaml: cannot be read"),
        (("-config=/nonexistent/vault.hcl",), "/nonexistent/vault.hcl: cannot be read"),
        (("certs", "issue", "/nonexistent", "node-1", "-days=0"), "'--days'"),
        (("--frobnicate",), "No such option"),
        (("frobnicate",), "No such command"),
        (("--check-config", "dev"), "cannot be used with 'dev'"),
    ],
)
def test_errors_go_to_stderr_with_exit_code_1(arguments: tuple[str, ...], expected: str) -> None:
    result = holdfastd(*arguments)
    assert result.code == 1
    assert expected in result.err
    assert "Traceback" not in result.err
    assert result.out == ""


def test_dev_server_reports_port_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        result = started("dev", "--port", str(port))
    assert result.returncode == 1
    assert result.stderr.startswith(f"holdfastd: port {port} is in use; ")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), "Use -dev"),
        (("-dev", "-dev-listen-address=nowhere"), "invalid listen address: 'nowhere' has no port"),
        (("-config=/nonexistent/node.yaml",), "/nonexistent/node.yaml: cannot be read"),
    ],
)
def test_vault_server_arguments_are_accepted(arguments: tuple[str, ...], expected: str) -> None:
    result = started("server", *arguments)
    assert result.returncode == 1
    assert expected in result.stderr


def test_a_certificate_needs_a_ca(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    result = holdfastd("certs", "issue", str(tmp_path), "node-1")
    assert result.code == 1
    assert "Create the CA first" in result.err


def test_certificate_generation_and_config_validation_succeed(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    assert holdfastd("certs", "create-ca", str(certs)).code == 0
    made = holdfastd("certs", "issue", str(certs), "node-1", "--dns", "localhost", "--ip", "127.0.0.1")
    assert made.code == 0
    assert f"{certs}/node-1.key" in made.out
    assert "valid for    node-1, localhost, 127.0.0.1" in made.out
    tls = f"{{cert_file: {certs}/node-1.crt, key_file: {certs}/node-1.key, ca_file: {certs}/ca.crt}}"
    config = tmp_path / "node.yaml"
    config.write_text(
        f"node_id: node-1\ndata_dir: {tmp_path}/data\napi: {{bind: '127.0.0.1:8200', tls: {tls}}}\n"
        f"cluster: {{bind: '127.0.0.1:8201', tls: {tls}}}\n"
    )
    result = holdfastd("--config", str(config), "--check-config")
    assert (result.code, result.out) == (0, f"{config}: good\n")
    assert not (tmp_path / "data").exists(), "checking changes nothing"
    config.write_text(config.read_text() + "log: {level: loud}\n")
    result = holdfastd("--config", str(config), "--check-config")
    assert result.code == 1
    assert "log.level" in result.err


def test_command_without_a_configuration_does_not_import_its_schema(tmp_path: Path) -> None:
    told = "import atexit, sys; atexit.register(lambda: print(*sys.modules)); "
    told += "from holdfast.server.main import main; main()"
    command = [sys.executable, "-c", told, "certs", "create-ca", str(tmp_path)]
    modules = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert "holdfast.server.certificates.pki" in modules
    assert "holdfast.server.config" not in modules
