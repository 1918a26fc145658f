"""From Vault to Holdfast and back, as the migration guide describes it, with real Vault, HAProxy and PostgreSQL."""

import contextlib
import random
import tempfile
from pathlib import Path

import pytest
from integration.client.migration.test_cutover import Balancer, run
from support.models.rollback_model import ENGINE_USER, Credential, Model, set_up
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.postgres import postgres
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.proto.errors import Unavailable

pytestmark = [pytest.mark.slow, pytest.mark.requires("haproxy", "vault", "initdb")]

CASES = [
    pytest.param(1, 10, False, id="short"),
    *(pytest.param(seed, 80, False, id=f"original-{seed}", marks=pytest.mark.exhaustive) for seed in (2, 3, 4)),
    *(pytest.param(seed, 80, True, id=f"empty-{seed}", marks=pytest.mark.exhaustive) for seed in (5, 6)),
]


def assert_reported(lost: list[Credential], report: dict[str, list[dict[str, str]]]) -> None:
    named = {(finding["kind"], finding["name"]) for finding in report["findings"]}
    for item in lost:
        if item.kind == "lease":
            assert ("lease", item.details["lease_id"]) in named
        elif item.kind == "token":
            assert any(kind == "tokens" and name.startswith("auth/token/create") for kind, name in named)
        elif item.origin == 2:
            assert ("user", f"auth/userpass/users/{item.details['name']}") in named


def interrupt(saved: SavedCluster, vault: RaftVault, seed: int, times: int, *, is_empty: bool) -> None:
    rng = random.Random(seed)
    for _ in range(times):
        with pytest.raises(Unavailable, match="connection was lost"):
            saved.run(vault, is_empty=is_empty, writes=rng.randrange(2, 9))


@pytest.mark.parametrize(("seed", "operations", "is_empty"), CASES)
def test_acknowledged_writes_and_revocations_survive_the_round_trip(seed: int, operations: int, is_empty: bool) -> None:
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-test-")))
        vault, database = stack.enter_context(raft_vault()), stack.enter_context(postgres())
        set_up(vault, database)
        with running_cluster(1) as running:
            balancer = Balancer(folder, vault, running)
            stack.enter_context(run([require("haproxy"), "-f", "haproxy.cfg"], folder))
            eventually((folder / "admin.sock").exists, "HAProxy starts")
            api = stack.enter_context(contextlib.closing(Api(balancer.url, vault.token)))
            model = Model(seed, api, database)
            model.run_phase(operations)

            balancer.set("writes", "paused")
            cut_over(vault, running, folder / "vault.snap")
            balancer.set("backend", "holdfast")
            balancer.set("writes", "open")
            model.run_phase(operations)

            balancer.set("writes", "paused")
            Holdfast(running)("migrate deactivate -yes")
            assert "deactivated" in Holdfast(running)("write -f database/rotate-role/static", code=2)
            saved = SavedCluster.of(running, folder / "final.hfsnap")

        database.sql(f"ALTER ROLE {ENGINE_USER} NOLOGIN")
        if is_empty:
            vault = model.api = stack.enter_context(raft_vault())
        else:
            vault.start(vault_command())
            assert not vault.request("POST", "database/rotate-role/static").ok  # as for a rotation that is overdue
        interrupt(saved, vault, seed, 1 + operations // 10, is_empty=is_empty)
        flags = ("-format=json", *(["-empty"] if is_empty else []))
        if not is_empty:
            failed = [item for item in saved.run(vault).findings if item.severity == "failed"]
            assert {item.kind for item in failed} <= {"lease"}, failed  # a renewal needs the database
        database.sql(f"ALTER ROLE {ENGINE_USER} LOGIN")
        ended = saved.command(vault, *flags)
        assert ended.code == 3, ended
        assert "plaintext-" not in ended.out + ended.err
        assert_reported(model.lose(is_empty=is_empty), ended.json)
        rewritten = {change.kind for change in saved.run(vault, is_empty=is_empty, dry_run=True).changes}
        assert rewritten <= {"database connection", "user"}  # their credentials cannot be compared

        balancer.set("backend", "vault")
        balancer.set("writes", "open")
        model.check()
        for item in model.credentials:
            if item.kind in ("token", "lease") and item.origin == 1 and not (item.is_revoked or is_empty):
                key, path = ("accessor", "auth/token/lookup-accessor")
                key, path = ("lease_id", "sys/leases/lookup") if item.kind == "lease" else (key, path)
                assert vault.write(path, **{key: item.details[key]})["data"]["ttl"] > 4 * 3600
        model.run_phase(operations)
        model.check()
