"""Checks that random histories find known faults of the cloud plugins: `make mutants-cloud-histories`."""

import argparse
import os
import secrets
import sys
import tempfile
from pathlib import Path

from mutants.clouds import DISCARDED_OBLIGATIONS, SKIPPED_REMOVALS, UNCHECKED_RENEWAL
from mutants.run import Copy
from mutants.vault_comparison import SEEDS_MAX, is_found
from support.seeds import SEEDS_VARIABLE

_TESTS = ("--no-skips", "tests/integration/differential/test_cloud_histories.py", "-k")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=secrets.randbelow(10**6), help="default: random")
    first = parser.parse_args().seed
    print(f"searching from SEED={first}", flush=True)
    os.environ[SEEDS_VARIABLE] = f"{first}:{first + SEEDS_MAX - 1}"
    with tempfile.TemporaryDirectory(prefix="holdfast-mutants-") as folder:
        copy = Copy(Path(folder), seeds=0)
        results = [is_found(copy, UNCHECKED_RENEWAL, (*_TESTS, "gcp_login and match_vault"))]
        # The core would otherwise finish the skipped removals later.
        results.append(is_found(copy, SKIPPED_REMOVALS, (*_TESTS, "gcp_engine"), together_with=DISCARDED_OBLIGATIONS))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
