"""Lists and runs the rows of `release_parts.GENERATED` for the Makefile.

    python -m tiers.generated --names | --describe | NAME

make passes the variables of its command line in the environment.
"""

import os
import subprocess
import sys
from collections.abc import Mapping

from tiers.release_parts import GENERATED, GeneratedTest


def describe(test: GeneratedTest) -> str:
    variables = " ".join(f"{name}={value}" for name, value in test.defaults.items())
    return f"{test.description} [{variables}]" if variables else test.description


def plan_runs(test: GeneratedTest, environment: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the variables of each run. A command that takes one SEED runs once for each of the `SEEDS`."""
    variables = {name: environment.get(name) or str(default) for name, default in test.defaults.items()}
    seeds = environment.get("SEEDS", "")
    if not seeds or "SEEDS" in variables:
        return [variables]
    if "SEED" not in variables:
        print(f"SEEDS={seeds} has no effect: this test takes no seeds.", file=sys.stderr)
        return [variables]
    first, _, last = (seeds if ":" in seeds else f"1:{seeds}").partition(":")
    if not (first.isdigit() and last.isdigit() and int(first) <= int(last)):
        raise SystemExit(f"SEEDS={seeds} selects no seed. Write the first and the last, as in SEEDS=17:19.")
    return [{**variables, "SEED": str(seed)} for seed in range(int(first), int(last) + 1)]


def run(test: GeneratedTest) -> int:
    command = test.command.replace("$PYTEST", os.environ["PYTEST"])  # TEST_FLAGS can contain quotes
    for variables in plan_runs(test, os.environ):
        with subprocess.Popen(command, shell=True, env={**os.environ, **variables}) as process:
            try:
                process.wait()
            except KeyboardInterrupt:  # the command got the signal too, and may have nodes to stop
                process.wait()
                return 130
        if process.returncode:
            return process.returncode
    return 0


def main(argument: str) -> int:
    if argument == "--names":
        print(*GENERATED)
    elif argument == "--describe":
        for name, test in GENERATED.items():
            print(f"  {name:24} {describe(test)}")
    else:
        return run(GENERATED[argument])
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
