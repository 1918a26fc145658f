"""A slip in any setting of node.yaml has the meant value, or stops the node."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from support.inputs import slips
from support.inputs.empty_values import Location, format_location, replaced
from support.inputs.node_settings import NODE_YAML, find_settings
from support.inputs.slips import Slip

from holdfast.common.durations import seconds
from holdfast.server import config, config_file
from holdfast.server.config import ConfigError, NodeConfig

MARK = "the-typed-value"
IN_WHOLE_SECONDS = {("max_lease_ttl",): config.longest_ttl_s, ("default_lease_ttl",): config.default_ttl_s}
"""The functions from which a node gets these settings."""

SETTINGS = [(location, kind) for location, kind in find_settings() if location[0] != "initialize"]


def load(location: Location, typed: str) -> NodeConfig | None:
    """Load a file with a value as it is typed there. Return None if that fails."""
    text = yaml.dump(replaced(NODE_YAML, location, MARK), Dumper=yaml.CSafeDumper).replace(MARK, typed)
    try:
        return config_file.parse(text, Path("/etc/holdfast/node.yaml"), warn=lambda _: None)
    except ConfigError:
        return None


def find_accepted(kinds: set[str], typed: tuple[Slip, ...]) -> Iterator[tuple[str, Slip, Any]]:
    """Yield each slip that a setting of these types accepts, with its value."""
    locations = [location for location, kind in SETTINGS if kind == kinds]
    assert locations
    for location in locations:
        for slip in typed:
            if (loaded := load(location, str(slip.typed))) is None:
                continue
            value = msgspec.to_builtins(loaded)
            for step in location:
                value = value[step]
            yield format_location(location), slip, IN_WHOLE_SECONDS.get(location, lambda _, value=value: value)(loaded)


def test_duration_is_the_meant_one_or_an_error() -> None:
    typed = (*slips.DURATIONS, Slip("23:00", None), Slip("010", 10))
    accepted = list(find_accepted({"str", "int", "float"}, typed))
    assert len(accepted) > 20
    wrong = [(name, slip) for name, slip, value in accepted if not slips.is_meant_duration(seconds(value), slip)]
    assert not wrong


def test_integer_is_the_meant_one_or_an_error() -> None:
    typed = (*slips.INTEGERS, Slip("1:30", None))
    assert not [(name, slip) for name, slip, value in find_accepted({"int"}, typed) if value != slip.meant]


def test_list_in_quotes_is_an_error() -> None:
    assert not list(find_accepted({"list"}, (Slip("""'["10.0.0.1","10.0.0.2"]'""", None),)))


@pytest.mark.parametrize("typed", ["30", "'30'", "30m"])
def test_retention_that_would_delete_the_daily_snapshots_is_an_error(typed: str) -> None:
    assert load(("snapshots", "keep_for"), "30d") is not None
    assert load(("snapshots", "keep_for"), typed) is None


def test_misspelled_name_is_an_error() -> None:
    names = {location for location, _ in SETTINGS}
    misspelled = [(*location[:-1], slips.misspell(location[-1])[0]) for location in names]
    assert not [location for location in misspelled if location not in names and load(location, "1") is not None]
