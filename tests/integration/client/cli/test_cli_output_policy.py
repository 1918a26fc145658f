"""With `-output-policy`, each example in the CLI's help changes nothing, and prints a sufficient policy or declines."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest import mock

import click
import pytest
from support.command import CommandResult, Holdfast
from support.running import Running, read_files, running_cluster

from holdfast.client import Client
from holdfast.client.cli.api_requests import request_of
from holdfast.client.cli.app import Group
from holdfast.client.cli.main import cli

POLICY = 'path "secret/data/web/*" { capabilities = ["read"] }'
FILE = re.compile(
    r"[\w./*-]*\.(hcl|json|txt|log|snap|hfsnap|yaml|crt|key|asc|b64|pem|tgz|env)\b[\w.]*|new-password|token-file"
)
CONTENT = {".json": '{"data": {"a": "1"}}', ".hcl": POLICY, ".env": "A=1"}
DECLINED = re.compile("does not support -output-|no equivalent request")
NEEDS_INPUT = re.compile("cannot prompt without a terminal|requires a client certificate")
DENIED_ARGUMENT = re.compile("must be a subset of the calling token|unlock_key is not the key")
OUTSIDE = ("socket.socket.connect", "subprocess.Popen.__init__", "os.execv", "os.execve")
"""What a command that really runs may call. gRPC has its own sockets."""

DISRUPTIVE = ("network-rule", "operator replication", "operator step-down", "write -force", "operator seal")
"""Commands that can make later ones fail before they are authorized. They run last, in this order."""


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
        for name in {found[0] for line in lines for found in FILE.finditer(self._localize(line))}:
            if not (file := self.directory / name.removeprefix(str(self.directory)).lstrip("/")).exists():
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(CONTENT.get(file.suffix or file.name, "AAAA"))
        for name in ("src", "deploy", "node-4/data", "node-5/data", "var/lib/holdfast", "mnt/audit"):
            Path(name).mkdir(parents=True, exist_ok=True)
        self.reset_secret()

    def reset_secret(self) -> None:
        self.holdfast("kv metadata delete secret/myapp/db")
        for version in range(3):
            self.holdfast(f"kv put secret/myapp/db password={version}")

    def _localize(self, line: str) -> str:
        return re.sub(r"(?<=[ =])/(?!dev/null)", f"{self.directory}/", line)

    def run(self, line: str, **environment: str) -> CommandResult:
        stdin = POLICY if " policy " in f" {line}" else "AAAA"
        with ExitStack() as stack:
            for name in OUTSIDE:
                stack.enter_context(mock.patch(name, side_effect=AssertionError(f"{line}: calls {name}")))
            return self.holdfast.run(self._localize(line), stdin=stdin, **environment)

    def print_policy(self, line: str) -> str:
        """Return the printed policy, or "" if the command declines. Assert that it only reads."""
        files = read_files(self.directory)
        send = Client._run

        def send_read(client: Client, call: Any, session: Any) -> Any:
            assert request_of(call).operation == "read", f"{line}: writes"
            return send(client, call, session)

        with (
            mock.patch.object(Client, "_run", send_read),
            mock.patch.object(Client, "_channel", side_effect=AssertionError(f"{line}: streams")),
        ):
            result = self.run(f"-output-policy {line}")
        assert read_files(self.directory) == files, f"{line}: changes files"
        if result.code == 1 and (DECLINED.search(result.err) or NEEDS_INPUT.search(result.err)):
            return ""
        assert (result.code, result.out[:6]) == (0, 'path "'), (line, result.err, result.out)
        return result.out

    def create_token(self, name: str, policy: str, *flags: str) -> str:
        self.holdfast(f"policy write {name} -", *flags, stdin=policy)
        return self.holdfast(f"token create -policy={name} -no-default-policy -field=token", *flags)


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_local_and_streaming_commands_decline(running: Running) -> None:
    lines = [
        "operator raft snapshot save new.hfsnap",
        "operator raft snapshot restore holdfast.hfsnap",
        "operator inconsistency restore -snapshot=holdfast.hfsnap 3f9a1c0b7d2e4a65",
        "policy fmt web-app.hcl",
        "agent -config=agent.hcl",
    ]
    examples = Examples(running, lines[1:])
    assert [line for line in lines if examples.print_policy(line)] == []


def test_printed_policy_includes_preliminary_reads(running: Running) -> None:
    examples = Examples(running, [])
    for line in ("kv rollback -version=2 secret/myapp/db", "kv patch -method=rw secret/myapp/db a=1"):
        examples.holdfast(line, HOLDFAST_TOKEN=examples.create_token("printed", examples.print_policy(line)))


@pytest.mark.exhaustive
def test_every_example_prints_sufficient_policy_or_declines() -> None:
    """An example may fail because the object that it names is missing, but no rule is missing."""
    lines = sorted(set(find_examples(cli)), key=lambda line: ([*map(line.startswith, reversed(DISRUPTIVE))], line))
    problems = []
    tokens = {}
    succeeded = 0
    with running_cluster(1) as running:
        examples = Examples(running, lines)
        examples.holdfast("namespace create team")
        for number, line in enumerate(lines):
            try:
                if policy := examples.print_policy(line):
                    tokens[line] = examples.create_token(
                        f"example-{number}", policy, *re.findall(r"-namespace=\S+", line)
                    )
            except AssertionError as problem:
                problems.append(str(problem).splitlines()[0])
        for line, token in tokens.items():
            if line.startswith("kv"):
                examples.reset_secret()
            result = examples.run(f"-format=json {line}", HOLDFAST_TOKEN=token, HOLDFAST_MAX_RETRIES="0")
            succeeded += result.code == 0
            if "PERMISSION_DENIED" in result.err and not DENIED_ARGUMENT.search(result.err):
                problems.append(f"{line}: is denied")
    assert not problems, "\n".join(problems)
    assert succeeded >= 100
