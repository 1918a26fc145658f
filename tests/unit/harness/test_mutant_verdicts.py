"""`make mutants` counts only a failed test as a detection."""

from pathlib import Path

import pytest
from mutants import run
from mutants.edit import Edit
from mutants.mutant import Mutant

SOURCE = "import time\n\n\ndef answer():\n    return 42\n"
TEST = "from product import answer\n\n\ndef test_answer():\n    assert answer() == 42\n"


@pytest.fixture(autouse=True)
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    tree = tmp_path / "original"
    (tree / "src").mkdir(parents=True)
    (tree / "src/product.py").write_text(SOURCE)
    (tree / "test_product.py").write_text(TEST)
    monkeypatch.setattr(run, "ROOT", tree)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_timeout")
    return tree


def make_mutant(replacement: str) -> Mutant:
    return Mutant("mutant", "harm", Edit("src/product.py", "answer", "42", replacement), ("test_product.py",))


def judge(tmp_path: Path, replacement: str) -> run.Verdict:
    copy = run.Copy(tmp_path, seeds=1)
    verdict = copy.judge(make_mutant(replacement), each=False)
    assert (copy.root / "src/product.py").read_text() == SOURCE
    return verdict


def test_failed_assertion_is_a_detection(tmp_path) -> None:
    verdict = judge(tmp_path, "41")
    assert (verdict.result, verdict.caught_by) == ("caught", "test_product.py::test_answer")


@pytest.mark.parametrize("replacement", ["time.sleep(500)", "__import__('os')._exit(3)"], ids=["timeout", "crash"])
def test_unfinished_test_gives_no_verdict(tmp_path, monkeypatch, replacement) -> None:
    monkeypatch.setattr(run, "TEST_TIMEOUT_S", 0.2)
    verdict = judge(tmp_path, replacement)
    assert (verdict.result, verdict.good) == ("NO VERDICT", False)


def test_failure_without_a_mutant_is_reported_with_its_cause(tree, monkeypatch, capsys) -> None:
    (tree / "test_product.py").write_text(TEST.replace("42", "43"))
    monkeypatch.setattr(run, "MUTANTS", [make_mutant("41")])
    monkeypatch.setattr("sys.argv", ["mutants"])
    assert run.main() == 1
    assert "assert 42 == 43" in capsys.readouterr().out
