"""The ways to mistype a value of each type, with what the user means. A slip must have that meaning, or be an error."""

import json
from collections.abc import Iterator
from typing import Any, NamedTuple

from support.inputs.empty_values import find_locations, format_location, replaced


class Slip(NamedTuple):
    """A typed value, and its meaning. A duration's is in seconds. None: there is none, so it must be an error."""

    typed: Any
    meant: Any


def pasted(text: str, meant: Any) -> tuple[Slip, ...]:
    """Return a value with what comes along from a file, or from `jq` without `-r`."""
    return tuple(Slip(form.format(text), meant) for form in ("{}\n", "{}\r\n", '"{}"', "'{}'"))


BELOW_A_SECOND = (Slip("500ms", 0.5), Slip("30ms", 0.03), Slip("1ns", 1e-9), Slip("0.5s", 0.5), Slip(0.5, 0.5))
DURATIONS = (
    *BELOW_A_SECOND,
    *(Slip(typed, 5400) for typed in ("1.5h", "1,5h", "1h 30m", "1:30", "90 m", "90min")),
    Slip("2w", 14 * 86_400),
    Slip("2M", None),
    *pasted("2h", 7200),
)
INTEGERS = (Slip(1.5, None), Slip("1.5", None), Slip("010", 10), Slip("2k", 2000), Slip("1,000", 1000), *pasted("3", 3))
BOOLEANS = (
    *(Slip(typed, meant=False) for typed in ("no", "off", "False ")),
    Slip("yes", meant=True),
    Slip(0.5, None),
    *pasted("false", meant=False),
    *pasted("true", meant=True),
)


def is_meant_duration(seconds: float, slip: Slip) -> bool:
    """Return whether a parsed duration is the meant one, apart from a fraction of a second. 0 often means no limit."""
    return slip.meant is not None and seconds > 0 and abs(seconds - slip.meant) < 1


def misspell(name: str) -> tuple[str, ...]:
    """Return a name without its last letter, with that letter twice, and with its last two letters swapped."""
    spellings = (name[:-1], name + name[-1], name[:-2] + name[-2:][::-1])
    return tuple(spelling for spelling in spellings if spelling != name)


def mistype_value(value: Any) -> Iterator[Any]:
    """Yield slips for a JSON value, by its type. Each means that value, or nothing."""
    if isinstance(value, bool):
        yield from (slip.typed for slip in pasted(str(value).lower(), value)[::2])
    elif isinstance(value, int):
        yield value + 0.5
    elif isinstance(value, str):
        yield from (slip.typed for slip in pasted(value, value)[::2])
    elif isinstance(value, list):
        yield json.dumps(value)


def mistype_document(document: Any) -> Iterator[tuple[str, Any]]:
    """Yield a description and the variant for each slip in a value or a name of a JSON document."""
    for location in find_locations(document):
        parent, (*steps, last) = document, location
        for step in steps:
            parent = parent[step]
        value = parent[last]
        values = list(mistype_value(value))
        if type(value) is int:
            is_time = value >= 10**9  # its slip is milliseconds since 1970
            values.append(value * 1000 if is_time else f"{value}h")
        elif isinstance(value, list):
            values.append([json.dumps(value)])
        for typed in values:
            yield f"{format_location(location)}={json.dumps(typed)}", replaced(document, location, typed)
        for spelling in misspell(last) if isinstance(last, str) else ():
            renamed = {spelling if name == last else name: member for name, member in parent.items()}
            yield f"{format_location(location)} as {spelling}", replaced(document, steps, renamed) if steps else renamed
