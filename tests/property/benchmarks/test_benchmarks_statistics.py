"""The benchmarks' latency histograms and arrival schedules."""

from itertools import pairwise, takewhile
from random import Random

from hypothesis import given
from hypothesis import strategies as st

from holdfast.benchmarks.histogram import Histogram, bucket_of, highest_in
from holdfast.benchmarks.load import due_times_ns

NANOSECONDS = st.integers(min_value=0, max_value=10**13)


@given(NANOSECONDS)
def test_histogram_bucket_error_is_at_most_0_8_percent(value: int) -> None:
    highest = highest_in(bucket_of(value))
    assert value <= highest <= value * 1.008
    assert bucket_of(highest) == bucket_of(value) != bucket_of(highest + 1)


@given(st.lists(NANOSECONDS, min_size=1), st.integers(min_value=0, max_value=1000))
def test_percentile_matches_sorted_values_within_precision(values: list[int], thousandths: int) -> None:
    exact = sorted(values)[max(0, -(-thousandths * len(values) // 1000) - 1)]
    assert exact <= Histogram.of(values).percentile_ns(thousandths / 1000) <= exact * 1.008


@given(st.lists(NANOSECONDS), st.lists(NANOSECONDS))
def test_merged_histograms_equal_single_histogram(left: list[int], right: list[int]) -> None:
    both = Histogram.of(left) + Histogram.of(right)
    assert both == Histogram.of(left + right)
    assert len(both) == len(left) + len(right) == sum(count for _, count in both.buckets())


@given(st.integers(), st.floats(min_value=1, max_value=1000), st.floats(min_value=0.01, max_value=5))
def test_request_schedule_is_ordered_and_within_duration(seed: int, per_second: float, seconds: float) -> None:
    due = list(due_times_ns(per_second, seconds, Random(seed).random))
    assert all(earlier <= later for earlier, later in pairwise(due))
    assert all(0 <= at <= seconds * 1e9 for at in due)
    longer = due_times_ns(per_second, seconds * 2, Random(seed).random)
    assert list(takewhile(lambda at: at < seconds * 1e9, longer)) == due


@given(st.integers(min_value=0, max_value=2**32))
def test_scheduled_request_count_matches_rate(seed: int) -> None:
    expected = 100 * 100
    counted = sum(1 for _ in due_times_ns(100, 100, Random(seed).random))
    assert abs(counted - expected) < 8 * expected**0.5  # eight standard deviations of a Poisson process
