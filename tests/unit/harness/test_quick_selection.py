"""Which tests `make quick` selects."""

from pathlib import Path

import pytest
from support.checkout import tracked
from support.inputs.git_repository import commit_all
from tiers.quick import ROOT, changed_files, select_tests


@pytest.mark.parametrize(
    ("changed", "directories"),
    [
        ("auth/jwt/deleted.py", {"unit/auth/jwt"}),
        ("auth/new.py", {"unit/auth", "property/auth"}),
        ("server/join/new.py", {"unit/server/join"}),
        ("server/new.py", {"unit/server"}),
        ("storage/new.py", {"unit/storage", "property/storage"}),
        ("cluster/raft/new.py", {"unit/cluster/raft", "property/cluster/raft"}),
        ("core/new.py", {"unit/core", "property/core"}),
        ("core/DESIGN.md", {"unit/project"}),
        ("tests/unit/cluster/peer/conftest.py", {"unit/cluster/peer"}),
        ("tests/unit/auth/test_deleted.py", set()),
        ("tests/integration/core/test_leases.py", set()),
        ("Makefile", set()),
    ],
)
def test_changed_file_selects_mirrored_directories(changed: str, directories: set[str]) -> None:
    assert {str(Path(file).parent.relative_to("tests")) for file in select_tests(Path(changed))} == directories


def test_changed_file_selects_the_in_process_tests_of_its_mutants() -> None:
    assert "tests/property/gateways/test_batched_reads_equal_general.py" in select_tests(Path("core/reads/batch.py"))


def test_changed_test_file_selects_itself() -> None:
    file = Path(__file__).relative_to(ROOT)
    assert select_tests(file) == {str(file)}


def test_every_source_package_selects_tests() -> None:
    packages = [file.relative_to(ROOT) for file in tracked("*/__init__.py", ":!tests", ":!src")]
    assert packages
    assert not [package for package in packages if not select_tests(package)]


def test_changes_include_committed_renamed_uncommitted_and_untracked_files(tmp_path: Path) -> None:
    for name in ("unchanged", "old name", "edited"):
        (tmp_path / name).write_text(name)
    commit_all(tmp_path)
    (tmp_path / "old name").rename(tmp_path / "new name")
    commit_all(tmp_path)
    (tmp_path / "edited").write_text("again")
    (tmp_path / "untracked").touch()
    assert set(map(str, changed_files("HEAD", tmp_path))) == {"edited", "untracked"}
    assert set(map(str, changed_files("HEAD~", tmp_path))) == {"edited", "untracked", "old name", "new name"}


def test_change_to_the_assembly_selects_every_subpackage_of_the_server() -> None:
    assert select_tests(Path("server/join/new.py")) < select_tests(Path("server/assembly/new.py"))
