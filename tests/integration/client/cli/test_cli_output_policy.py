"""With `-output-policy`, each example in the CLI's help changes nothing, and prints a sufficient policy or declines."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest import mock

import click
import pytest
from support.processes.command import CommandResult, Holdfast
from support.processes.running import Running, read_files, running_cluster

from holdfast.client import Client
from holdfast.client.cli.groups import Group
from holdfast.client.cli.main import cli
from holdfast.client.cli.requests.translation import request_of

POLICY = 'path "secret/data/web/*" { capabilities = ["read"] }'
FILE = re.compile(
    r"[\w./*-]*\.(hcl|json|txt|log|snap|hfsnap|yaml|crt|key|asc|b64|pem|tgz|env)\b[\w.]*|new-password|token-file"
)
CONTENT = {".json": '{"data": {"a": "1"}}', ".hcl": POLICY, ".env": "A=1"}
DECLINED = re.compile("does not support -output-|no equivalent request")
NEEDS_INPUT = re.compile("cannot prompt without a terminal|requires a client certificate")
DENIED_ARGUMENT = re.compile("must be a subset of the calling token|unlock_key is not the key")
OUTSIDE = (
    "socket.socket.connect",
    "subprocess.Popen.__init__",
    "os.execve",
    "os.execvpe",
    "os.posix_spawn",
    "webbrowser.open",
    "holdfast.client.cli.commands.server.find_holdfastd",
)
"""What a command that really runs may call. gRPC has its own sockets."""

DISRUPTIVE = ("network-rule", "operator replication", "operator step-down", "write -force", "operator seal")
"""Commands that can make later ones fail before they are authorized. They run last, in this order."""

ONLY_PRINT = (
    "audit verify -offline",
    "auth help userpass",
    "completion",
    "operator generate-root -decode",
    "operator raft snapshot inspect",
    "print token",
    "version",
)
"""Commands that need no policy, and ignore the flag. They too must change nothing."""

RESTORE = "operator raft snapshot restore"
"""A restore would revoke the other examples' tokens, so it has its own test."""


def find_examples(command: click.Command, name: str = "holdfast") -> Iterator[str]:
    """Yield the examples of a command and its subcommands, without shell syntax and addresses."""
    text = (command.help or "").partition("Example")[2].replace("$(date +%F)", "today")
    lines = re.findall(rf"{name}(?![\w/.:-])[^\n|<>)]*", text)
    assert lines, f"{name} has no example"
    for line in lines:
        yield re.sub(r" -(address|client-cert|client-key)=\S+", "", line).removeprefix("holdfast").strip()
    if isinstance(command, Group):
        for part in command.list_commands(click.Context(command)):
            yield from find_examples(command.part(part), f"{name} {part}")


class Examples:
    """Runs examples in the current directory, which holds the files that they name."""

    def __init__(self, running: Running, lines: list[str]) -> None:
        self.directory = Path.cwd()
        self.holdfast = Holdfast(running, self.directory)
        self.holdfast("operator raft snapshot save holdfast.hfsnap")
        snapshot = Path("holdfast.hfsnap").read_bytes()
        for name in {found[0] for line in lines for found in FILE.finditer(self._localize(line))}:
            file = self.directory / name.removeprefix(str(self.directory)).lstrip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            content = CONTENT.get(file.suffix or file.name, "AAAA").encode()
            file.write_bytes(snapshot if file.suffix == ".hfsnap" else content)
        for name in ("src", "deploy", "node-4/data", "node-5/data", "var/lib/holdfast", "mnt/audit"):
            Path(name).mkdir(parents=True, exist_ok=True)
        self.reset_secret()

    def reset_secret(self) -> None:
        self.holdfast("kv metadata delete secret/myapp/db")
        for version in range(3):
            self.holdfast(f"kv put secret/myapp/db password={version}")

    def _localize(self, line: str) -> str:
        line = line.replace("snapshot save ", "snapshot save -force ")
        return re.sub(r"(?<=[ =])/(?!dev/null)", f"{self.directory}/", line)

    def run(self, line: str, **environment: str) -> CommandResult:
        stdin = POLICY if " policy " in f" {line}" else "AAAA"
        with ExitStack() as stack:
            for name in OUTSIDE:
                stack.enter_context(mock.patch(name, side_effect=AssertionError(f"{line}: calls {name}")))
            return self.holdfast.run(self._localize(line), stdin=stdin, **environment)

    def print_request(self, flag: str, line: str, **environment: str) -> CommandResult:
        """Run an example with a flag that prints its request. Assert that it only reads."""
        files = read_files(self.directory)
        send = Client._run

        def send_read(client: Client, call: Any, session: Any) -> Any:
            assert request_of(call).operation == "read", f"{line}: writes"
            return send(client, call, session)

        with (
            mock.patch.object(Client, "_run", send_read),
            mock.patch.object(Client, "_channel", side_effect=AssertionError(f"{line}: streams")),
        ):
            result = self.run(f"{flag} {line}", **environment)
        assert read_files(self.directory) == files, f"{line}: changes files"
        return result

    def print_policy(self, line: str, **environment: str) -> str:
        """Return the printed policy, or "" if the command declines or needs none."""
        result = self.print_request("-output-policy", line, **environment)
        if line.startswith(ONLY_PRINT):
            assert not DECLINED.search(result.err), (line, result.err)
            return ""
        declined_code = 2 if line.startswith(("kv check", "kv diff")) else 1  # their 1 means a difference
        if result.code == declined_code and (DECLINED.search(result.err) or NEEDS_INPUT.search(result.err)):
            return ""
        assert (result.code, result.out[:6]) == (0, 'path "'), (line, result.err, result.out)
        return result.out

    def create_token(self, name: str, policy: str, *flags: str) -> str:
        self.holdfast(f"policy write {name} -", *flags, stdin=policy)
        return self.holdfast(f"token create -policy={name} -no-default-policy -field=token", *flags)


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("flags", ["", pytest.param("-force", marks=pytest.mark.exhaustive)])
def test_printed_policy_suffices_for_snapshots(running: Running, flags: str) -> None:
    examples = Examples(running, [])
    narrow = examples.create_token("narrow", POLICY)
    lines = ("operator raft snapshot save new.hfsnap", f"{RESTORE} {flags} new.hfsnap")
    for line in lines:
        token = examples.create_token("printed", examples.print_policy(line, HOLDFAST_TOKEN=narrow))
        examples.holdfast(line, HOLDFAST_TOKEN=token)


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["policy", pytest.param("curl-string", marks=pytest.mark.exhaustive)])
def test_every_example_changes_nothing_and_prints_or_declines(running: Running, flag: str) -> None:
    lines = sorted(set(find_examples(cli)))
    examples = Examples(running, lines)
    problems = []
    for line in lines:
        try:
            if flag == "policy":
                examples.print_policy(line)
            else:
                examples.print_request(f"-output-{flag}", line)
        except AssertionError as problem:
            problems.append(str(problem).splitlines()[0])
    assert not problems, "\n".join(["Send through App.client, or list the command in printable.py:", *problems])


@pytest.mark.exhaustive
@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
def test_every_printed_policy_suffices() -> None:
    """A narrow token prints the policies. An example may fail because an object is missing, but no rule is."""
    lines = sorted(set(find_examples(cli)), key=lambda line: ([*map(line.startswith, reversed(DISRUPTIVE))], line))
    problems = []
    tokens = {}
    succeeded = 0
    with running_cluster(1) as running:
        examples = Examples(running, lines)
        examples.holdfast("namespace create team")
        narrow = examples.create_token("narrow", POLICY)
        for number, line in enumerate(lines):
            if (policy := examples.print_policy(line, HOLDFAST_TOKEN=narrow)) and not line.startswith(RESTORE):
                tokens[line] = examples.create_token(f"example-{number}", policy, *re.findall(r"-namespace=\S+", line))
        for line, token in tokens.items():
            if line.startswith("kv"):
                examples.reset_secret()
            runnable = re.sub("save -$", "save piped.hfsnap", line)
            result = examples.run(f"-format=json {runnable}", HOLDFAST_TOKEN=token, HOLDFAST_MAX_RETRIES="0")
            succeeded += result.code == 0
            if "PERMISSION_DENIED" in result.err and not DENIED_ARGUMENT.search(result.err):
                problems.append(f"{line}: is denied: {result.err}")
    assert not problems, "\n".join(problems)
    assert succeeded >= 100


def test_denial_names_request_and_advice_needs_no_privilege(running: Running) -> None:
    examples = Examples(running, [])
    narrow = examples.create_token("narrow", POLICY)
    denied = {
        "kv get secret/myapp/db": "read on secret/data/myapp/db",
        "kv put secret/myapp/db a=1": "create or update on secret/data/myapp/db",
        "kv rollback -version=2 secret/myapp/db": "read on secret/metadata/myapp/db",
        "kv patch -method=rw secret/myapp/db a=1": "read on secret/data/myapp/db",
        "kv list secret/myapp": "list on secret/metadata/myapp/",
        "policy why-denied -policies=default secret/data/a": "create or update, with sudo, on sys/why-denied",
        "operator raft snapshot save new.hfsnap": "read, with sudo, on sys/storage/raft/snapshot",
    }
    for line, access in denied.items():
        error, *advice = examples.holdfast(line, HOLDFAST_TOKEN=narrow, code=2).splitlines()
        assert "why-denied" not in error
        assert advice == [f"Denied: {access}", "Next: add -output-policy to print the required policy."]
        policy = examples.print_policy(line, HOLDFAST_TOKEN=narrow)
        examples.holdfast(line, HOLDFAST_TOKEN=examples.create_token("printed", policy))


def test_denial_does_not_recommend_flag_that_command_rejects(running: Running) -> None:
    examples = Examples(running, [])
    narrow = examples.create_token("narrow", POLICY)
    error = json.loads(examples.holdfast("operator capacity -format=json", HOLDFAST_TOKEN=narrow, code=2))["error"]
    assert (error["denied"], error["next"]) == ("read, with sudo, on sys/destinations", None)
    denial = examples.holdfast("run -secret=secret/myapp/db -- true", HOLDFAST_TOKEN=narrow, code=2)
    assert denial.splitlines()[1:] == ["Denied: read on secret/data/myapp/db"]


@pytest.mark.parametrize("flag", ["-output-policy", "-output-curl-string"])
def test_guessed_mount_is_reported(running: Running, flag: str) -> None:
    examples = Examples(running, [])
    mount = f"apps/kv{flag}"
    examples.holdfast(f"secrets enable -path={mount} -version=1 kv")
    narrow = examples.create_token("narrow", POLICY)

    guessed = examples.print_request(flag, f"kv get {mount}/db", HOLDFAST_TOKEN=narrow)
    assert guessed.code == 0
    assert "assumes KV version 2 at apps/" in guessed.err

    known = examples.print_request(flag, f"kv get {mount}/db")
    assert (known.code, known.err) == (0, "")
    assert examples.print_request(flag, f"read {mount}/db", HOLDFAST_TOKEN=narrow).out == known.out
