"""A development node puts the user's stored tokens back."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from holdfast.server.dev_token import stored_token


@pytest.fixture
def stored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("VAULT_CONFIG_PATH", raising=False)
    (tmp_path / ".vault-token").write_text("production\n")
    return tmp_path / ".vault-token"


def test_files_are_as_before_afterwards(stored: Path) -> None:
    with stored_token("dev", pytest.fail):
        assert stored.read_text() == stored.with_name(".holdfast-token").read_text() == "dev"
        assert {path.stat().st_mode & 0o777 for path in stored.parent.iterdir()} == {0o600}
    assert {path.name: path.read_text() for path in stored.parent.iterdir()} == {".vault-token": "production\n"}


def test_later_login_is_kept(stored: Path) -> None:
    with stored_token("dev", pytest.fail):
        stored.write_text("staging")
    assert stored.read_text() == "staging"


@pytest.mark.parametrize("first_stops", [True, False], ids=["overlap", "crash"])
def test_second_node_puts_back_what_the_first_replaced(stored: Path, first_stops: bool) -> None:
    with ExitStack() as first:
        first.enter_context(stored_token("first", pytest.fail))
        with stored_token("second", pytest.fail):
            if first_stops:
                first.close()
            assert stored.read_text() == "second"
        assert stored.read_text() == "production\n"


def test_token_helper_gets_its_token_back(stored: Path) -> None:
    helper = stored.with_name("helper")
    helper.write_text('#!/bin/sh\nif [ "$1" = get ]; then cat "$0.token"; else cat > "$0.token"; fi')
    helper.chmod(0o700)
    (kept := stored.with_name("helper.token")).write_text("in the helper")
    stored.with_name(".vault").write_text(f'token_helper = "{helper}"')
    with stored_token("dev", pytest.fail):
        assert kept.read_text() == "dev"
    assert kept.read_text() == "in the helper"
