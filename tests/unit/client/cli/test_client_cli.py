"""The `holdfast` command against a fake node over real TLS: stdout, stderr and exit codes."""

import contextlib
import getpass
import io
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from support.fakes.fake_server import SHARES, TOKEN, FakeCluster, FakeNode

import holdfast
from holdfast import installation
from holdfast.client import LocalError
from holdfast.client.cli.app import App
from holdfast.client.cli.commands.server import run_node
from holdfast.client.cli.main import cli, run
from holdfast.client.cli.native.raft_output import peers_text
from holdfast.client.cli.operator import diagnose as operator_diagnose
from holdfast.client.cli.output.errors import next_step
from holdfast.client.config import TOKEN_FILE_NAME
from holdfast.client.operator_results import Peer, PeerList
from holdfast.proto import errors
from holdfast.server.certificates import pki


@dataclass
class Outcome:
    """The result of one command."""

    code: int
    out: str
    err: str

    def json(self) -> Any:
        return json.loads(self.out)


class Stdin(io.TextIOWrapper):
    """A fake standard input that can act as a terminal."""

    def __init__(self, text: str, *, terminal: bool) -> None:
        super().__init__(io.BytesIO(text.encode()), encoding="utf-8")
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal


Holdfast = Callable[..., Outcome]


@pytest.fixture
def command(
    node: FakeNode, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Holdfast:
    """Run `holdfast` against the node, with a separate home directory."""
    home = tmp_path / "home"
    home.mkdir()
    base = {"HOLDFAST_ADDR": node.address, "HOLDFAST_CACERT": str(node.ca_file), "HOLDFAST_TOKEN": TOKEN}

    def holdfast(*arguments: str, stdin: str = "", terminal: bool = False, **environment: str) -> Outcome:
        monkeypatch.setattr(sys, "stdin", Stdin(stdin, terminal=terminal))
        monkeypatch.setattr(sys.stderr, "isatty", lambda: terminal, raising=False)
        code = run(arguments, App(environment=base | environment, home=home))
        captured = capsys.readouterr()
        return Outcome(code, captured.out, captured.err)

    return holdfast


def test_kv_put_and_get_print_table(command: Holdfast) -> None:
    put = command("kv", "put", "secret/myapp/db", "username=admin", "password=s3cret")
    assert (put.code, put.err) == (0, "")
    assert put.out == (
        "Key              Value\n"
        "---              -----\n"
        "created_time     2026-11-24T04:11:17.123000Z\n"
        "deletion_time    n/a\n"
        "destroyed        false\n"
        "version          1\n"
    )
    assert command("kv", "get", "secret/myapp/db").out == (
        "================ Metadata ================\n"
        "Key             Value\n"
        "---             -----\n"
        "created_time    2026-11-24T04:11:17.123000Z\n"
        "destroyed       false\n"
        "version         1\n"
        "\n"
        "================== Data ==================\n"
        "Key         Value\n"
        "---         -----\n"
        "username    admin\n"
        "password    s3cret\n"
    )


def test_json_and_yaml_have_one_stable_shape(command: Holdfast) -> None:
    command("kv", "put", "secret/a/b", "x=\u00fc")
    expected = {
        "request_id": "",
        "lease_id": "",
        "lease_duration": 0,
        "renewable": False,
        "data": {
            "data": {"x": "\u00fc"},
            "metadata": {
                "created_time": "2026-11-24T04:11:17.123000Z",
                "custom_metadata": None,
                "deletion_time": "",
                "destroyed": False,
                "version": 1,
            },
        },
        "warnings": None,
    }
    assert command("kv", "get", "-format=json", "secret/a/b").json() == expected
    assert yaml.safe_load(command("kv", "get", "secret/a/b", "--format", "yaml").out) == expected
    assert command("kv", "get", "secret/a/b", HOLDFAST_FORMAT="json").json() == expected
    assert command("kv", "get", "secret/a/b", VAULT_FORMAT="json").json() == expected
    assert command("-format=json", "kv", "list", "secret/").json() == ["a/"]


@pytest.mark.parametrize(
    "arguments",
    [
        ["kv", "get", "-field=x", "secret/a/b"],
        ["kv", "get", "secret/a/b", "--field", "x"],
        ["kv", "get", "-mount=secret", "a/b", "-field", "x"],
        ["kv", "get", "-version=1", "-field=x", "secret/a/b"],
        ["-timeout=50s", "kv", "-tls-server-name=localhost", "get", "secret/a/b", "-field=x"],
    ],
)
def test_field_flag_prints_raw_value_in_any_flag_syntax(command: Holdfast, arguments: list[str]) -> None:
    command("kv", "put", "secret/a/b", "x=bare value")
    assert command(*arguments).out == "bare value"


def test_kv_secret_lifecycle(command: Holdfast, node: FakeNode) -> None:
    assert command("kv", "put", "-cas=0", "secret/a/b", "x=1", "y=1").code == 0
    refused = command("kv", "put", "-cas=0", "secret/a/b", "x=2")
    assert refused.code == 2
    assert "check-and-set" in refused.err
    assert command("kv", "patch", "secret/a/b", "x=2", "-remove-data=y", "-field=version").out == "2"
    assert command("kv", "get", "-format=json", "secret/a/b").json()["data"]["data"] == {"x": "2"}
    assert command("kv", "rollback", "-version=1", "secret/a/b", "-field=version").out == "3"
    assert command("kv", "get", "-field=y", "secret/a/b").out == "1"
    assert command("kv", "delete", "-versions=1,3", "secret/a/b").out.startswith("Deleted versions 1, 3")
    deleted = command("kv", "get", "secret/a/b")
    assert (deleted.code, "deletion_time" in deleted.out) == (2, True)
    gone = command("kv", "get", "-field=x", "secret/a/b")
    assert (gone.code, gone.err) == (
        2,
        "Error: version 3 is deleted; restore it with `holdfast kv undelete -versions=3`.\n",
    )
    assert command("kv", "rollback", "-version=1", "secret/a/b").code == 2
    assert command("kv", "undelete", "-versions=3", "secret/a/b").code == 0
    assert command("kv", "destroy", "-versions=1", "-yes", "secret/a/b").code == 0
    settings = ["-max-versions=5", "-cas-required", "-delete-version-after=2h", "-custom-metadata=owner=me"]
    assert command("kv", "metadata", "put", *settings, "secret/a/b").code == 0
    assert command("kv", "metadata", "put", "-cas-required=false", "secret/a/b").code == 0
    known = command("kv", "metadata", "get", "-format=json", "secret/a/b").json()["data"]
    assert (known["max_versions"], known["cas_required"], known["delete_version_after"]) == (5, False, "2h")
    assert known["custom_metadata"] == {"owner": "me"}
    assert known["versions"]["1"]["destroyed"]
    assert "Version    Created" in command("kv", "metadata", "get", "secret/a/b").out
    assert command("kv", "metadata", "delete", "-yes", "secret/a/b").code == 0
    assert command("kv", "get", "secret/a/b").code == 2
    assert command("kv", "list", "secret").code == 2


def test_values_are_read_from_stdin_or_hidden_prompt(command: Holdfast, monkeypatch: pytest.MonkeyPatch) -> None:
    command("kv", "put", "secret/a/b", "x=-", stdin="from a pipe\n")
    assert command("kv", "get", "-field=x", "secret/a/b").out == "from a pipe\n"
    command("kv", "put", "secret/a/b", "-", stdin='{"n": 12345678901234567890123}')
    assert command("kv", "get", "-field=n", "secret/a/b").out == "12345678901234567890123"
    assert command("kv", "put", "secret/a/b", "x=-", "y=-", stdin="once").code == 1
    monkeypatch.setattr(getpass, "getpass", lambda prompt: f"typed at {prompt}")
    command("kv", "put", "secret/a/b", "x=-", "y=-", terminal=True)
    assert command("kv", "get", "-field=y", "secret/a/b").out == "typed at Value of y (will be hidden): "
    monkeypatch.setattr(getpass, "getpass", lambda _prompt: "")
    assert "use x=" in command("kv", "put", "secret/a/b", "x=-", terminal=True).err.lower()
    assert command("kv", "get", "-field=x", "secret/a/b").out == "typed at Value of x (will be hidden): "


def test_secret_in_arguments_warns_once_and_only_on_terminal(command: Holdfast) -> None:
    arguments = ["kv", "put", "secret/a/b", "user=x", "password=hunter2", "api_key=hunter3"]
    assert command(*arguments).err == ""
    warned = command(*arguments, terminal=True).err
    assert warned.count("Warning") == 1
    assert "password, api_key" in warned
    assert "hunter" not in warned
    assert "command line" in command("status", "-token=abc", terminal=True).err


@pytest.mark.parametrize(
    ("arguments", "question"),
    [
        (["kv", "destroy", "-versions=1", "secret/a/b"], "permanently destroys version 1"),
        (["kv", "metadata", "delete", "secret/a/b"], "all its versions"),
    ],
)
def test_destructive_command_prompts_only_on_terminal(
    command: Holdfast, node: FakeNode, arguments: list[str], question: str
) -> None:
    command("kv", "put", "secret/a/b", "x=1")
    before = len(node.cluster.calls)
    refused = command(*arguments, stdin="no\n", terminal=True)
    assert refused.code == 1
    assert question in refused.err
    assert len(node.cluster.calls) == before
    assert command(*arguments, stdin="yes\n", terminal=True).code == 0
    command("kv", "put", "secret/a/b", "x=1")
    for unasked in (command(*arguments), command(*arguments, "-non-interactive", terminal=True)):
        assert question not in unasked.err
    assert node.cluster.methods()[-1] != "Put", "it was done"


def test_no_prompt_when_prompts_are_disabled(command: Holdfast) -> None:
    for line in (["login"], ["operator", "unseal"], ["login", "-method=userpass", "username=amy"]):
        told = command(*line, "-non-interactive", terminal=True)
        assert (told.code, "without a terminal" in told.err) == (1, True), told


@pytest.mark.parametrize("arguments", [["operator", "seal"], ["operator", "raft", "remove-peer", "node-3", "-yes"]])
@pytest.mark.parametrize("terminal", [True, False])
def test_non_destructive_command_does_not_prompt(command: Holdfast, arguments: list[str], *, terminal: bool) -> None:
    done = command(*arguments, terminal=terminal)
    assert (done.code, done.err) == (0, "")


def test_status_exits_0_unsealed_2_sealed_and_1_on_error(command: Holdfast, node: FakeNode) -> None:
    unsealed = command("status")
    assert unsealed.code == 0
    assert "Sealed          false" in unsealed.out
    node.sealed = True
    sealed = command("status", "-format=json")
    assert sealed.code == 2
    assert sealed.json()["sealed"] is True
    assert (sealed.json()["t"], sealed.json()["n"], sealed.json()["progress"]) == (3, 5, 0)
    assert "Unseal Progress" in command("status").out
    assert command("status", "-address=127.0.0.1:1").code == 1


def test_local_errors_exit_1_and_remote_errors_exit_2(command: Holdfast, tmp_path: Path) -> None:
    for local in (
        ["kv"],
        ["kv", "get"],
        ["kv", "get", "secret"],
        ["kv", "gett", "secret/a"],
        ["kv", "get", "-bogus", "secret/a"],
        ["kv", "put", "secret/a"],
        ["kv", "put", "secret/a", "b"],
        ["kv", "patch", "secret/a"],
        ["kv", "patch", "secret/a", "x=1", "-remove-data=x"],
        ["kv", "put", "-cas=x", "secret/a", "b=1"],
        ["kv", "undelete", "secret/a"],
        ["kv", "delete", "-versions=0", "secret/a"],
        ["kv", "metadata", "put", "-custom-metadata=x", "secret/a"],
        ["kv", "metadata", "put", "-delete-version-after=soon", "secret/a"],
        ["write", "x"],
        ["operator", "init", "-n=3", "-t=4"],
        ["operator", "unseal", "-reset", "share"],
        ["operator", "unseal"],
        ["login"],
        ["server"],
        ["status", "-format=xml"],
        ["kv", "get", "-timeout=never", "secret/a"],
        ["kv", "get", "-address=ftp://a", "secret/a"],
        ["kv", "get", f"-ca-cert={tmp_path}/absent", "secret/a"],
    ):
        outcome = command(*local)
        assert outcome.code == 1, local
        assert outcome.err.startswith("Error: ") or local == ["kv"], local
    assert command("kv", "get", "secret/none").code == 2
    assert command("kv", "get", "secret/a", HOLDFAST_TOKEN="hvs.wrong").code == 2
    assert command("kv", "get", "secret/a", "-address=127.0.0.1:1", HOLDFAST_MAX_RETRIES="0").code == 2


def test_error_has_cause_hint_and_json_form(command: Holdfast, node: FakeNode) -> None:
    node.sealed = True
    told = command("kv", "get", "secret/a/b")
    assert told.out == ""
    assert told.err == (
        "Error: this node is sealed. Unseal it with `holdfast operator unseal`, or use another node.\n"
        f"Tried: {node.address}.\n"
    )
    told = command("kv", "get", "secret/a/b", "-format=json")
    assert told.out == ""
    error = json.loads(told.err)["error"]
    assert (error["reason"], error["retryable"], error["retry_after_ms"]) == ("SEALED", True, 1000)
    usage = command("kv", "get", "-format=json")
    assert json.loads(usage.err)["error"]["reason"] == "USAGE"
    node.sealed = False
    wrong = command("kv", "get", "secret/a/b", HOLDFAST_TOKEN="hvs.wrong")
    assert "Next: run `holdfast login`" in wrong.err
    assert "Tried:" not in wrong.err, "every node says the same"
    nobody = command("kv", "get", "secret/a/b", "-address=127.0.0.1:1,127.0.0.1:2", HOLDFAST_MAX_RETRIES="0")
    assert nobody.code == 2
    assert "Tried: 127.0.0.1:1, 127.0.0.1:2." in nobody.err
    node.sealed = True
    sealed = command("kv", "get", "secret/a/b", f"-address=127.0.0.1:1,{node.address}", HOLDFAST_MAX_RETRIES="0")
    assert f"Tried: 127.0.0.1:1 (UNAVAILABLE), {node.address} (SEALED)." in sealed.err


def test_error_hint_is_not_duplicated() -> None:
    for error in (
        errors.Uninitialized("add this node with `holdfast operator raft join`"),
        errors.OutcomeUnknown("It may have happened. Check the current state before retrying."),
    ):
        assert next_step(error) == ""
    assert "sealed or not" in next_step(errors.NoLeader("no leader is known"))


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("unseal", "`holdfast operator unseal`"),
        ("list-peers", "`holdfast operator raft list-peers`"),
        ("operator snapshot save x", "`holdfast operator raft snapshot`"),
        ("get secret/a", "`holdfast kv get` or `holdfast kv metadata get`"),
        ("kv ls secret", "`holdfast kv list`"),
        ("tokn lookup", "`holdfast token`"),
    ],
)
def test_misplaced_or_mistyped_command_gets_suggestion(command: Holdfast, line: str, meant: str) -> None:
    told = command(*line.split())
    assert told.code == 1
    assert f"Did you mean {meant}" in told.err


@pytest.mark.parametrize("line", ["pki health-check pki", "kv import .env", "user add", "token restore", "lease get"])
def test_unrelated_command_is_not_suggested(command: Holdfast, line: str) -> None:
    assert "Did you mean" not in command(*line.split()).err


def test_help_lists_commands_before_options(command: Holdfast) -> None:
    assert [line for line in command("-help").out.splitlines() if line.endswith(":") and line[0] != " "] == [
        "Commands:",
        "Options:",
        "Global options:",
    ]


def test_non_policy_rejection_has_no_policy_hint() -> None:
    assert next_step(errors.PermissionDenied("permission denied: this code was taken already")) == ""
    assert (
        next_step(errors.Unauthenticated("the role id or the secret id is wrong", details={"refused_by": "approle"}))
        == ""
    )
    assert "unseal" not in next_step(errors.ShareRejected("the share is mistyped")), "it may be given for a rekey"


def test_vault_raft_join_points_to_holdfast_equivalent(command: Holdfast) -> None:
    told = command("operator", "raft", "join", "https://vault-2:8200")
    assert told.code == 1
    assert "nothing was joined" in told.err
    assert "holdfast operator raft join-token create" in told.err


def test_windows_encodings_are_read_or_named_in_error(command: Holdfast, node: FakeNode, tmp_path: Path) -> None:
    marked = tmp_path / "marked.crt"
    marked.write_text(node.ca_file.read_text(), encoding="utf-8-sig")
    assert command("status", f"-ca-cert={marked}").code == 0
    assert command("login", "-no-print", "-", stdin=f"\ufeff{TOKEN}\r\n", HOLDFAST_TOKEN="").code == 0
    assert (tmp_path / "home" / TOKEN_FILE_NAME).read_text() == f"{TOKEN}\n"
    policy = tmp_path / "policy.hcl"
    policy.write_text('path "a" { capabilities = ["read"] }\n', encoding="utf-8-sig")
    assert command("policy", "fmt", str(policy)).code == 0
    assert policy.read_text().startswith("path")
    policy.write_text('path "a" {}\n', encoding="utf-16")
    assert "Save it as UTF-8" in command("policy", "write", "a", str(policy)).err


def test_grpc_library_logging_is_suppressed(node: FakeNode, tmp_path: Path) -> None:
    environment = {
        key: value for key, value in os.environ.items() if not key.startswith(("GRPC_", "HOLDFAST_", "VAULT_"))
    }
    strange = pki.create_ca(tmp_path / "strange-ca", "strange").cert_file
    ran = subprocess.run(
        [sys.executable, "-m", "holdfast.client.cli.main", "status", f"-address={node.address}", f"-ca-cert={strange}"],
        capture_output=True,
        text=True,
        check=False,
        env=environment,
    )
    assert ran.returncode == 1
    assert ran.stderr.startswith("Error: "), ran.stderr
    assert ran.stderr.count("\n") == 1


def test_cluster_is_initialized_unsealed_and_sealed(tmp_path: Path, command: Holdfast) -> None:
    with FakeNode(tmp_path / "new-ca", FakeCluster(initialized=False)) as node:
        there = [f"-address={node.address}", f"-ca-cert={node.ca_file}"]
        made = command("operator", "init", "-key-shares", "5", "-t=3", "-format=json", *there)
        assert made.json()["unseal_keys"] == list(SHARES)
        assert made.json()["root_token"] == TOKEN
        assert command("operator", "init", *there).code == 2
        given = command("operator", "unseal", "-", *there, stdin=SHARES[0] + "\n")
        assert given.code == 0
        assert "1/3" in given.out
        wrong = command("operator", "unseal", "mistyped-share", *there)
        assert wrong.code == 2
        assert "mistyped-share" not in wrong.err
        assert command("operator", "unseal", "-reset", *there).code == 0
        for share in SHARES[:3]:
            status = command("operator", "unseal", share, "-format=json", *there).json()
        assert status["sealed"] is False
        assert command("operator", "seal", "-yes", *there).out == "The node is sealed.\n"
        assert node.sealed


def test_one_ceremony_unseals_the_cluster_and_reports_each_node(tmp_path: Path, command: Holdfast) -> None:
    with FakeNode(tmp_path / "new-ca", FakeCluster(initialized=False)) as node:
        there = [f"-address={node.address}", f"-ca-cert={node.ca_file}"]
        command("operator", "init", *there)
        more = command("operator", "unseal", "-cluster", SHARES[0], *there)
        assert more.code == 0
        assert "1/3" in more.out
        assert "More keys are needed to unseal the cluster." in more.out
        assert "Enter 2 more on this node: `holdfast operator unseal -cluster`." in more.out
        command("operator", "unseal", "-cluster", SHARES[1], *there)
        done = command("operator", "unseal", "-cluster", SHARES[2], *there)
        assert done.code == 2, "a node stayed sealed"
        assert [line.split()[0] for line in done.out.splitlines()[-3:]] == ["node-2", "node-3", "node-4"]
        assert "already unsealed" in done.out
        assert "node node-4 cannot be reached" in done.out
        for share in SHARES[:3]:
            facts = command("operator", "unseal", "-cluster", "-format=json", share, *there).json()
        assert facts["cluster_done"] is True
        assert facts["members"][2] == {
            "node_id": "node-4",
            "unsealed": False,
            "already": False,
            "reason": "node node-4 cannot be reached",
        }
        both = command("operator", "unseal", "-cluster", "-reset", *there)
        assert both.code == 1


def test_init_prints_keys_token_and_instructions(tmp_path: Path, command: Holdfast) -> None:
    with FakeNode(tmp_path / "new-ca", FakeCluster(initialized=False)) as node:
        out = command("operator", "init", f"-address={node.address}", f"-ca-cert={node.ca_file}").out
    assert out.splitlines()[0] == f"Unseal Key 1: {SHARES[0]}"
    assert f"Initial Root Token: {TOKEN}" in out
    assert "Any 3 of the keys" in out


def test_members_are_listed_added_and_removed(command: Holdfast) -> None:
    lines = command("operator", "raft", "list-peers").out.splitlines()
    assert lines[0].split("    ")[0].strip() == "Node"
    assert [line.split()[3] for line in lines[2:]] == ["leader", "follower", "unreachable"]
    servers = command("operator", "raft", "list-peers", "-format=json").json()["data"]["config"]["servers"]
    assert [server["node_id"] for server in servers] == ["node-1", "node-2", "node-3"]
    assert command("operator", "raft", "join", "node-4", "10.0.0.4:8201", "10.0.0.4:8200").code == 0
    assert command("operator", "raft", "remove-peer", "node-4", "-yes").out == "Removed node-4 from the cluster.\n"
    assert command("operator", "step-down").out == "node-2 is now the leader.\n"


def test_unreachable_member_is_named_with_hint() -> None:
    silent = Peer("node-4", "10.0.0.4:8201", "10.0.0.4:8200", last_contact_ms=35_000)
    known = PeerList((silent,), index=9, term=2, commit_index=40, applied_index=40)
    assert "node-4 has never responded to this leader in 35s. Check that it is running" in peers_text(known)
    for fine in ({"last_contact_ms": 900}, {"connected": True}, {"match_index": 7}, {"leader": True}):
        assert "never responded" not in peers_text(replace(known, peers=(replace(silent, **fine),)))


def test_impaired_member_is_shown_as_unsealed_with_its_reasons() -> None:
    impairments = ("audit_failed", "clock_skewed")
    peer = Peer("node-2", "b:8201", "b:8200", voter=True, connected=True, sealed=False, impairments=impairments)
    *_, row, note = peers_text(PeerList((peer,), index=9, term=2, commit_index=40, applied_index=40)).splitlines()
    assert row.split()[5] == "true"
    assert note == "node-2 should not lead: its audit devices fail; its clock is wrong."


def test_autopilot_is_shown_and_configured(command: Holdfast) -> None:
    out = command("operator", "raft", "autopilot", "state").out
    assert "Failure Tolerance" in out
    shown = command("operator", "raft", "autopilot", "state", "-format=json").json()["data"]
    assert shown["servers"]["node-1"]["stable_seconds"] == 90
    assert shown["failure_tolerance"] == 1
    told = command(
        "operator",
        "raft",
        "autopilot",
        "set-config",
        "-cleanup-dead-servers=true",
        "-min-quorum=3",
        "-dead-server-last-contact-threshold=2h",
        "-format=json",
    ).json()["data"]
    assert (told["cleanup_dead_servers"], told["min_quorum"]) == (True, 3)
    assert told["dead_server_last_contact_threshold"] == "2h"
    assert command("operator", "raft", "autopilot", "get-config", "-format=json").json()["data"] == told
    assert command("operator", "raft", "autopilot", "set-config", "-last-contact-threshold=soon").code == 1


def test_a_nodes_digest_is_shown(command: Holdfast) -> None:
    lines = dict(line.split("    ", 1) for line in command("operator", "raft", "replica").out.splitlines()[2:])
    assert lines["State Digest"].strip() == (b"s" * 16).hex()
    assert command("operator", "raft", "replica", "-format=json").json()["data"]["compared_index"] == 38


def test_any_engine_is_reached_by_path(command: Holdfast) -> None:
    written = command("write", "x/y", "a=1", "-format=json").json()
    assert written["data"] == {"operation": "OPERATION_WRITE", "path": "x/y", "given": {"a": "1"}}
    assert written["warnings"] == ["mind the step"]
    assert command("read", "auth/token/lookup-self", "-field=display_name").out == "root"
    assert command("list", "x").out == "Keys\n----\na/\nb\n"
    assert command("delete", "x", "-field=operation").out == "OPERATION_DELETE"
    assert command("write", "-f", "empty").out == "Written.\n"
    assert command("read", "empty").code == 2


def test_login_verifies_token_and_stores_it_with_owner_only_permissions(
    command: Holdfast, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = tmp_path / "home" / TOKEN_FILE_NAME
    assert command("login", "-", stdin="hvs.wrong\n").code == 2
    assert not stored.exists()
    done = command("login", "-method=token", "-", stdin=TOKEN + "\n", HOLDFAST_TOKEN="")
    assert done.code == 0
    assert TOKEN not in done.out + done.err
    assert stored.read_text() == TOKEN + "\n"
    assert stored.stat().st_mode & 0o777 == 0o600
    assert command("kv", "put", "secret/a/b", "x=1").code == 0
    assert command("kv", "get", "secret/a/b", HOLDFAST_TOKEN="").code == 0
    stored.chmod(0o644)
    refused = command("kv", "get", "secret/a/b", HOLDFAST_TOKEN="")
    assert (refused.code, "chmod 600" in refused.err) == (1, True)
    monkeypatch.setattr(getpass, "getpass", lambda prompt: TOKEN)
    assert command("login", terminal=True).code == 0
    assert "Warning" in command("login", TOKEN, terminal=True).err


def test_login_prints_no_token_that_was_to_be_wrapped(command: Holdfast) -> None:
    done = command("login", "-wrap-ttl=5m", "-token-only", "-", stdin=TOKEN)
    assert (done.code, done.out, "does not wrap" in done.err) == (1, "", True)


def test_server_command_execs_daemon_or_reports_it_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    class Replaced(Exception):
        pass

    def execute(path: str, arguments: list[str]) -> Any:
        raise Replaced([Path(path).name, *arguments[1:]])

    with pytest.raises(Replaced) as replaced:
        run_node(["dev", "--port", "8200"], execute=execute)
    assert replaced.value.args[0] == ["holdfastd", "dev", "--port", "8200"]
    monkeypatch.setattr(installation, "NODE", ("no_such_library",))
    with pytest.raises(LocalError, match=r"holdfast-secrets\[server\]"):
        run_node(["dev"], execute=execute)


def test_diagnose_delegates_to_server_with_config_and_format(
    command: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    given: list[list[str]] = []
    monkeypatch.setattr(operator_diagnose, "run_node", lambda arguments, **_: given.append(arguments))
    assert command("operator", "diagnose", "-config=node.yaml", "-format=json").code == 0
    assert given == [["diagnose", "--config", "node.yaml", "--format", "json"]]
    assert command("operator", "diagnose", "-config=node.yaml", "-production").code == 0
    assert "--production" in given[1]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_a_completion_script_is_printed(command: Holdfast, shell: str) -> None:
    assert "_HOLDFAST_COMPLETE" in command("completion", shell).out


def test_the_version_is_printed_by_command_and_by_flag(command: Holdfast) -> None:
    for arguments in (["version"], ["-version"], ["--version"], ["-v"]):
        assert command(*arguments).out == f"Holdfast v{holdfast.__version__}\n"


def commands(group: click.Group, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    yield path
    context = click.Context(group)
    for name in group.list_commands(context):
        below = group.get_command(context, name)
        if isinstance(below, click.Group):
            yield from commands(below, (*path, name))
        else:
            yield (*path, name)


@pytest.mark.parametrize("path", list(commands(cli)), ids=" ".join)
def test_every_help_shows_an_example(command: Holdfast, path: tuple[str, ...]) -> None:
    for flag in ("-h", "-help", "--help"):
        shown = command(*path, flag)
        assert shown.code == 0
        assert "Example" in shown.out
        assert f"holdfast {' '.join(path)}".strip() in shown.out.split("Example")[1]


def test_init_status_sets_exit_code(command: Holdfast, node: FakeNode) -> None:
    assert command("operator", "init", "-status").code == 0
    node.cluster.initialized = False
    told = command("operator", "init", "-status", "-format=json")
    assert (told.code, told.json()) == (2, {"initialized": False})
    node.stop()
    assert command("operator", "init", "-status").code == 1
    assert "Init" not in node.cluster.methods()


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_cli_runs_with_closed_standard_streams(closed: str) -> None:
    command = [sys.executable, "-m", "holdfast.client.cli.main", "version"]
    done = subprocess.run(["sh", "-c", f'exec "$@" {closed}', "-", *command], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def test_output_to_a_full_disk_is_an_error_without_a_traceback() -> None:
    command = [sys.executable, "-m", "holdfast.client.cli.main", "version"]
    done = subprocess.run(["sh", "-c", 'exec "$@" >/dev/full', "-", *command], capture_output=True, text=True)
    assert done.returncode == 1
    assert "cannot write the output or a file: No space left on device" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("program", ["holdfast.client.cli.main", "holdfast.server.main"])
@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_truncated_output_is_an_error(tmp_path: Path, program: str, unbuffered: str) -> None:
    limited = ["sh", "-c", 'ulimit -f 1; exec "$@"', "-", sys.executable, "-B", "-m", program, "--help"]
    with (tmp_path / "out").open("wb") as out:
        done = subprocess.run(
            limited, stdout=out, stderr=subprocess.PIPE, env=os.environ | {"PYTHONUNBUFFERED": unbuffered}
        )
    assert (tmp_path / "out").stat().st_size in (512, 1024), "the write was partial"
    assert done.returncode != 0
    assert b"File too large" in done.stderr


def test_ctrl_c_ends_a_command_whose_reader_has_stalled() -> None:
    interrupted = (
        "import signal; from holdfast.client.cli.main import main;"
        "signal.signal(signal.SIGALRM, signal.default_int_handler); signal.alarm(1); main()"
    )
    unread, full = os.pipe()
    try:
        os.set_blocking(full, False)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(full, b"x" * 4096)
        os.set_blocking(full, True)
        done = subprocess.run([sys.executable, "-c", interrupted, "--version"], stdout=full, timeout=60)
    finally:
        os.close(unread)
        os.close(full)
    assert done.returncode == -signal.SIGINT


def test_ctrl_c_exits_by_sigint(tmp_path: Path) -> None:
    os.mkfifo(value := tmp_path / "value")
    command = [sys.executable, "-m", "holdfast.client.cli.main", "kv", "put", "secret/a", f"a=@{value}"]
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # an ignored signal would be inherited
    try:
        process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    finally:
        signal.signal(signal.SIGINT, before)
    with value.open("w"):  # it is read now
        process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):  # just before the read, it is handled when that returns
            process.wait(5)
    assert process.wait(60) == -signal.SIGINT
