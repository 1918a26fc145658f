"""CLI startup cost, measured by imported modules because timings vary."""

import subprocess
import sys

import pytest

HEAVY = ("asyncio", "google.protobuf", "grpc", "msgspec", "yaml")


def imported(*arguments: str, vault_name: str = "") -> set[str]:
    """The modules that were imported when `holdfast ARGUMENTS` ended."""
    told = "import sys; from holdfast.client.cli.app import App; from holdfast.client.cli.main import run; "
    told += f"run(sys.argv[1:], App(environment={{'VAULT_MAX_RETRIES': '0'}}, vault_name={vault_name!r})); "
    told += "print(*sys.modules, file=sys.stderr)"
    ran = subprocess.run([sys.executable, "-c", told, *arguments], capture_output=True, text=True, check=True)
    return set(ran.stderr.splitlines()[-1].split())


@pytest.mark.parametrize(
    "arguments", [["version"], ["kv", "get", "-h"], ["print", "token", "-token=x"], ["policy", "fmt", "/dev/null"]]
)
def test_offline_command_imports_no_large_library(arguments: list[str]) -> None:
    modules = imported(*arguments)
    assert not modules.intersection(HEAVY)
    assert sum(name.startswith("holdfast.") for name in modules) <= 45


def test_a_command_imports_the_modules_of_no_other_command() -> None:
    modules = imported("kv", "get", "-address=127.0.0.1:1", "-timeout=1ms", "-token=x", "secret/a")
    assert "grpc" in modules
    commands = {name.rpartition(".")[2] for name in modules if name.startswith("holdfast.client.cli.")}
    assert not commands & {"audit", "auth", "namespace", "operator", "policy", "secrets", "token"}
    assert not modules & {
        "asyncio",
        "grpc.aio._call",
        "google.protobuf.text_format",
        "msgspec",
        "yaml",
        "holdfast.client.aio",
        "holdfast.client.contexts",
        "holdfast.client.snapshots",
        "holdfast.client.operator_results",
    }


def test_the_vault_command_imports_no_large_library_and_no_results_of_the_sdk() -> None:
    modules = imported("kv", "get", "-mount=secret", "-address=unix:///dev/null", "-token=x", "a", vault_name="vault")
    assert "holdfast.client.cli.vault.client" in modules
    assert not modules & {*HEAVY, "holdfast.client.results"}


def test_modules_that_the_command_defers_work_when_grpc_uses_them() -> None:
    program = "from holdfast.client.cli.requests.grpc_import import import_grpc; import_grpc(); import grpc\n"
    program += "async def connect(): await grpc.aio.insecure_channel('127.0.0.1:1').close()\n"
    program += "import asyncio; asyncio.run(connect())"
    subprocess.run([sys.executable, "-c", program], check=True)
