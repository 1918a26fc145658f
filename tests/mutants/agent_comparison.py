"""Checks that random configurations find known faults of the agent: `make mutants-agent`."""

import argparse
import os
import secrets
import sys
import tempfile
from pathlib import Path

from mutants.agent import MUTANTS, SHARED_OUTAGE
from mutants.run import Copy
from mutants.vault_comparison import SEEDS_MAX, is_found
from support.seeds import SEEDS_VARIABLE

_FILE = "tests/integration/client/agent/test_agent_over_time_against_vault.py"
_COMPARISON = ("--no-skips", f"{_FILE}::test_unreachable_database_stops_no_other_credential")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=secrets.randbelow(10**6), help="default: random")
    first = parser.parse_args().seed
    print(f"searching from SEED={first}", flush=True)
    os.environ[SEEDS_VARIABLE] = f"{first}:{first + SEEDS_MAX - 1}"
    with tempfile.TemporaryDirectory(prefix="holdfast-mutants-") as folder:
        copy = Copy(Path(folder), seeds=0)
        results = [is_found(copy, SHARED_OUTAGE, _COMPARISON, options=("-m", "exhaustive"))]
        results += [is_found(copy, mutant, mutant.tests) for mutant in MUTANTS]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
