"""Checks that random histories find known faults in logins and tokens: `make mutants-histories`.

Each mutant goes into a copy of the tree. A seed finds it if the seed fails with the mutant and passes without it.
"""

import argparse
import os
import secrets
import sys
import tempfile
from contextlib import nullcontext
from pathlib import Path

from mutants.catalogue import MUTANTS
from mutants.mutant import Mutant
from mutants.run import BASELINE_TIMEOUT_S, ROOT, Copy
from support.seeds import SEEDS_VARIABLE

NAMES = (
    "logins_without_groups_keep_memberships",
    "logins_drop_ldap_groups_without_groupattr",
    "permissions_role_token_inherits_cidrs",
)
SEEDS_MAX = 200

_TESTS = ("--no-skips", "tests/integration/differential/test_histories.py", "-k", "not transit")
_NODE_MODULES = "tests/clients/node/node_modules"


def is_found(
    copy: Copy,
    mutant: Mutant,
    tests: tuple[str, ...] = _TESTS,
    *,
    options: tuple[str, ...] = (),
    together_with: Mutant | None = None,
) -> bool:
    """Run seeds until one fails, and print the result. options: for pytest, with and without the mutant."""
    with copy.mutated(mutant), copy.mutated(together_with) if together_with else nullcontext():
        test = copy.first_failure((*options, *tests), BASELINE_TIMEOUT_S)
    if not test:
        print(f"{mutant.name}: SURVIVED {SEEDS_MAX} seeds", flush=True)
        return False
    if copy.first_failure((*options, test)):
        print(f"{mutant.name}: NO VERDICT, because {test} also fails without it:\n{copy.output}", flush=True)
        return False
    print(f"{mutant.name}: found by {test.rpartition('::')[2]}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=secrets.randbelow(10**6), help="default: random")
    first = parser.parse_args().seed
    print(f"searching from SEED={first}", flush=True)
    os.environ[SEEDS_VARIABLE] = f"{first}:{first + SEEDS_MAX - 1}"
    mutants = {mutant.name: mutant for mutant in MUTANTS}
    with tempfile.TemporaryDirectory(prefix="holdfast-mutants-") as folder:
        copy = Copy(Path(folder), seeds=0)
        (copy.root / _NODE_MODULES).symlink_to(ROOT / _NODE_MODULES)
        results = [is_found(copy, mutants[name]) for name in NAMES]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
