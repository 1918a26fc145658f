"""Every planted bug has a test of its effect, so that CI notices a patch that still applies but does nothing."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from mutants.catalogue import MUTANTS

from holdfast.chaos import patched_source
from holdfast.chaos.bugs import BUGS

ROOT = Path(__file__).resolve().parents[3]

_WORKER_SIMULATION = (
    "tests/simulation/test_follower_writes_simulation.py::test_killed_paused_and_partitioned_workers_are_safe"
)
"""All its seeds, because each change to the product changes which of them expose a bug."""

_KILLED_BY = {mutant.name: mutant.tests for mutant in MUTANTS}

FAILING_TESTS = {
    "ready-without-audit": _KILLED_BY["ready_without_audit"][0],
    "stay-unready": _KILLED_BY["audit_recovery_needs_traffic"][0],
    "count-sealed-voters": _KILLED_BY["tolerance_counts_sealed_voters"][0],
    "outlive-lease": "tests/unit/core/leases/test_core_leases.py::test_credential_is_revoked_at_lease_expiry",
    "forget-unsent": _KILLED_BY["unsent_is_thrown_away"][0],
    "decrypt-with-wrong-name": "tests/unit/cluster/replication/test_replication_readiness.py"
    "::test_the_check_reads_every_record_once_and_yields_between_pages",
    "ignore-slow-disk": "tests/unit/cluster/raft/test_raft_distance_and_slow_disks.py"
    "::test_slow_leader_hands_over_and_its_successor_pauses",
    "trust-one-clock": "tests/simulation/test_clock_simulation.py::test_hold_survives_elections_and_restarts",
    "worker-skips-barrier": _WORKER_SIMULATION,
    "worker-drops-backlog": _WORKER_SIMULATION,
}
"""Bugs whose effect would take real nodes long to show, each with an in-process test that it must break."""


def test_every_bug_has_a_test_of_its_effect() -> None:
    tests = re.findall(r"^def test_(\w+)", Path(__file__).with_name("test_chaos_bugs.py").read_text(), re.MULTILINE)
    untested = {bug for bug in BUGS if not any(test.startswith(bug.replace("-", "_")) for test in tests)}
    assert untested == FAILING_TESTS.keys()


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.parametrize("bug", FAILING_TESTS)
def test_bug_breaks_the_behavior_that_it_names(bug: str, tmp_path: Path) -> None:
    source = patched_source.copy(tmp_path, BUGS[bug].patches, f"bug.{bug}")
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-xq", "--tb=line", "-p", "no:cacheprovider", FAILING_TESTS[bug]],
        env={**os.environ, "PYTHONPATH": str(source)},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert run.returncode == pytest.ExitCode.TESTS_FAILED, run.stdout + run.stderr
    assert re.search(r"\.py:\d+: (AssertionError|assert )", run.stdout), run.stdout  # not a crash in the patch
