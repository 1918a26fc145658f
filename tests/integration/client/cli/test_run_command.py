"""`holdfast run` passes secrets in a program's environment, and reacts to their changes."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.running import Running, eventually
from support.processes.terminal import run_in_terminal

SHOW = "import json, os; print(json.dumps(dict(os.environ)), flush=True)"
WAIT = f"{SHOW}; import sys; sys.stdin.read()"


@pytest.fixture(autouse=True)
def _secrets(running: Running) -> None:
    with running.client() as client:
        client.kv.put("run/db", {"user-name": "ada", "password": "one", "ports": [1, 2]})


def command(running: Running, home: Path, *words: str, **environment: str) -> subprocess.Popen[str]:
    known = {
        "HOME": str(home),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
    }
    return subprocess.Popen(
        [sys.executable, "-m", "holdfast.client.cli.main", "run", *words],
        env={**os.environ, **known, **environment},
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def test_run_execs_program_with_secrets_in_environment(running: Running, tmp_path: Path) -> None:
    words = ["-secret=secret/run/db", "-env=PGPASSWORD=secret/run/db#password", "--", sys.executable, "-c"]
    with command(
        running, tmp_path, *words, f"{SHOW}; raise SystemExit(7)", DB="holdfast://secret/run/db#user-name"
    ) as process:
        out, told = process.communicate(timeout=60)
    found = json.loads(out)
    assert (process.returncode, told) == (7, "")
    assert {name: found[name] for name in ("USER_NAME", "PASSWORD", "PORTS", "PGPASSWORD", "DB")} == {
        "USER_NAME": "ada",
        "PASSWORD": "one",
        "PORTS": "[1,2]",
        "PGPASSWORD": "one",
        "DB": "ada",
    }


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["-env=A=secret/run/db#nothing"], "has no field"),
        (["-secret=secret/run/none"], "no secret is stored"),
        (["-env=A=secret/run/db"], "NAME=PATH#FIELD"),
        ([], "no secret was specified"),
    ],
)
def test_unavailable_secret_is_reported_and_program_does_not_start(
    running: Running, tmp_path: Path, words: list[str], reason: str
) -> None:
    with command(running, tmp_path, *words, "--", sys.executable, "-c", "print('ran')") as process:
        out, told = process.communicate(timeout=60)
    assert (out, process.returncode != 0) == ("", True)
    assert reason in told


def test_secret_change_restarts_program_and_program_exit_stops_run(running: Running, tmp_path: Path) -> None:
    words = ["-secret=secret/run/db", "-on-change=restart", "--", sys.executable, "-c", WAIT]
    with command(running, tmp_path, *words) as process, running.client() as client:
        assert process.stdout is not None
        assert process.stdin is not None
        assert json.loads(process.stdout.readline())["PASSWORD"] == "one"
        client.kv.put("run/db", {"password": "two"})
        assert json.loads(process.stdout.readline())["PASSWORD"] == "two"
        process.stdin.close()
        assert process.wait(30) == 0


def leasing(running: Running, **role: str) -> None:
    with running.client() as client:
        if "run-lease/" not in (client.logical.read("sys/mounts").data or {}):
            client.logical.write("sys/mounts/run-lease", {"type": "leasing"})
        client.logical.write("run-lease/config/web", role)


def test_token_and_database_lease_are_renewed_while_program_runs(running: Running, tmp_path: Path) -> None:
    """Two commands run concurrently. Both wait for most of 15 seconds, and the remainder is their margin."""
    leasing(running, ttl="15s", max_ttl="1h")
    program = ["--", sys.executable, "-c", f"{WAIT}; raise SystemExit(7)"]
    with running.client() as client:
        client.logical.write("sys/policies/acl/run", {"policy": 'path "secret/*" { capabilities = ["read", "list"] }'})
        made = client.logical.write("auth/token/create", {"policies": ["run"], "ttl": "15s"}).auth
        assert made is not None

        def ends() -> object:
            found = client.logical.write("auth/token/lookup-accessor", {"accessor": made["accessor"]}).data
            return found and found["expire_time"]

        first, token = ends(), str(made["client_token"])
        with (
            command(
                running, tmp_path, "-secret=secret/run/db", "-on-change=restart", *program, HOLDFAST_TOKEN=token
            ) as one,
            command(running, tmp_path, "-secret=run-lease/creds/web", *program) as other,
        ):
            assert other.stdout is not None
            given = f"run-lease/live/{json.loads(other.stdout.readline())['NUMBER']}"
            eventually(lambda: ends() != first, "the token lives longer")
            eventually(lambda: (client.logical.read(given).data or {})["renewed"], "the lease is renewed")
            for process in (one, other):
                assert process.stdin is not None
                process.stdin.close()
                assert process.wait(30) == 7


def test_program_restarts_with_new_credentials_at_max_ttl(running: Running, tmp_path: Path) -> None:
    leasing(running, ttl="3s", max_ttl="3s")
    words = ["-secret=run-lease/creds/web", "-env=P=secret/run/db#password", "-on-change=restart", "--", sys.executable]
    with command(running, tmp_path, *words, "-c", WAIT) as process:
        assert process.stdout is not None
        assert process.stdin is not None
        first, second = (json.loads(process.stdout.readline()) for _ in range(2))
        assert (first["PASSWORD"] != second["PASSWORD"], first["P"], second["P"]) == (True, "one", "one")
        process.stdin.close()
        assert process.wait(30) == 0


SLOW = """
import os, signal, sys, time
def end(*_):
    os.write(1, b"ending\\n")  # print is not reentrant
    sys.stdin.readline()
    raise SystemExit(3)
signal.signal(signal.SIGTERM, end)
print("ready", flush=True)
while True:
    time.sleep(0.05)  # signal.pause() misses a signal that arrives just before it
"""


def test_signal_during_restart_stops_run_and_program(running: Running, tmp_path: Path) -> None:
    words = ["-secret=secret/run/db", "-on-change=restart", "--", sys.executable, "-c", SLOW]
    with command(running, tmp_path, *words) as process, running.client() as client:
        assert process.stdout is not None
        assert process.stdin is not None
        assert process.stdout.readline() == "ready\n"
        client.kv.put("run/db", {"password": "two"})
        assert process.stdout.readline() == "ending\n"
        process.send_signal(signal.SIGTERM)
        process.stdin.write("\n")
        process.stdin.flush()
        try:
            assert process.wait(30) == 3
            assert process.stdout.read() == ""
        finally:
            process.kill()


COUNTS = """
import signal, time
got = []
signal.signal(signal.SIGINT, lambda *_: got.append(1))
for turn in range(5):
    before = len(got)
    print("press a key", flush=True)
    while len(got) == before:
        time.sleep(0.01)  # signal.pause() would wait for another one where it came just before
    input()
input("done? ")
print(len(got), "signals")
"""


def test_terminal_signal_reaches_program_once(running: Running, tmp_path: Path) -> None:
    words = ["run", "-secret=secret/run/db", "-on-change=restart", "--", sys.executable, "-c", COUNTS]
    environment = {
        "HOME": str(tmp_path),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "PATH": os.environ["PATH"],
        "TERM": "dumb",
    }
    command = ["setsid", "-cw", sys.executable, "-m", "holdfast.client.cli.main", *words]
    code, shown = run_in_terminal(command, environment, [*[("press a key", "\x03")] * 5, ("done", "")])
    assert (code, "5 signals" in shown) == (0, True), shown
