"""Runs the cases in a network that has only loopback, because an empty address means a default one.

PYTHONPATH=tests unshare --map-root-user --net python -m support.command_values {holdfast,vault} [-h]
"""

import argparse
import re
import sys
import tempfile
import zlib
from collections import Counter
from pathlib import Path

from support.command_values import site


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=["holdfast", "vault"], help="`holdfast`, or `holdfast-vault` beside Vault's")
    parser.add_argument("--one-in", type=int, default=1, metavar="N", help="run a sample of one case in N")
    parser.add_argument("--only", default="", metavar="PATTERN", help="run the lines that match, beside any sample")
    options = parser.parse_args()
    site.require_own_network()

    def is_selected(line: str) -> bool:
        is_sampled = zlib.crc32(line.encode()) % options.one_in == 0 and (options.one_in > 1 or not options.only)
        return is_sampled or bool(options.only and re.search(options.only, line))

    counts = Counter[str]()
    with tempfile.TemporaryDirectory() as directory:
        if options.part == "holdfast":
            from support.command_values.sweep import sweep

            problems = sweep(Path(directory), lambda case: is_selected(str(case.varied)), counts)
        else:
            from support.command_values.beside_vault import compare

            problems = compare(Path(directory), is_selected, counts)
        for problem in problems:
            counts["problems"] += 1
            print(problem, flush=True)
    print(", ".join(f"{name}: {count}" for name, count in counts.items()))
    return bool(counts["problems"]) or not counts.total()


if __name__ == "__main__":
    sys.exit(main())
