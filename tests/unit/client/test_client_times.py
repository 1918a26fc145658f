"""Time formats on the command line."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from holdfast.client.cli.commands.audit_search import search
from holdfast.client.cli.input.times import parse_time
from holdfast.client.local_errors import LocalError

NOW = datetime(2026, 3, 22, 15, 5, tzinfo=UTC)


@pytest.fixture(autouse=True)
def in_new_york() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EST5EDT,M3.2.0,M11.1.0")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    "text",
    [
        "2026-03-22T13:05:00Z",
        "2026-03-22t13:05:00.000000000z",
        "2026-03-22T14:05:00+01:00",
        "2026-03-22 14:05 +0100",
        "2026-03-22 13:05 UTC",
        "2026-03-22 13:05:00 +0000 UTC",
        "2026-03-22 14:05 Europe/Paris",
        "2026-03-22 09:05",
        "09:05",
        "13:05Z",
        "18:35 Asia/Kolkata",
        "2h ago",
        "1h 60m ago",
        "-2h",
        "120m",
        "2 hours ago",
        "1 hr 60 mins ago",
        "@1774184700",
    ],
)
def test_common_time_formats_parse_to_same_instant(text: str) -> None:
    assert parse_time(text, NOW, field="-at") == datetime(2026, 3, 22, 13, 5, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "sent"), [("1h ago", "1h ago"), ("90m", "90m"), ("2026-03-22 09:05", "2026-03-22T13:05:00Z")]
)
def test_a_search_sends_a_local_time_with_its_zone_and_a_duration_unchanged(text: str, sent: str) -> None:
    parameters = search.make_context("search", [f"--start={text}", f"--end={text}"]).params
    assert parameters["start"] == parameters["end"] == sent


@pytest.mark.parametrize(
    "text",
    [
        "",
        "yesterday",
        "90",
        "1 2h",
        "999999999999d",
        "0001-01-01T00:00:00Z",
        "2026-03-22 14:05 CST",
        "14:05 Mars/Olympus",
        "2025-10-26 02:30 Europe/Paris",
        "2025-11-02 01:30",
    ],
)
def test_unknown_and_ambiguous_times_are_rejected(text: str) -> None:
    with pytest.raises(LocalError, match="-at"):
        parse_time(text, NOW, field="-at")


def test_hour_24_is_the_end_of_today() -> None:
    assert parse_time("24:00Z", NOW, field="-at") == datetime(2026, 3, 23, tzinfo=UTC)
