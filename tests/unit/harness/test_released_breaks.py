"""Which entries of the change log excuse a missing name of the last release."""

import pytest
from support.released import LAST_RELEASE, api_surface, surface
from support.released.breaks import find_unannounced

COMMAND, FLAG = "command holdfast kv undo", "flag holdfast kv undo --force"


@pytest.mark.parametrize(
    ("missing", "changelog", "unannounced"),
    [
        ({FLAG}, "`-force` is removed.", []),
        ({FLAG}, "--force is removed.", [FLAG]),
        ({FLAG}, "`--force-all` and `force` are removed.", [FLAG]),
        ({FLAG}, f"## {LAST_RELEASE}\n`--force` is new.", [FLAG]),
        ({FLAG}, "`kv undo` is faster.", [FLAG]),
        ({COMMAND, FLAG}, "`holdfast kv undo` is removed.", []),
        ({COMMAND, FLAG}, "`--force` is removed.", [COMMAND]),
    ],
)
def test_missing_name_needs_backticks_above_the_last_release(
    missing: set[str], changelog: str, unannounced: list[str]
) -> None:
    assert find_unannounced(surface.name_missing(missing), changelog) == unannounced


def test_route_may_be_named_without_its_mount() -> None:
    released = "vault /v1/pki/roles/{} POST: ttl ou\nvault /v1/pki/tidy/{} GET:"
    missing = api_surface.find_missing(released, {"vault /v1/pki/roles/{} POST": {"ttl"}})
    assert find_unannounced(missing, "") == ["vault /v1/pki/roles/{} POST: ou", "vault /v1/pki/tidy/{} GET"]
    assert find_unannounced(missing, "`tidy/NAME` and `ou` are removed.") == []
