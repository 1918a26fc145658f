"""A latency histogram with logarithmic buckets, like HdrHistogram.

It covers nanoseconds to hours in a few kilobytes with an error of at most 0.8 %. Histograms can be added.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

_PRECISION_BITS = 7
"""Each power of two is divided into 2**7 buckets."""


def bucket_of(value: int) -> int:
    """Return the bucket index of a non-negative value. The mapping is monotonic."""
    shift = max(0, value.bit_length() - _PRECISION_BITS - 1)
    return (shift << _PRECISION_BITS) + (value >> shift)


def highest_in(bucket: int) -> int:
    """Return the largest value that falls into a bucket."""
    shift = max(0, (bucket >> _PRECISION_BITS) - 1)
    return (((bucket - (shift << _PRECISION_BITS)) + 1) << shift) - 1


class Histogram:
    """Counts of latencies in nanoseconds."""

    def __init__(self, counts: Mapping[int, int] | None = None) -> None:
        self._counts = Counter(counts or {})

    @classmethod
    def of(cls, values_ns: Iterable[int]) -> Histogram:
        """Build a histogram from values."""
        return cls(Counter(map(bucket_of, values_ns)))

    @classmethod
    def from_buckets(cls, buckets: Iterable[tuple[int, int]]) -> Histogram:
        """Build a histogram from the result of `buckets`."""
        return cls({bucket_of(highest): count for highest, count in buckets})

    def __len__(self) -> int:
        return self._counts.total()

    def __add__(self, other: Histogram) -> Histogram:
        return Histogram(self._counts + other._counts)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Histogram) and self._counts == other._counts

    __hash__ = None  # type: ignore[assignment]  # it compares by its content

    def percentile_ns(self, share: float) -> int:
        """Return the nearest-rank percentile, or 0 if the histogram is empty. `share` is between 0 and 1."""
        rank = max(1, -(-round(share * 1_000_000) * len(self) // 1_000_000))
        seen = 0
        for bucket in sorted(self._counts):
            seen += self._counts[bucket]
            if seen >= rank:
                return highest_in(bucket)
        return 0

    def percentile_ms(self, share: float) -> float:
        """Return the nearest-rank percentile in milliseconds."""
        return self.percentile_ns(share) / 1e6

    def buckets(self) -> list[tuple[int, int]]:
        """Return (upper bound in nanoseconds, count) for each non-empty bucket, in ascending order."""
        return [(highest_in(bucket), self._counts[bucket]) for bucket in sorted(self._counts)]
