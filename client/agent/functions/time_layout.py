"""Formats a time by one of Go's layouts, which are written as examples: "2006-01-02 15:04:05"."""

import re
from datetime import UTC, datetime

RFC3339 = "2006-01-02T15:04:05Z07:00"

_MONTHS = "January February March April May June July August September October November December"
_DAYS = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday"
_ELEMENT = re.compile(
    r"January|Jan(?![a-z])|Monday|Mon(?![a-z])|MST|2006|002|0[1-6]|15|__2|_2(?!006)|[1-5]|PM|pm"
    r"|[-Z]07(?::00(?::00)?|0000|00)?|[.,](?:0+|9+)(?![0-9])"
)


def format_time(layout: str, unix_s: float) -> str:
    """Format a Unix time in UTC."""
    time = datetime.fromtimestamp(unix_s, UTC)
    month, day = _MONTHS.split()[time.month - 1], _DAYS.split()[time.weekday()]
    day_of_year = time.timetuple().tm_yday
    numbers = {"1": time.month, "2": time.day, "3": time.hour % 12 or 12, "4": time.minute, "5": time.second}
    elements = {
        **{name: str(number) for name, number in numbers.items()},
        **{f"0{name}": f"{number:02}" for name, number in numbers.items()},
        "January": month,
        "Jan": month[:3],
        "Monday": day,
        "Mon": day[:3],
        "MST": "UTC",
        "2006": f"{time.year:04}",
        "06": f"{time.year % 100:02}",
        "002": f"{day_of_year:03}",
        "__2": f"{day_of_year:3}",
        "_2": f"{time.day:2}",
        "15": f"{time.hour:02}",
        "PM": "PM" if time.hour >= 12 else "AM",
        "pm": "pm" if time.hour >= 12 else "am",
    }

    def expand(match: re.Match[str]) -> str:
        element = match[0]
        if element in elements:
            return elements[element]
        if element[0] in "-Z":
            return "Z" if element[0] == "Z" else f"+00{element[3:]}"
        fraction = element[0] + f"{time.microsecond:06}000"[: len(element) - 1]
        return fraction if element[1] == "0" else fraction.rstrip("0").rstrip(".,")

    return _ELEMENT.sub(expand, layout)
