"""Rehearsal, preflight, cutover and rollback of random Vault installations. Run with `make random-migrations`.

One version of Vault writes the data, and the same or a later one serves it.
"""

import contextlib
import json
import os
import re
import shutil
from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from itertools import combinations_with_replacement
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from support.installations.installation import Installation, server_settings
from support.installations.traffic import Results, Sent
from support.models.rollback_model import Credential, Model, set_up
from support.processes.command import Holdfast, holdfastd, run_cli
from support.processes.running import Running, configured, running_cluster
from support.seeds import select_seeds
from support.servers.postgres import postgres
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault
from support.vault.vault_versions import OLDEST, VERSIONS, VersionedVault, vault_of

from holdfast.server.rollback.report import Report

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault", "initdb")]

SEEDS = select_seeds(1)
_PAIRS = os.environ.get("HOLDFAST_MIGRATION_PAIRS", "1.21-1.21")
PAIRS = list(map("-".join, combinations_with_replacement(VERSIONS, 2))) if _PAIRS == "all" else _PAIRS.split()
_QUERY = re.compile(r"/lookup(-accessor)?$|/hmac/|/ocsp$")
_LISTING = re.compile(r"\w+  verification: listing .*\n")
NOT_COVERED_MAX = 0.05
_HASHED_VALUE = "a rule restricts a value that is not known"
"""No rehearsal can decide such a request, and the seed determines how many there are."""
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


def predicts_claims(report: dict[str, Any], sent: Sent, before: dict[str, Any], after: dict[str, Any]) -> bool:
    """Return whether an identity token only gained a claim with a wildcard, as the rehearsal said of its role."""
    role = sent.path.replace("/token/", "/role/")
    is_reported = any({"templates", role} <= set(map(str, finding.values())) for finding in report["findings"])
    return is_reported and after == before | {"claims": before.get("claims", {}) | {"team": "+"}}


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


def drop_additions(before: Results, after: Results) -> None:
    """Remove what Vault 1.1 did not return: a key's version, a root's chain, and an entity's policies in a renewal."""
    for sent, result in after.items():
        for name in {"key_version", "ca_chain"} - before[sent].keys():
            result.pop(name, None)
        if sent.path == "auth/token/renew-self" and "auth" in result and "auth" in before[sent]:
            result["auth"]["policies"] = before[sent]["auth"]["policies"]  # token_policies must still be equal


def served(results: Results) -> set[Sent]:
    return {sent for sent, result in results.items() if result["status"] < 400}


def read_policies(vault: Api) -> dict[str, str]:
    names = set(vault.list("sys/policies/acl")) - {"root"}
    return {name: vault.read(f"sys/policies/acl/{name}")["policy"] for name in names}


def check_coverage(report: dict[str, Any], recorded: Results) -> Iterator[str]:
    counts = Counter[str]()
    for application in report["applications"]:
        counts.update({name: application[name] for name in ("executed", "authorized", "not_covered", "different")})
    print(f"{len(recorded)} requests, {len(served(recorded))} served; rehearsal: {dict(counts)}")
    groups = [group for application in report["applications"] for group in application["requests"]]
    omitted = [group for group in groups if group["status"] == "not_covered" and _HASHED_VALUE not in group["reason"]]
    if counts.total() < len(recorded) or sum(group["count"] for group in omitted) > NOT_COVERED_MAX * len(recorded):
        yield "the rehearsal omits too many requests"


def import_vault(vault: VersionedVault, running: Running, folder: Path) -> Iterator[str]:
    """Run the preflight and the import. Both must pass with the rehearsal's differences.

    Only the preflight can ask an old Vault which rule decides a list, so those differences are accepted from it.
    """
    holdfast = Holdfast(running, **vault.environment)
    for command in ("preflight", "vault-snapshot -verify"):
        arguments = f"-accepted={folder / 'report/differences.txt'} {vault.save_snapshot(folder / 'final.snap')}"
        result = holdfast.run(f"migrate {command} {arguments}", stdin="\n".join(vault.keys))
        if (command, vault.version) == ("preflight", OLDEST) and (listings := _LISTING.findall(result.out)):
            with (folder / "report/differences.txt").open("a") as accepted:
                accepted.writelines(listings)
            result = holdfast.run(f"migrate {command} {arguments}", stdin="\n".join(vault.keys))
        if result.code:
            yield f"{command} found more than the rehearsal: {result.out[-3000:]} {result.err[-500:]}"


def check_complete(rollback: Report) -> Iterator[str]:
    return (
        f"the rollback is incomplete: {item}" for item in rollback.findings if item.case or item.severity == "failed"
    )


def roll_back_unchanged(vault: VersionedVault, saved: SavedCluster, log: Path) -> Iterator[str]:
    """Roll back a cluster that nobody has changed. Vault's audit log must show no write."""
    start = log.stat().st_size
    yield from check_complete(saved.run(vault))
    requests = [json.loads(line)["request"] for line in log.read_bytes()[start:].splitlines()]
    assert requests
    paths = {request["path"] for request in requests if request["operation"] not in ("read", "list", "help")}
    yield from (f"a rollback without changes wrote {path}" for path in sorted(paths) if not _QUERY.search(path))


def is_listed(credential: Credential, preview: Report) -> bool:
    lost = {item.name for item in preview.findings if item.severity == "not_carried"}
    if credential.kind == "token":
        return "auth/token/create-orphan" in lost
    if credential.kind == "lease":
        return credential.details["lease_id"] in lost
    return f"auth/userpass/users/{credential.details['name']}" in lost


def roll_back(vault: VersionedVault, saved: SavedCluster, model: Model, backup: Path) -> Iterator[str]:
    """Follow the way back. Each of the model's credentials must work, unless the offline preview lists it."""
    preview = saved.list_losses()
    with vault.recovery_mode() as api:
        yield from check_complete(saved.store_renewals(api, backup))
    vault.restart()
    yield from check_complete(saved.run(vault, backup=backup))
    model.api = vault
    yield from (f"lost, but not listed: {item}" for item in model.lose(is_empty=False) if not is_listed(item, preview))
    model.check()


def migrate(vault: VersionedVault, installation: Installation, model: Model, folder: Path) -> Iterator[str]:
    """Go to Holdfast and back, and yield each violation."""
    vault.write("sys/audit/file", type="file", options={"file_path": str(folder / "audit.log")})
    recorded = installation.run(vault)
    shutil.copy(folder / "audit.log", folder / "recorded.log")
    policies = read_policies(vault)
    report = rehearse(vault, folder)
    yield from check_coverage(report, recorded)
    has_way_back = "there is no rollback" not in json.dumps(report)
    assert has_way_back == (vault.version != OLDEST)

    with (
        running_cluster(1, configured(**convert_ttls(vault))) as running,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        yield from import_vault(vault, running, folder)
        if has_way_back:
            cluster.write("sys/import/deactivate")
            yield from roll_back_unchanged(
                vault, SavedCluster.of(running, folder / "same.hfsnap"), folder / "audit.log"
            )
            for path in ("auth/token/create-orphan", "database/creds/app"):  # the model renews these in Holdfast
                vault.backdate_leases(path, timedelta(hours=6))
        vault.stop()
        Holdfast(running)("migrate activate -yes -accept-withheld")
        repeated = installation.run(cluster)
        if vault.version == OLDEST:
            drop_additions(recorded, repeated)
        for sent, difference in compare(recorded, repeated).items():
            if find_statuses(report, sent).isdisjoint({"different", "not_covered"}) and not predicts_claims(
                report, sent, recorded[sent], repeated[sent]
            ):
                yield f"not predicted: {sent}: {difference}"
        model.api = cluster
        model.check()
        if not has_way_back:
            return
        model.run_phase(5)
        restricted, changed_policies = installation.restrict(cluster)
        revoked = served(repeated) - served(installation.run(cluster))
        revoked = {sent for sent in revoked if not installation.is_granted_only_by_vault(sent, policies)}
        assert revoked
        cluster.write("sys/import/deactivate")
        saved = SavedCluster.of(running, folder / "final.hfsnap")

    yield from roll_back(vault, saved, model, folder / "final.snap")
    returned = installation.run(vault)
    yield from (f"revoked, but works after the rollback: {sent}" for sent in revoked & served(returned))
    rewritten = {name for name, _ in policies.items() - read_policies(vault).items()} - changed_policies
    yield from (f"the rollback changed the untouched policy {name}" for name in rewritten)
    for sent, difference in compare(recorded, returned).items():
        if sent.application not in restricted:
            yield f"differs after the rollback: {sent}: {difference}"


@pytest.mark.parametrize("pair", PAIRS)
@pytest.mark.parametrize("seed", SEEDS)
def test_rehearsal_predicts_the_cutover_and_rollback_keeps_revocations(seed: int, pair: str, tmp_path: Path) -> None:
    writer, server = pair.split("-")
    rng = Random(f"{seed} {pair}")
    problems = []
    with vault_of(writer, server_settings(rng)) as vault, postgres() as database:
        set_up(vault, database)
        installation = Installation(vault, rng)
        model = Model(rng.getrandbits(32), vault, database)
        model.run_phase(5)
        vault.upgrade(server)
        for problem in migrate(vault, installation, model, tmp_path):
            print(f"{pair}, seed {seed}: {problem}", flush=True)  # a long run shows it before it ends
            problems.append(problem)
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
