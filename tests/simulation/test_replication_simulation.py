"""Two clusters with the production code of feed, copy, epochs and promotion, through random faults in virtual time: see
`support/replication_story.py`. For more lives: `PYTHONPATH=tests python tests/simulation/test_replication_simulation.py
0 100`."""

import logging
import os
import sys

import pytest
import structlog
from support.replication_story import story
from support.virtual_time import run_in_virtual_time


def live(first: int, last: int, *, steps: int = 14) -> None:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    try:
        for seed in range(first, last):
            try:
                seen = run_in_virtual_time(story(seed, steps=steps))
            except AssertionError as error:
                raise AssertionError(f"life {seed} of {steps} steps: {error}") from error
            if __name__ == "__main__":
                sys.stdout.write(f"{seed}: {dict(seen)}\n")
    finally:
        structlog.reset_defaults()


def test_nothing_is_lost_that_was_reported_as_replicated_and_what_was_not_sent_is_kept() -> None:
    live(0, 1, steps=10)


@pytest.mark.slow
def test_many_lives() -> None:
    live(100, 100 + int(os.environ.get("LIVES", "20")))


if __name__ == "__main__":
    live(int(sys.argv[1]), int(sys.argv[2]))
