"""The page of tested programs shows the recorded results of tests that exist."""

from reference import tested_programs
from support.checkout import ROOT
from support.programs.results import TESTS, Result, load_programs, load_results


def test_page_matches_the_recorded_results() -> None:
    for name, text in tested_programs.pages().items():
        assert (ROOT / "docs/reference" / name).read_text() == text, "run `make reference`"


def test_each_program_has_results_of_its_current_tests() -> None:
    recorded = {name: result.tests for name, result in load_results().items() if result.passed}
    assert recorded == {program.name: program.tests for program in load_programs()}, "run `make test-programs`"


def test_each_program_ran_in_the_recommended_mode() -> None:
    assert [name for name, result in load_results().items() if "on" not in result.passed] == []


def test_outcome_of_the_other_mode_is_kept_only_for_the_same_version_and_tests() -> None:
    earlier = Result(version="1.0.0", tests=("a",), passed={"on": True, "off": True})
    failed = {"on": False}
    assert Result(version="1.0.0", tests=("a",), passed=failed).added_to(earlier).passed == {"on": False, "off": True}
    assert Result(version="1.0.1", tests=("a",), passed=failed).added_to(earlier).passed == failed
    assert Result(version="1.0.0", tests=("b",), passed=failed).added_to(earlier).passed == failed


def test_catalog_names_existing_tests_and_omits_none() -> None:
    tests = {test for program in load_programs() for test in program.tests}
    for test in tests:
        file, _, function = test.partition("[")[0].partition("::")
        assert f"def {function}" in (TESTS / file).read_text(), test
    assert {str(file.relative_to(TESTS)) for file in TESTS.glob("programs/test_*.py")} <= tests
