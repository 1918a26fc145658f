"""Prints the failures of a comparison, and exits with 1 if there are any.

The comparison runs in a network namespace that has only loopback, because the provider, Vault and Holdfast have default
endpoints at cloud providers.
"""

import argparse
import os
import random
import subprocess
import sys
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path

from support.pytest_plugins.prerequisites import require
from support.terraform.cases import BATCHES, Table, generate_cases
from support.terraform.comparison import compare
from support.terraform.workspace import Workspace

_ISOLATED = "HOLDFAST_TESTS_ISOLATED_PID"


def isolate() -> None:
    """Run this program again in a new network namespace, as the same user."""
    if os.environ.get(_ISOLATED) != str(os.getpid()):
        user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
        command = [require("unshare"), *user, "--net", *sys.orig_argv]
        os.execve(command[0], command, os.environ | {_ISOLATED: str(os.getpid())})
    subprocess.run([require("ip"), "link", "set", "lo", "up"], check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="*", default=["*"], help="resource types, without vault_")
    parser.add_argument("--batch", choices=BATCHES, action="append")
    parser.add_argument("--sample", type=int, help="compare one random case each of this many random types")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", type=Path, help="keep the workspaces in this new folder")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="holdfast-test-") as temporary:
        folder = (options.keep or Path(temporary)).absolute()
        folder.mkdir(exist_ok=options.keep is None)
        table, schemas = Table.load(), Workspace(folder / "schema", {}).schemas()
        failures = [f"vault_{kind} is neither compared nor excluded" for kind in table.unlisted(schemas)]
        cases = [
            case
            for case in generate_cases(table, schemas)
            if any(fnmatchcase(case.kind, pattern) for pattern in options.patterns)
        ]
        batches = {name: [case for case in cases if case.batch == name] for name in options.batch or BATCHES}
        if options.sample:
            random.Random(options.seed).shuffle(cases)
            batches = {
                "sample": list({case.kind: case for case in cases if not case.overrides.separate}.values())[
                    : options.sample
                ]
            }
        batches = {name: batch for name, batch in batches.items() if batch}
        assert batches, "no resource type matches"
        for name, batch in batches.items():
            (folder / name).mkdir()
            failures += compare(batch, folder / name)
    print(*failures, f"{sum(map(len, batches.values()))} cases, {len(failures)} failures", sep="\n")
    return bool(failures)


if __name__ == "__main__":
    isolate()
    sys.exit(main())
