"""Runs the simulations of whole nodes: `make simulate-replication`, `-mistakes`, `-races` and `-credentials`.

    simulate_replication.py 200          seeds 0 to 199
    simulate_replication.py 500:599      seeds 500 to 599; a single seed also prints its steps
    simulate_replication.py --mutants    finds each known fault from random seeds
    simulate_replication.py --scenario mistakes 200     the same in another scenario

The exit code is 1 if a seed violates an invariant, or if no seed finds a mutant.
"""

import argparse
import gc
import importlib
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

from mutants.replication_simulation import EXPECTED_VIOLATIONS, SEEDS_MAX, install

if TYPE_CHECKING:
    from support.virtual.replication_sim.runner import Result

SCENARIOS = {
    "faults": "replication_sim.run",
    "mistakes": "replication_sim.mistakes.run",
    "clocks": "clock_sim.run",
    "ledger": "ledger_sim.run",
    "races": "races.run",
    "stalls": "stall_simulation",
    "members": "members_sim.run",
    "handovers": "handover_simulation",
    "credentials": "credentials_sim.run",
}
"""The module of each scenario."""

PROGRESS_SEEDS = 50
FAILURES_MAX = 5
"""A run takes minutes, so it reports several failures before it stops."""


def parse_seeds(text: str) -> range:
    first, separator, last = text.partition(":")
    return range(int(first), int(last) + 1) if separator else range(int(first))


def load_scenario(scenario: str) -> Callable[[int], Result]:
    """Import a scenario, and with it the product. A mutant must be installed before that."""
    run_seed = importlib.import_module(f"support.virtual.{SCENARIOS[scenario]}").run_seed
    gc.freeze()
    return run_seed


def run_seeds(scenario: str, seeds: range, *, keep_going: bool) -> int:
    run_seed = load_scenario(scenario)
    counts: Counter[str] = Counter()
    began_s, failed, completed = time.process_time(), 0, 0
    for seed in seeds:
        result = run_seed(seed)
        counts += result.counts
        completed += 1
        if result.violation:
            failed += 1
            print(f"seed {seed}: {result.violation}" if keep_going else result.report(), flush=True)
            if failed == FAILURES_MAX and not keep_going:
                break
        elif len(seeds) == 1:
            print("\n".join(result.trace))
        if completed % PROGRESS_SEEDS == 0:
            print(f"{completed} of {len(seeds)} seeds", flush=True)
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    print(f"{completed} seeds, {failed} failed, {(time.process_time() - began_s) / completed:.2f} s of CPU time each")
    return 1 if failed else 0


def find_mutant(scenario: str, name: str, seeds: range) -> int:
    """Run seeds with a mutant until one violates the expected invariant."""
    install(name)
    run_seed = load_scenario(scenario)
    for count, seed in enumerate(seeds, 1):
        result = run_seed(seed)
        if result.violation.partition(":")[0] in EXPECTED_VIOLATIONS[scenario][name]:
            if len(seeds) == 1:
                print("\n".join(result.trace))
            print(f"{name}: found in {count} seeds, by seed {seed}: {result.violation}", flush=True)
            return 0
        if result.violation:
            print(f"{name}: seed {seed} does not count: {result.violation}", flush=True)
    print(f"{name}: SURVIVED {len(seeds)} seeds", flush=True)
    return 1


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seeds", nargs="?", default=str(SEEDS_MAX))
    parser.add_argument("--keep-going", action="store_true", help="run all seeds, and print one line for each failure")
    parser.add_argument("--mutants", action="store_true", help="search for each mutant, in a process of its own")
    parser.add_argument("--mutant", help="search for this mutant of the scenario")
    parser.add_argument("--scenario", choices=SCENARIOS, help="default: faults, and with --mutants all")
    arguments = parser.parse_args()
    gc.set_threshold(20_000)
    if arguments.mutants:
        searches = [
            [sys.executable, __file__, arguments.seeds, "--scenario", scenario, "--mutant", name]
            for scenario, names in EXPECTED_VIOLATIONS.items()
            for name in names
            if arguments.scenario in (None, scenario)
        ]
        return max(subprocess.run(search, check=False).returncode != 0 for search in searches)
    scenario, seeds = arguments.scenario or "faults", parse_seeds(arguments.seeds)
    if not arguments.mutant:
        return run_seeds(scenario, seeds, keep_going=arguments.keep_going)
    if arguments.mutant not in EXPECTED_VIOLATIONS.get(scenario, ()):
        parser.error(f"the scenario {scenario} has no mutant {arguments.mutant}")
    return find_mutant(scenario, arguments.mutant, seeds)


if __name__ == "__main__":
    sys.exit(main())
