"""Runs the replication simulation: `make simulate-replication`.

    simulate_replication.py 200          seeds 0 to 199
    simulate_replication.py 500:599      seeds 500 to 599; a single seed also prints its steps
    simulate_replication.py --mutants    finds each of nine known faults from random seeds

The exit code is 1 if a seed violates an invariant, or if no seed finds a mutant.
"""

from __future__ import annotations

import argparse
import gc
import subprocess
import sys
import time
from collections import Counter

from mutants.replication_simulation import EXPECTED_VIOLATIONS, SEEDS_MAX, install


def parse_seeds(text: str) -> range:
    first, separator, last = text.partition(":")
    return range(int(first), int(last) + 1) if separator else range(int(first))


def run_seeds(seeds: range, *, keep_going: bool) -> int:
    from support.replication_sim.run import run_seed

    gc.freeze()
    counts: Counter[str] = Counter()
    began_s, failed, completed = time.process_time(), 0, 0
    for seed in seeds:
        result = run_seed(seed)
        counts += result.counts
        completed += 1
        if result.violation:
            failed += 1
            print(f"seed {seed}: {result.violation}" if keep_going else result.report(), flush=True)
            if not keep_going:
                break
        elif len(seeds) == 1:
            print("\n".join(result.trace))
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    print(f"{completed} seeds, {failed} failed, {(time.process_time() - began_s) / completed:.2f} s of CPU time each")
    return 1 if failed else 0


def find_mutant(name: str, seeds: range) -> int:
    """Run seeds with a mutant until one violates the expected invariant."""
    install(name)
    from support.replication_sim.run import run_seed

    gc.freeze()
    for count, seed in enumerate(seeds, 1):
        result = run_seed(seed)
        if result.violation.partition(":")[0] in EXPECTED_VIOLATIONS[name]:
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
    parser.add_argument("--mutant", choices=EXPECTED_VIOLATIONS, help="search for this mutant")
    arguments = parser.parse_args()
    gc.set_threshold(20_000)
    if arguments.mutants:
        command = [sys.executable, __file__, arguments.seeds, "--mutant"]
        return max(subprocess.run([*command, name], check=False).returncode != 0 for name in EXPECTED_VIOLATIONS)
    if arguments.mutant:
        return find_mutant(arguments.mutant, parse_seeds(arguments.seeds))
    return run_seeds(parse_seeds(arguments.seeds), keep_going=arguments.keep_going)


if __name__ == "__main__":
    sys.exit(main())
