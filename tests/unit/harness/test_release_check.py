"""`make release-check` records results, and resumes only on the same commit."""

import re
import subprocess
from pathlib import Path

import pytest
from support.inputs.git_repository import commit_all
from tiers.release import ROOT, ReleaseCheck
from tiers.release_parts import GENERATED, PARTS, SIZE_VARIABLES

EXAMPLE = {"first": "echo output; test -e test-reports/repaired", "second": "true"}


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for variable in SIZE_VARIABLES:
        monkeypatch.delenv(variable, raising=False)
    (tmp_path / ".gitignore").write_text("test-reports/")
    commit_all(tmp_path)
    return tmp_path


def test_failed_part_does_not_stop_the_others_and_alone_is_repeated(checkout: Path) -> None:
    assert not ReleaseCheck(checkout, EXAMPLE).run(["first", "second"])
    assert (checkout / "test-reports/release/first.log").read_text() == "output\n"
    resumed = ReleaseCheck(checkout, EXAMPLE)
    assert resumed.pending() == ["first"]
    (checkout / "test-reports/repaired").touch()
    assert resumed.run(["first"])
    assert not resumed.pending()


def test_later_failure_replaces_a_pass(checkout: Path) -> None:
    check = ReleaseCheck(checkout, {"once": "mkdir test-reports/once"})
    assert check.run(["once"])
    assert not check.run(["once"])
    assert check.pending() == ["once"]


def test_result_does_not_count_for_another_commit(checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    check = ReleaseCheck(checkout, EXAMPLE)
    assert check.run(["second"])
    commit_all(checkout)
    assert check.pending() == ["first", "second"]
    check.print_status()
    assert re.search(r"first +not run\nsecond +passed on \w{12} in \d+ s\n0 of 2 parts", capsys.readouterr().out)


def test_result_does_not_count_with_changes_before_or_during_the_run(checkout: Path) -> None:
    check = ReleaseCheck(checkout, {"during": "touch change", "before": "true"})
    assert check.run(["during", "before"])
    assert check.pending() == ["during", "before"]
    (checkout / "change").unlink()
    assert check.pending() == ["during", "before"]


def test_shortened_run_does_not_count(
    checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SEEDS", "2")
    check = ReleaseCheck(checkout, EXAMPLE)
    assert check.run(["second"])
    assert check.pending() == ["first", "second"]
    assert "does not count with SEEDS=2" in capsys.readouterr().out


@pytest.mark.parametrize("name", PARTS)
def test_part_names_an_existing_target_and_directories(name: str) -> None:
    target = PARTS[name].split()[1]
    assert target in GENERATED or f"\n{target}: " in (ROOT / "Makefile").read_text()
    assert all((ROOT / path).exists() for path in re.findall(r"tests/[\w/.]*", PARTS[name]))


@pytest.mark.requires("make")
def test_make_names_no_part_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("MAKEFLAGS", "PARTS"):  # set if this test runs in the release check
        monkeypatch.delenv(variable, raising=False)
    command = ["make", "--dry-run", "--silent", "--old-file=dev", "release-check"]
    assert subprocess.check_output(command, cwd=ROOT, text=True).split()[-1] == "tiers.release"
