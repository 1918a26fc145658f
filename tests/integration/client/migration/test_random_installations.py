"""Rehearsal, cutover and rollback of random Vault installations. Run with `make random-migrations SEEDS=20`."""

import contextlib
import json
import os
import shutil
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from support.command import Holdfast, holdfastd, run_cli
from support.installations.installation import Installation, server_settings
from support.installations.traffic import Results, Sent
from support.postgres import postgres
from support.rollback_model import Model, set_up
from support.rollbacks import SavedCluster
from support.running import configured, running_cluster
from support.vault_server import vault_command
from support.vault_snapshots import Api, RaftVault, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault", "initdb")]

_FIRST, _, _LAST = os.environ.get("HOLDFAST_MIGRATION_SEEDS", "1").rpartition(":")
SEEDS = range(int(_FIRST or 1), int(_LAST) + 1)
NOT_COVERED_MAX = 0.05
_OPERATIONS = {"GET": ("read",), "LIST": ("list",), "POST": ("create", "update")}


def rehearse(vault: RaftVault, folder: Path) -> dict[str, Any]:
    snapshot = vault.save_snapshot(folder / "rehearsed.snap")
    flags = f"-config={vault.config_file} -report={folder / 'report'}"
    ended = run_cli(
        {}, folder, f"migrate rehearse {flags} {snapshot} {folder / 'recorded.log'}", stdin="\n".join(vault.keys)
    )
    assert (folder / "report/report.json").exists(), ended
    return json.loads((folder / "report/report.json").read_text())


def convert_ttls(vault: RaftVault) -> dict[str, Any]:
    """Return the TTLs that `config convert` gives the new nodes."""
    converted = yaml.safe_load(holdfastd("config", "convert", str(vault.config_file), "--output=-").out)
    return {name: value for name, value in converted.items() if name.endswith("_lease_ttl")}


def find_statuses(report: dict[str, Any], sent: Sent) -> set[str]:
    """Return what the rehearsal says about an application's requests with one operation and path."""
    return {
        group["status"]
        for application in report["applications"]
        if sent.application in application["name"]
        for group in application["requests"]
        if "batch token" not in group["reason"]  # these applications log in again, so that predicts nothing
        and group["operation"] in _OPERATIONS[sent.method]
        and sent.path.rstrip("/") in (path.rstrip("/") for path in group["paths"])
    }


def compare(before: Results, after: Results) -> dict[Sent, str]:
    """Describe the results that differ."""
    return {
        sent: "; ".join(
            f"{name}: {result.get(name)!s:.200} -> {after[sent].get(name)!s:.200}"
            for name in {**result, **after[sent]}
            if result.get(name) != after[sent].get(name)
        )
        for sent, result in before.items()
        if result != after[sent]
    }


def served(results: Results) -> set[Sent]:
    return {sent for sent, result in results.items() if result["status"] < 400}


def read_policies(vault: Api) -> dict[str, str]:
    names = set(vault.list("sys/policies/acl")) - {"root"}
    return {name: vault.read(f"sys/policies/acl/{name}")["policy"] for name in names}


@pytest.mark.parametrize("seed", SEEDS)
def test_rehearsal_predicts_the_cutover_and_rollback_keeps_revocations(seed: int, tmp_path: Path) -> None:
    rng = Random(seed)
    with raft_vault(settings=server_settings(rng)) as vault, postgres() as database:
        set_up(vault, database)
        installation = Installation(vault, rng)
        model = Model(seed, vault, database)
        model.run_phase(5)
        vault.write("sys/audit/file", type="file", options={"file_path": str(tmp_path / "audit.log")})
        recorded = installation.run(vault)
        shutil.copy(tmp_path / "audit.log", tmp_path / "recorded.log")
        policies = read_policies(vault)
        report = rehearse(vault, tmp_path)

        with (
            running_cluster(1, configured(**convert_ttls(vault))) as running,
            contextlib.closing(Api.of_cluster(running)) as cluster,
        ):
            holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
            flags = f"-verify -accepted={tmp_path / 'report/differences.txt'}"
            snapshot = vault.save_snapshot(tmp_path / "final.snap")
            cutover = holdfast.run(f"migrate vault-snapshot {flags} {snapshot}", stdin="\n".join(vault.keys))
            vault.stop()
            holdfast("migrate activate -yes -accept-withheld")
            repeated = installation.run(cluster)

            model.api = cluster
            model.run_phase(5)
            restricted, changed_policies = installation.restrict(cluster)
            revoked = served(repeated) - served(installation.run(cluster))
            revoked = {sent for sent in revoked if not installation.is_granted_only_by_vault(sent, policies)}
            holdfast("migrate deactivate -yes")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")

        vault.start(vault_command())
        rollback = saved.run(vault)
        returned = installation.run(vault)
        rewritten = {name for name, _ in policies.items() - read_policies(vault).items()} - changed_policies
        model.api = vault
        model.lose(is_empty=False)
        model.check()

    different = compare(recorded, repeated)
    counts = Counter[str]()
    for application in report["applications"]:
        counts.update({name: application[name] for name in ("executed", "authorized", "not_covered", "different")})
    print(
        f"seed {seed}: {len(recorded)} requests, {len(served(recorded))} served, {len(different)} differ after the"
        f" cutover, {len(revoked)} revoked; rehearsal: {dict(counts)}"
    )
    problems = [
        *([f"the cutover found more than the rehearsal: {cutover.out[-1500:]}"] if cutover.code else []),
        *(
            f"not predicted: {sent}: {difference}"
            for sent, difference in different.items()
            if find_statuses(report, sent).isdisjoint({"different", "not_covered"})
        ),
        *(
            f"the rollback is incomplete: {item}"
            for item in rollback.findings
            if item.case or item.severity == "failed"
        ),
        *(f"revoked, but works after the rollback: {sent}" for sent in revoked & served(returned)),
        *(f"the rollback changed the untouched policy {name}" for name in rewritten),
        *(
            f"differs after the rollback: {sent}: {difference}"
            for sent, difference in compare(recorded, returned).items()
            if sent.application not in restricted
        ),
    ]
    if problems:
        print(*problems, sep="\n", flush=True)  # a long run shows them before it ends
        pytest.fail("\n".join(problems), pytrace=False)
    assert counts.total() >= len(recorded), "the report omits requests"
    assert counts["not_covered"] <= NOT_COVERED_MAX * len(recorded)
    assert revoked
