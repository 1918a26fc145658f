"""Runs scenarios from the Raft paper and thesis (tests/simulation/scripts) on the product's consensus machine.

Each script has the expected trace, message by message. HOLDFAST_REWRITE_SCRIPTS=1 regenerates the traces; review the
diff before you commit it. Explicit expectations are checked in both modes.
"""

import os
from pathlib import Path

import pytest
from support.golden.script import Mismatch, parse, play, render

SCRIPTS = sorted((Path(__file__).parent / "scripts").glob("*.txt"))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_scenario_matches_its_script(path: Path) -> None:
    play(path, rewrite=bool(os.environ.get("HOLDFAST_REWRITE_SCRIPTS")))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_every_script_has_description_and_named_expectation(path: Path) -> None:
    """A trace alone could be regenerated without review."""
    text = path.read_text()
    assert text.startswith("# ")
    assert "\nexpect " in text
    assert render(parse(text)) == text


def test_scenario_mismatch_is_reported_and_can_be_rewritten(tmp_path: Path) -> None:
    script = tmp_path / "scene.txt"
    script.write_text("# A scene.\nnodes a b c\ncampaign a\n    a: something else\nexpect a role=follower\n")
    with pytest.raises(Mismatch, match=r"scene\.txt:3"):
        play(script, rewrite=False)
    play(script, rewrite=True)
    assert "a -> b  PreVote term=1 last=1@0" in script.read_text()
    play(script, rewrite=False)


def test_expectations_are_checked_in_rewrite_mode(tmp_path: Path) -> None:
    script = tmp_path / "scene.txt"
    script.write_text("# A scene.\nnodes a b c\nexpect a role=leader\n")
    with pytest.raises(AssertionError, match="a has role=follower"):
        play(script, rewrite=True)
