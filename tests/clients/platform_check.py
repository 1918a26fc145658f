"""Checks the installed client on this system. Needs only holdfast-client, and a development cluster.

Set HOLDFAST_ADDR, HOLDFAST_TOKEN (a root token) and, for TLS, HOLDFAST_CACERT. It writes secret/platform-check.
An optional argument is Python code that runs before each command, to simulate another system.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from holdfast.client import AsyncClient, Client, ClientConfig

NAME = "platform-check"
SECRET = f"secret/{NAME}"
VALUE = "pä😀\nss"
HOLDFAST = [sys.executable, "-c", f"{''.join(sys.argv[1:])}\nfrom holdfast.client.cli.main import main; main()"]


def holdfast(*arguments: str, stdin: str = "", code: int = 0) -> str:
    result = subprocess.run([*HOLDFAST, *arguments], input=stdin.encode(), capture_output=True, timeout=120)
    assert result.returncode == code, result
    assert b"Traceback" not in result.stderr, result
    return (result.stderr if code == 1 else result.stdout).decode()


def check_login(home: Path) -> None:
    holdfast("login", "-no-print", "-", stdin=os.environ.pop("HOLDFAST_TOKEN") + "\r\n")
    assert (home / ".holdfast-token").exists()


def check_values_are_exact(home: Path) -> None:
    (home / ".env").write_text(f'VALUE="{VALUE}"\n', encoding="utf-8-sig", newline="\r\n")
    holdfast("kv", "put", SECRET, f"@{home / '.env'}")
    assert holdfast("kv", "get", "-field=VALUE", SECRET) == VALUE


def check_sdk(home: Path) -> None:
    async def read() -> str:
        async with AsyncClient() as client:
            return (await client.kv.get(NAME)).data["VALUE"]

    assert asyncio.run(read()) == VALUE


def check_run(home: Path) -> None:
    program = "import os; print(ascii(os.environ['VALUE'])); raise SystemExit(7)"
    assert holdfast("run", f"-secret={SECRET}", "--", sys.executable, "-c", program, code=7).strip() == ascii(VALUE)


def check_restart(home: Path) -> None:
    program = "import os, sys; print(os.environ['VALUE'] == 'new', flush=True); sys.stdin.read(); sys.exit(7)"
    command = [*HOLDFAST, "run", f"-secret={SECRET}", "-on-change=restart", "--", sys.executable, "-c", program]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "False\n"
            with Client() as client:
                client.kv.put(NAME, {"VALUE": "new"})
            assert process.stdout.readline() == "True\n"
            process.stdin.close()
            assert process.wait(60) == 7
        finally:
            process.kill()


def check_snapshot(home: Path) -> None:
    for flags in ((), ("-force",)):
        holdfast("operator", "raft", "snapshot", "save", *flags, str(home / "backup.snap"))
    assert [path.name for path in home.glob("*backup*")] == ["backup.snap"]


def check_context(home: Path) -> None:
    flags = [f"-address={os.environ['HOLDFAST_ADDR']}", f"-ca-cert={os.environ.get('HOLDFAST_CACERT', '')}"]
    holdfast("context", "set", "aux", *flags)  # Windows reserves this file name
    holdfast("login", "-context=aux", "-no-print", "-", stdin=(home / ".holdfast-token").read_text())
    with Client(ClientConfig.from_context("aux")) as client:
        assert client.kv.get(NAME).data


def check_windows_programs(home: Path) -> None:
    (home / "tool.cmd").write_text("@echo %VALUE%\n")
    os.environ["PATH"] += f"{os.pathsep}{home}"
    assert holdfast("run", f"-secret={SECRET}", "--", "tool").strip() == "new"
    holdfast("run", f"-secret={SECRET}", "--", sys.executable, "-c", "import os; os._exit(-2)", code=2**32 - 2)
    assert "needs Unix" in holdfast("agent", code=1)


def main() -> None:
    checks = [check_login, check_values_are_exact, check_sdk, check_run, check_restart, check_snapshot, check_context]
    if sys.platform == "win32":
        checks.append(check_windows_programs)
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(HOME=home, USERPROFILE=home)
        for check in checks:
            check(Path(home))
            print("passed:", check.__name__, flush=True)


if __name__ == "__main__":
    main()
