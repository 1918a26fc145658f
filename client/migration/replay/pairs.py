"""Reads log files, and reduces the two entries of each request to one."""

from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from holdfast.client.migration.replay.entries import Entry, parse_entry
from holdfast.client.migration.replay.files import READ_ERRORS, STANDARD_INPUT, open_log
from holdfast.client.migration.replay.inventory import Inventory
from holdfast.client.migration.replay.lines import Problem, read_objects
from holdfast.client.migration.replay.report import Report

UNPAIRED_MAX = 10_000
"""The number of entries of each type that wait for the other entry of their request."""


def read_entries(files: Sequence[Path], inventory: Inventory, report: Report) -> Iterator[Entry]:
    """Yield the entries of all files. The report counts them, and names the lines that cannot be read."""
    for file in files:
        name = "standard input" if file == STANDARD_INPUT else str(file)
        damaged = 0
        try:
            with open_log(file) as stream:
                for number, found in read_objects(stream):
                    try:
                        if isinstance(found, Problem):
                            raise ValueError(found.reason)
                        entry = parse_entry(found, inventory)
                    except ValueError as error:
                        if number != damaged:  # the rest of a split line has several objects
                            report.note_unreadable(name, number, str(error))
                        damaged = number
                    else:
                        report.entries += 1
                        yield entry
        except READ_ERRORS:
            report.note_unreadable(name, 0, "the rest of the file is missing or damaged")


def one_per_request(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Yield each response entry, which repeats its request, and each request entry that has no response.

    Rotation can separate the two, and the newer file may be read first.
    """
    requests: OrderedDict[str, Entry] = OrderedDict()
    responses: OrderedDict[str, None] = OrderedDict()
    for entry in entries:
        if entry.is_response:
            if requests.pop(entry.id, None) is None:
                responses[entry.id] = None
                if len(responses) > UNPAIRED_MAX:
                    responses.popitem(last=False)
            yield entry
        elif entry.id in responses:
            del responses[entry.id]
        else:
            if entry.id in requests:  # Vault's own requests have no ID
                yield requests.pop(entry.id)
            requests[entry.id] = entry
            if len(requests) > UNPAIRED_MAX:
                yield requests.popitem(last=False)[1]
    yield from requests.values()
