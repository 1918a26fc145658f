"""Runs the programs of examples/ as docs/reference/grpc.md says, side by side, on one cluster installed from a wheel.

A program exits on the first call that fails, so its output shows any failed read.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.checkout import tracked
from support.manual.administrator import administrator
from support.manual.page_shell import PageShell
from support.network.response_dropping_relay import ResponseDroppingRelay
from support.processes.running import Running, eventually, running_cluster

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(1800), pytest.mark.requires("go", "javac", "mvn", "npm")]

ROOT = Path(__file__).resolve().parents[2]
LANGUAGES = ("go", "java", "node", "python")
ATTEMPT_TIMEOUT_S = 5


def documented(name: str) -> str:
    page = (ROOT / "docs/reference/grpc.md").read_text()
    return textwrap.dedent(re.findall(rf"<!-- try: {name} -->\n *```sh\n(.*?) *```", page, re.DOTALL)[0])


class Program:
    """A running example, with a secret of its own."""

    def __init__(self, command: str, path: str, log: Path, environment: dict[str, str]) -> None:
        self.path = path
        self.log = log
        self.version = 1
        """The secret's version after each write so far has taken effect once."""
        with log.open("ab") as sink:
            self.process = subprocess.Popen(
                shlex.split(command.replace("example/db", path)),
                cwd=ROOT / "examples",
                env=environment,
                stdin=subprocess.PIPE,
                stdout=sink,
                stderr=sink,
                bufsize=0,
            )

    def write(self, count: int = 1) -> None:
        self.version += count
        self.process.stdin.write(b"value\n" * count)

    def count(self, line: str) -> int:
        return self.log.read_text().splitlines().count(line)

    def expect(self, line: str, count: int = 1) -> None:
        eventually(lambda: self.count(line) >= count or self.process.poll() is not None, f"{self.path}: {line}", 90)
        assert self.count(line) >= count, f"{self.path} exited"

    def close(self) -> None:
        with self.process:
            self.process.kill()
        print(self.path, self.log.read_text()[-3000:], sep="\n")


Start = Callable[..., list[Program]]


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment. pip builds its wheel in a copy, because other tests build in the checkout."""
    copy = tmp_path_factory.mktemp("checkout")
    links = [path for path in (ROOT / "src/holdfast").iterdir() if path.is_symlink()]
    for file in [*tracked("*", ":!tests"), *links]:
        target = copy / file.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, target, follow_symlinks=False)
    venv = tmp_path_factory.mktemp("venv")
    environment = {**os.environ, "PYTHON": sys.executable, "PIP_COMPILE": "false"}
    subprocess.run([ROOT / "packaging/install-locked", venv, "run", copy, "server"], env=environment, check=True)
    shutil.rmtree(copy)
    return venv


@pytest.fixture(scope="module", autouse=True)
def _built() -> None:
    path = f"{sys.prefix}/bin:{sys.prefix}/go/bin:{os.environ['PATH']}"
    subprocess.run(shlex.split(documented("generate")), cwd=ROOT, env={**os.environ, "PATH": path}, check=True)


@pytest.fixture(scope="module")
def running(installation: Path) -> Iterator[Running]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "executable", str(installation / "bin/python"))  # the interpreter that runs the nodes
        with running_cluster() as cluster:
            yield cluster


@pytest.fixture(scope="module")
def environment(running: Running, installation: Path) -> dict[str, str]:
    """The variables after the manual's setup, without the administrator's token."""
    variables = {
        "PATH": f"{installation}/bin:{os.environ['PATH']}",
        "HOME": str(installation),
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
    }
    with administrator(running) as token:
        shell = PageShell(installation, "", variables | {"HOLDFAST_TOKEN": token})
        role_id, secret_id = shell.run(documented("setup") + "echo $ROLE_ID $SECRET_ID").split()[-2:]
    return variables | {"ROLE_ID": role_id, "SECRET_ID": secret_id}


@pytest.fixture
def start(running: Running, environment: dict[str, str], tmp_path: Path) -> Iterator[Start]:
    def start_all(**variables: str) -> list[Program]:
        programs = []
        for language, command in zip(LANGUAGES, documented("run").splitlines(), strict=True):
            path = f"example/{tmp_path.name}/{language}"
            client.kv.put(path, {"value": "initial"})
            program = Program(command, path, tmp_path / language, environment | variables)
            programs.append(stack.enter_context(closing(program)))
        return programs

    with running.client() as client, ExitStack() as stack:
        yield start_all


def wait_until_watching(programs: list[Program]) -> list[Program]:
    for program in programs:
        program.expect("watch started at version 1")
    return programs


def write_and_wait(programs: list[Program], count: int) -> None:
    for program in programs:
        program.write(count)
    for program in programs:
        program.expect(f"read version {program.version}")
        program.expect(f"watch reloaded version {program.version}")


def assert_each_write_applied_once(running: Running, programs: list[Program]) -> None:
    """End the programs, and compare their output with the cluster."""
    for program in programs:
        program.process.stdin.close()
        assert program.process.wait(90) == 0, program.path
        results = re.findall(r"^(?:wrote|read) .*", program.log.read_text(), re.MULTILINE)
        versions = range(2, program.version + 1)
        assert results == [f"{verb} version {version}" for version in versions for verb in ("wrote", "read")]
        with running.client() as client:
            assert client.kv.get(program.path).version == program.version


def test_leader_kill_and_sealed_nodes_fail_no_call(running: Running, start: Start) -> None:
    programs = wait_until_watching(start())
    leader = running.cluster.wait_serving()
    for program in programs:
        program.write(100)
    programs[0].expect("read version 10")
    leader.kill()
    write_and_wait(programs, 10)

    running.kill_and_start(leader)
    assert running.seal_status(leader).sealed
    write_and_wait(programs, 30)
    running.unseal(leader)

    for node in running.cluster.nodes:  # every watch is on one of them
        with running.client(node.api_address) as client:
            client.sys.seal()
        write_and_wait(programs, 10)
        running.unseal(node)
    assert_each_write_applied_once(running, programs)


def test_write_with_a_lost_response_is_applied_once(running: Running, start: Start) -> None:
    delivering = threading.Event()
    delivering.set()
    with ExitStack() as stack, running.client() as client:
        relays = [stack.enter_context(closing(ResponseDroppingRelay(node.api_port))) for node in running.cluster.nodes]
        for relay in relays:
            relay.silenced = lambda: not delivering.wait(90)
        programs = wait_until_watching(start(HOLDFAST_ADDR=",".join(f"127.0.0.1:{relay.port}" for relay in relays)))
        delivering.clear()
        for program in programs:
            program.write()
        time.sleep(ATTEMPT_TIMEOUT_S + 2)
        applied = [program for program in programs if client.kv.get(program.path).version > 1]
        delivering.set()
        assert applied
        assert_each_write_applied_once(running, programs)


def test_resumed_watch_reports_a_missed_change(running: Running, start: Start) -> None:
    programs = wait_until_watching(start())
    for program in programs:
        program.process.send_signal(signal.SIGSTOP)
    for node in running.cluster.nodes:
        node.kill()
    running.restart(running.cluster.nodes)
    with running.client() as client:
        for program in programs:
            client.kv.put(program.path, {"value": "missed"})
            program.process.send_signal(signal.SIGCONT)
    for program in programs:
        program.expect("watch reloaded version 2")


def test_token_is_renewed_and_replaced_before_its_maximum_ttl(running: Running, start: Start) -> None:
    role = "auth/approle/role/short-lived"
    ttl_s = 12
    with running.client() as client:
        client.logical.write(role, {"token_policies": "example", "token_ttl": ttl_s, "token_max_ttl": 2 * ttl_s - 2})
        role_id = client.logical.read(f"{role}/role-id").data["role_id"]
        secret_id = client.logical.write(f"{role}/secret-id", {}).data["secret_id"]
    programs = wait_until_watching(start(ROLE_ID=role_id, SECRET_ID=secret_id))
    for program in programs[: LANGUAGES.index("python")]:  # Python's client does this silently, in the same time
        program.expect("renewed the token", 4)  # after 2 * ttl_s, so the watch's first token has expired
        program.expect("logged in", 2)
    write_and_wait(programs, 1)
    assert_each_write_applied_once(running, programs)


def test_wrong_credentials_end_the_program_with_the_servers_error(start: Start) -> None:
    for program in start(ROLE_ID="unknown"):
        assert program.process.wait(90) == 1
        assert "the role ID or secret ID is invalid" in program.log.read_text()
