"""The command itself: an interrupted import, prompts, and what reaches the disk."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support.processes.running import read_files
from support.processes.terminal import run_in_terminal
from support.vault.vault_snapshots import Api, RaftVault

NAME, VALUE = "name-that-must-stay-hidden", "value-that-must-stay-hidden"


def fill(vault: RaftVault, stack: ExitStack) -> None:
    vault.write("sys/mounts/command", type="kv")
    vault.write(f"command/{NAME}", password=VALUE)
    rules = 'path "command/shop/*" { capabilities = ["read"] }\npath "command/+/prod/*" { capabilities = ["deny"] }'
    vault.write("sys/policies/acl/command", policy=rules)
    vault.write("auth/token/roles/command", token_period="1h")


class TestCommand:
    def test_an_interrupted_import_serves_nothing(self, imported: Any) -> None:
        assert imported.interrupted_status == 503

    def test_every_step_can_be_repeated_after_an_interruption(self, imported: Any) -> None:
        assert imported.report["findings"] == imported.interrupted_report["findings"]
        assert imported.report["imported"] == imported.interrupted_report["imported"]

    def test_a_dry_run_names_the_same_changed_effects(self, imported: Any, vault: RaftVault) -> None:
        def select(report: dict[str, Any]) -> set[tuple[str, ...]]:
            found = (one for one in report["findings"] if one["kind"].startswith("changed effect"))
            return {(one["name"], one["kind"], one["reason"]) for one in found}

        command = "-format=json migrate vault-snapshot -dry-run"
        planned = select(imported.holdfast.run(command, str(imported.snapshot), stdin="\n".join(vault.keys[1:])).json)
        assert {name for name, *_ in planned} >= {"sys/policies/acl/command", "auth/token/roles/command"}
        assert planned == select(imported.report)

    def test_every_record_that_vault_wrote_is_accounted_for(self, imported: Any) -> None:
        assert [finding for finding in imported.findings() if finding["kind"] == "storage entry"] == []

    def test_the_report_explains_every_difference_from_the_snapshot(self, imported: Any) -> None:
        assert not imported.verification.differences, "\n".join(map(str, imported.verification.differences))
        assert imported.verification.compared["secret"]

    def test_a_second_import_is_rejected_before_keys_are_read(self, imported: Any) -> None:
        assert "already completed an import" in imported.holdfast(
            "migrate vault-snapshot", str(imported.snapshot), code=2
        )

    def test_no_file_of_the_cluster_has_a_secret_or_its_name(self, imported: Any, cluster: Api) -> None:
        assert cluster.read(f"command/{NAME}") == {"password": VALUE}
        contents = read_files(imported.running.cluster.directory).values()
        assert not any(text.encode() in content for text in (NAME, VALUE) for content in contents)

    def test_keys_are_prompted_for_without_echo_and_a_mistake_can_be_corrected(
        self, imported: Any, vault: RaftVault, tmp_path: Path
    ) -> None:
        holdfast = str(Path(sys.executable).with_name("holdfast"))
        first, second = vault.keys[:2]
        answers = [("key 1 of 2", first), ("key 2 of 2", first), ("key 2 of 2", "typo"), ("key 2 of 2", second)]
        environment = {"HOME": str(tmp_path), "TMPDIR": str(tmp_path), "PATH": os.environ["PATH"]}
        _, shown = run_in_terminal(
            [holdfast, "migrate", "vault-snapshot", "-dry-run", str(imported.snapshot)], environment, answers
        )
        assert "already entered" in shown
        assert "is not an unseal key" in shown
        assert "Dry run: nothing was changed" in shown
        assert not any(text in shown for text in (first, second, VALUE))
        assert list(tmp_path.iterdir()) == []
