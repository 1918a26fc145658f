"""An empty or mistyped setting stops the agent or causes a warning that names it."""

import json
from collections.abc import Mapping
from typing import Any

import pytest
from support.inputs import slips
from support.inputs.empty_values import BLANK, EMPTY, Location, format_location, replaced

from holdfast.client.agent.blocks import Block, Setting
from holdfast.client.agent.login import _METHODS
from holdfast.client.agent.settings import parse_files

CONFIG = {
    "vault": {"retry": {}},
    "auto_auth": {
        "method": {"type": "token_file", "config": {}},
        "sink": {"type": "file", "config": {"path": "token"}},
    },
    "template": {"contents": "text", "destination": "out", "exec": {}, "wait": {}},
    "template_config": {},
    "env_template": {"NAME": {"contents": "text"}},
    "exec": {"command": ["app"]},
    "cache": {"persist": {"type": "kubernetes", "path": "cache"}},
    "api_proxy": {},
    "listener": {"type": "tcp", "tls_cert_file": "a.crt", "tls_key_file": "a.key", "agent_api": {}, "proxy_api": {}},
}
"""Has every block."""


def find_blocks(document: Mapping[str, Any], location: Location = ()) -> list[Location]:
    nested = [find_blocks(block, (*location, name)) for name, block in document.items() if isinstance(block, dict)]
    return [location, *(found for locations in nested for found in locations)]


def find_settings(monkeypatch: pytest.MonkeyPatch) -> list[Location]:
    """Return the location of each setting that the parser asks a block for, and of each method's settings."""
    marked = CONFIG
    blocks = [location for location in find_blocks(CONFIG) if location != ("env_template",)]
    for number, location in enumerate(blocks):
        marked = replaced(marked, (*location, "block_number"), number)
    found: list[Location] = []
    read = Block.settings

    def record(block: Block, known: Mapping[str, Setting]) -> dict[str, Any]:
        number = read(block, {"block_number": ("number", int)})["number"]
        found.extend((*blocks[number], key) for key in known)
        return read(block, known)

    with monkeypatch.context() as patch:
        patch.setattr(Block, "settings", record)
        parse_files({"": json.dumps(marked)})
    of_methods = {name for method in _METHODS.values() for name in (*method.optional, *method.required)}
    return found + [("auto_auth", "method", "config", name) for name in sorted(of_methods)]


def test_complete_configuration_has_no_warning() -> None:
    settings = parse_files({"": json.dumps(CONFIG)})
    assert (settings.problems, settings.warnings) == ([], [])


@pytest.mark.parametrize("value", EMPTY + BLANK, ids=json.dumps)
def test_every_empty_setting_is_reported(value: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    locations = find_settings(monkeypatch)
    assert {("template", "sandbox_path"), ("auto_auth", "sink", "wrap_ttl")} <= set(locations)
    silent = []
    for location in locations:
        settings = parse_files({"": json.dumps(replaced(CONFIG, location, value))})
        if not settings.problems and not any(f"{location[-1]} is empty" in warning for warning in settings.warnings):
            silent.append(format_location(location))
    assert not silent


@pytest.mark.parametrize(
    ("location", "value"),
    [
        (("listener", "tls_require_and_verify_client_cert"), ""),
        (("auto_auth", "sink", "wrap_ttl"), ""),
        (("auto_auth", "method", "config", "secret_id_response_wrapping_path"), ""),
        (("template", "sandbox_path"), ""),
        (("template", "function_denylist"), [""]),
    ],
)
def test_empty_restriction_stops_the_agent(location: Location, value: Any) -> None:
    (problem,) = parse_files({"": json.dumps(replaced(CONFIG, location, value))}).problems
    assert f"{location[-1]} is empty" in problem


@pytest.mark.parametrize(
    "location",
    [
        ("listener", "tls_require_and_verify_client_certs"),
        ("auto_auth", "sink", "wrapTTL"),
        ("auto_auth", "method", "config", "secret_id_response_wraping_path"),
    ],
)
def test_misspelled_restriction_stops_the_agent(location: Location) -> None:
    (problem,) = parse_files({"": json.dumps(replaced(CONFIG, location, "1"))}).problems
    assert "did you mean" in problem


def test_another_empty_setting_still_starts_the_agent() -> None:
    settings = parse_files({"": json.dumps(replaced(CONFIG, ("template", "user"), ""))})
    assert not settings.problems
    assert len(settings.warnings) == 1


def is_reported(location: Location, value: Any) -> bool:
    settings = parse_files({"": json.dumps(replaced(CONFIG, location, value))})
    return bool(settings.problems or settings.warnings)


def test_every_misspelled_setting_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    known = {one for one in find_settings(monkeypatch) if one[:3] != ("auto_auth", "method", "config")}  # `Login` warns
    misspelled = {(*location[:-1], slips.misspell(location[-1])[1]) for location in known} - known
    assert not [format_location(location) for location in misspelled if not is_reported(location, "1")]


def test_every_mistyped_duration_is_the_meant_one_or_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def parse(location: Location, value: Any) -> str:
        return repr(parse_files({"": json.dumps(replaced(CONFIG, location, value))}))

    durations = [one for one in find_settings(monkeypatch) if is_reported(one, "soon") and not is_reported(one, "2h")]
    durations = [one for one in durations if parse(one, "2h") != parse(one, "3h")]
    assert ("auto_auth", "sink", "wrap_ttl") in durations
    assert not [
        f"{format_location(location)}={slip.typed!r}"
        for location in durations
        for slip in slips.DURATIONS
        if not is_reported(location, slip.typed)
        and parse(location, slip.typed) not in ({parse(location, f"{slip.meant:.9f}s")} - {parse(location, "0s")})
    ]
