"""`holdfast migrate rehearse` with the snapshots and the audit log of a real Vault."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import requests
from support.inputs.generated_snapshots import open_generated
from support.processes import faulty_server
from support.processes.command import CommandResult, Holdfast, run_cli
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configured, eventually, running_cluster
from support.servers.vault_server import TOKEN, vault_server
from support.vault.rehearsal_estate import MARKUP, Estate, count_connections, estate, rule, token_with
from support.vault.vault_snapshots import raft_vault

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter
from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.cli.migrate import rehearse as command
from holdfast.client.cli.migrate import verification
from holdfast.client.migration.accepted import finding_id
from holdfast.client.migration.rehearsal import renewals, run
from holdfast.client.migration.rehearsal.node import throwaway_node
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.layout import read_namespaces
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys
from holdfast.proto.errors import Unavailable

pytestmark = pytest.mark.slow

REPORTED = {
    "sudo": {("replay", "storage/raft/snapshot"), ("replay", "create-orphan")},
    "existence-check": {("replay", "database/roles/new")},
    "template-value": {("replay", "kv/org-repo/deploy"), ("templates", "policy repository")},
    "renewal-policies": {("renewals", "auth/approle/ (changed)")},
}
"""For each fault, the checks that must report it, and a text in their finding."""


@dataclass(frozen=True)
class Rehearsal:
    """A finished rehearsal. written: the names and contents of its temporary files after the last check."""

    ended: CommandResult
    folder: Path
    written: bytes
    left_behind: list[Path]

    @property
    def report(self) -> dict[str, Any]:
        return json.loads((self.folder / "report.json").read_text())

    def select(self, level: str, check: str = "") -> list[dict[str, Any]]:
        return [item for item in self.report["findings"] if item["level"] == level and check in ("", item["check"])]


def rehearse(folder: Path, keys: str, *words: object, faults: str = "") -> Rehearsal:
    temporary, written, checks = folder / "tmp", bytearray(), run.rehearse
    temporary.mkdir()

    def check_and_read_files(*arguments: Any) -> Any:
        report = checks(*arguments)
        for path in temporary.rglob("*"):
            with contextlib.suppress(IsADirectoryError, FileNotFoundError):
                written.extend(bytes(path) + path.read_bytes())
        return report

    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch.object(tempfile, "tempdir", str(temporary)))
        stack.enter_context(mock.patch.dict(os.environ, TMPDIR=str(temporary)))
        stack.enter_context(mock.patch.object(run, "rehearse", check_and_read_files))
        if faults:
            program = folder / "holdfastd"
            program.write_text(f'#!/bin/sh\nexec {sys.executable} -P {faulty_server.__file__} {faults} "$@"\n')
            program.chmod(0o700)
            stack.enter_context(mock.patch.object(command, "find_holdfastd", return_value=str(program)))
        ended = run_cli({}, folder, "migrate rehearse", f"-report={folder / 'report'}", *map(str, words), stdin=keys)
    print(ended.out, ended.err)
    return Rehearsal(ended, folder / "report", bytes(written), list(temporary.iterdir()))


@pytest.fixture(scope="module")
def vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Estate]:
    with estate(tmp_path_factory.mktemp("vault")) as files:
        yield files


@pytest.fixture(scope="module")
def clean(vault: Estate, tmp_path_factory: pytest.TempPathFactory) -> Rehearsal:
    return rehearse(tmp_path_factory.mktemp("clean"), vault.keys, f"-config={vault.config}", vault.clean, vault.log)


@pytest.fixture(scope="module")
def awkward(vault: Estate, tmp_path_factory: pytest.TempPathFactory) -> Rehearsal:
    return rehearse(tmp_path_factory.mktemp("awkward"), vault.keys, vault.awkward)


def test_verdict_is_ready_without_differences(clean: Rehearsal) -> None:
    assert (clean.ended.code, clean.report["ready"], clean.select("difference")) == (0, True, [])
    assert clean.ended.out.splitlines()[-1] == clean.report["verdict"]
    unverified = {item["subject"] for item in clean.select("unverified")}
    assert unverified >= {"sys/audit/file/", "sys/audit/socket/", "tokens of auth/ldap/"}


def test_no_external_system_or_audit_device_is_contacted(vault: Estate, clean: Rehearsal) -> None:
    assert clean.ended.code == 0
    assert count_connections(vault.listeners) == 0
    assert not vault.log.with_name("audit.log").exists()


def test_no_plaintext_is_written_and_no_file_remains(vault: Estate, clean: Rehearsal) -> None:
    assert b"/journal/" in clean.written
    assert b"org-repo" not in clean.written
    reports = b"".join(file.read_bytes() for file in clean.folder.iterdir())
    assert not [secret for secret in vault.secrets if secret.encode() in clean.written + reports]
    assert clean.left_behind == []


@pytest.mark.parametrize(
    "faults", [",".join(REPORTED), *(pytest.param(fault, marks=pytest.mark.exhaustive) for fault in REPORTED)]
)
def test_server_faults_are_reported(vault: Estate, tmp_path: Path, faults: str) -> None:
    result = rehearse(tmp_path, vault.keys, vault.clean, vault.log, faults=faults)
    assert result.ended.code == 3
    reported = {
        (check, text)
        for expected in REPORTED.values()
        for check, text in expected
        if any(text in json.dumps(item) for item in result.select("difference", check))
    }
    assert reported == {item for fault in faults.split(",") for item in REPORTED[fault]}


def test_predicted_renewals_equal_those_of_vault(vault: Estate) -> None:
    seal = ShamirSeal(parse_keys(vault.keys, "the keys"), 2)
    with vault.clean.open("rb") as file, importer.open_snapshot(file, lambda _: seal) as barrier:
        [root] = read_namespaces(Records.open(barrier))
        predicted = {token.accessor: token.renews for token in renewals.read_tokens(root)}
    assert {accessor: predicted[accessor] for accessor in vault.renewed_by_vault} == vault.renewed_by_vault
    assert set(vault.renewed_by_vault.values()) == {True, False}


def test_plugin_mount_narrowed_role_and_unsafe_template_value_are_reported(awkward: Rehearsal) -> None:
    assert awkward.ended.code == 3
    assert {item["subject"] for item in awkward.select("difference")} == {
        "mount nomad/",
        "policy huge",
        "policy team",
        "tokens of auth/token/ (changed)",
    }
    assert "nomad/" in {item["subject"] for item in awkward.select("unverified", "mounts")}
    [template] = awkward.select("difference", "templates")
    assert (template["count"], template["examples"][0].startswith(MARKUP)) == (1, True)
    page = (awkward.folder / "report.html").read_text()
    assert "&lt;img" in page
    assert "<img" not in page


def test_findings_equal_those_of_the_import_which_accepts_them(
    vault: Estate, awkward: Rehearsal, tmp_path: Path
) -> None:
    accepted = awkward.folder / "differences.txt"
    with running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
        line = f"-format=json migrate vault-snapshot -accepted={accepted} {vault.awkward}"
        ended = Holdfast(running).run(line, stdin=vault.keys)
    vault.log.with_name("audit.log").unlink()  # unlike a rehearsal, it has opened both audit devices
    assert count_connections(vault.listeners) > 0
    assert ended.code == 0, ended
    imported = [Finding(**item | {"severity": Severity(item["severity"])}) for item in ended.json["findings"]]
    rehearsed = {item["id"]: item["problem"] for item in awkward.report["findings"] if item["check"] == "import"}
    assert rehearsed == {finding_id(finding): finding.reason for finding in imported}


@pytest.mark.exhaustive
def test_accepted_differences_apply_to_a_later_snapshot(vault: Estate, awkward: Rehearsal, tmp_path: Path) -> None:
    accepted = tmp_path / "accepted.txt"
    accepted.write_text((awkward.folder / "differences.txt").read_text() + "0123456789ab fixed since\n")
    result = rehearse(tmp_path, vault.keys, f"-accepted={accepted}", vault.later)
    assert result.ended.code == 0
    assert [item["count"] for item in result.select("accepted", "templates")] == [2]
    assert result.report["unused_accepted_ids"] == ["0123456789ab"]


@pytest.mark.exhaustive
def test_cutover_through_follower_accepts_rehearsal_findings(tmp_path: Path) -> None:
    with raft_vault() as source, running_cluster(3, configured(workers=1)) as running:
        token_with(source, "huge", rule("kv/a", "read") + f"# {'x' * 300_000}")
        source.write("sys/policies/acl/team", policy=rule("kv/{{identity.entity.metadata.team}}/*", "read"))
        source.write("sys/auth/userpass", type="userpass")
        for name, team in (("ann", "a*"), ("bob", "")):
            source.write(f"auth/userpass/users/{name}", password=name, token_policies="team")
            entity_id = source.write(f"auth/userpass/login/{name}", password=name)["auth"]["entity_id"]
            source.write(f"identity/entity/id/{entity_id}", metadata={"team": team})
        keys = "\n".join(source.keys)
        accepted = rehearse(tmp_path, keys, source.save_snapshot(tmp_path / "first.snap")).folder / "differences.txt"
        source.write("auth/userpass/login/ann", password="ann")
        follower = next(node for node in running.cluster.nodes if node is not running.cluster.leader())
        holdfast = Holdfast(
            running, HOLDFAST_ADDR=follower.api_address, VAULT_ADDR=source.url, VAULT_TOKEN=source.token
        )
        final = source.save_snapshot(tmp_path / "final.snap")
        text = holdfast(f"migrate vault-snapshot -verify -accepted={accepted} {final}", stdin=keys)
    assert "template team: the rule" in text
    assert text.endswith("Every difference is accepted.")


@pytest.mark.exhaustive
def test_unfinished_verification_does_not_end_as_accepted(tmp_path: Path) -> None:
    (tmp_path / "accepted.txt").touch()
    with raft_vault() as source, running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
        line = (
            f"migrate vault-snapshot -verify -accepted={tmp_path}/accepted.txt {source.save_snapshot(tmp_path / 's')}"
        )
        holdfast = Holdfast(running, VAULT_ADDR=source.url, VAULT_TOKEN=source.token)
        with mock.patch.object(verification, "run_verification", side_effect=Unavailable("Vault is sealed")):
            ended = holdfast.run(line, stdin="\n".join(source.keys))
        assert "migrate verify -snapshot" in holdfast(line, code=2)
    assert (ended.code, "did not finish" in ended.out.splitlines()[-1]) == (5, True)


@pytest.mark.exhaustive
def test_configuration_errors_and_an_empty_log_are_differences(vault: Estate, tmp_path: Path) -> None:
    config, log = tmp_path / "vault.hcl", tmp_path / "empty.log"
    config.write_text(vault.config.read_text() + 'user_lockout "all" { lockout_threshold = 3 }')
    log.write_text("not an entry\n")
    result = rehearse(tmp_path, vault.keys, f"-config={config}", vault.clean, log)
    assert {item["subject"] for item in result.select("difference")} == {"user_lockout", "audit log"}


@pytest.mark.exhaustive
def test_node_adopts_the_ttls_and_requires_its_client_certificate(vault: Estate, tmp_path: Path) -> None:
    file = tmp_path / "vault.hcl"
    file.write_text(vault.config.read_text() + 'max_lease_ttl = "2h"')
    with throwaway_node(find_holdfastd(), file) as node:
        token = node.client.logical.write("auth/token/create", {"policies": ["default"], "ttl": "5h"})
        assert token.auth["lease_duration"] == 7200
        config = node.config
        url, certificate = (
            f"https://{config.addresses[0]}/v1/sys/health",
            (config.client_cert_file, config.client_key_file),
        )
        with requests.Session() as session:
            session.trust_env, session.verify = False, str(config.ca_file)
            with pytest.raises(requests.ConnectionError):
                session.get(url)
            assert session.get(url, cert=tuple(map(str, certificate))).ok


@pytest.mark.exhaustive
def test_aborted_import_cannot_be_accepted() -> None:
    source = SnapshotWriter()
    source.put("sys/policy-egp/hours", {"Raw": "main = rule { true }"})
    with open_generated(source) as barrier, throwaway_node(find_holdfastd(), None) as node:
        first = run.rehearse(barrier, node, (), frozenset(), print)
        [blocker] = first.select(run.Severity.FAILED)
        assert not run.rehearse(barrier, node, (), frozenset([blocker.case]), print).is_ready


@pytest.mark.exhaustive
def test_transit_seal_comes_from_the_configuration(tmp_path: Path) -> None:
    with vault_server() as unsealer:
        unsealer.client.sys.enable_secrets_engine("transit")
        unsealer.client.write("transit/keys/unseal")
        settings = f'address = "{unsealer.address}"\n token = "{TOKEN}"\n mount_path = "transit/"\n key_name = "unseal"'
        with raft_vault(seal=f'seal "transit" {{ {settings} }}') as source:
            result = rehearse(tmp_path, "", f"-config={source.config_file}", source.save_snapshot(tmp_path / "s.snap"))
    assert result.ended.code == 0
    assert TOKEN.encode() not in result.written + b"".join(file.read_bytes() for file in result.folder.iterdir())


@pytest.mark.exhaustive
@pytest.mark.parametrize(("config", "message"), [("vault.hcl", "unseal key"), ("missing.hcl", "cannot be read")])
def test_rehearsal_cleans_up_after_error(vault: Estate, tmp_path: Path, config: str, message: str) -> None:
    result = rehearse(tmp_path, "", f"-config={vault.config.with_name(config)}", vault.clean)
    assert (result.ended.code, result.left_behind) == (1, [])
    assert message in result.ended.err


@pytest.mark.exhaustive
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_rehearsal_cleans_up_after_signal(vault: Estate, tmp_path: Path, number: signal.Signals) -> None:
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    (tmp_path / "keys").write_text(vault.keys)
    restore = "import signal; signal.signal(2, signal.default_int_handler); signal.signal(1, signal.SIG_DFL)"
    program = [sys.executable, "-c", f"{restore}; from holdfast.client.cli.main import main; main()"]
    arguments = ["migrate", "rehearse", f"-unseal-key-file={tmp_path / 'keys'}", str(vault.clean), "-"]
    with subprocess.Popen(
        [*program, *arguments], env={**os.environ, "TMPDIR": str(temporary)}, stdin=subprocess.PIPE
    ) as client:
        client.stdin.write(b"\n" * 2**20)  # more than the pipe holds, so this returns during the replay
        client.stdin.flush()
        [node] = Path(f"/proc/{client.pid}/task/{client.pid}/children").read_text().split()
        assert list(temporary.iterdir())
        client.send_signal(number)
        assert client.wait() == -number
    if number is signal.SIGKILL:
        eventually(lambda: not list(temporary.iterdir()), "the node removes its folder")
    else:
        assert (list(temporary.iterdir()), Path(f"/proc/{node}").exists()) == ([], False)
