"""Chaos campaigns: scheduling, stored results, the results page and self-checks."""

import dataclasses
import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from holdfast.chaos import campaign, campaign_report, catalogue, cli, outcome, report
from holdfast.chaos.bugs import BUGS
from holdfast.chaos.campaign import Campaign, Job, order
from holdfast.chaos.history import Entry
from holdfast.chaos.outcome import Judgement, NoReport, Outcome, Result, decide
from holdfast.chaos.runner import Settings
from holdfast.chaos.scenario import ALONE
from holdfast.chaos.selfchecks import CONTROL, CONTROLS, SELF_CHECK, SELF_CHECKS

YES, NO, OPEN = Judgement("a", True, ""), Judgement("b", False, "sold | out"), Judgement("c", None, "")


def made(name: str, result: Result = Result.PASS, **more) -> Outcome:
    fields = {"summary": "", "seed": 4, "nodes": 3, "minutes": None, "time_scale": 1.0, **more}
    return Outcome(scenario=name, result=result, **fields)


CAMPAIGN = Campaign(
    command="holdfast-chaos run --all",
    seed=4,
    jobs=2,
    commit="c0ffee",
    machine="a machine",
    began="2026-01-01",
    elapsed_s=90.0,
    folders=["kept", "self-check-x"],
)


@pytest.mark.parametrize(
    ("problems", "must", "expected"),
    [
        ([], ["b"], Result.PASS),
        ([], ["b", "a"], Result.FAIL),
        ([], ["c"], Result.FAIL),
        ([], ["b", "not-there"], Result.FAIL),
        (["a fault could not be injected"], ["b"], Result.FAIL),
    ],
)
def test_self_check_passes_only_if_all_expected_checkers_fail(
    problems: list[str], must: list[str], expected: Result
) -> None:
    assert decide(problems, [YES, NO, OPEN], must) is expected


def test_every_bug_has_self_check_and_control() -> None:
    assert set(SELF_CHECKS) == {SELF_CHECK + bug for bug in BUGS}
    assert set(CONTROLS) == {CONTROL + bug for bug in BUGS}
    for bug, known in BUGS.items():
        check, control = catalogue.load(SELF_CHECK + bug), catalogue.load(CONTROL + bug)
        assert set(known.caught_by) <= {checker.name for checker in check.list_checkers(check.all_needs)}
        assert tuple(check.caught_by) == known.caught_by
        assert [*control.setup] == [*check.setup][:-1], "the last step gives the bug"
        assert not control.caught_by
        assert not control.expected_exit_codes
        assert (control.workload, control.timeline, control.invariants) == (
            check.workload,
            check.timeline,
            check.invariants,
        )


def test_every_scenario_checker_is_validated_by_injected_bug() -> None:
    proved = {checker for bug in BUGS.values() for checker in bug.caught_by}
    ordinary = [one for one in map(catalogue.load, catalogue.names()) if "incident" not in one.tags]
    held = {checker.name for one in ordinary for checker in one.invariants}
    assert held <= proved


def test_checker_that_missed_a_bug_is_reported() -> None:
    one = made("self-check-x", Result.FAIL, judgements=[YES, NO], caught_by=["a", "b"])
    assert one.missed == ["a"]
    assert report.failure_reasons(one) == ["a did not notice the bug"]
    page = report.page(one, [], picture=False)
    assert "| a | **yes (missed the bug)** |" in page
    assert "| b | no (detected the bug) |" in page


def test_longest_runs_start_first_and_exclusive_runs_last(tmp_path: Path) -> None:
    def job(name: str, duration_s: float, *tags: str) -> Job:
        scenario = dataclasses.replace(catalogue.load("brief"), name=name, duration_s=duration_s, tags=frozenset(tags))
        return Job(scenario, Settings(1, tmp_path))

    jobs = [job("short", 5), job("alone", 90, ALONE), job("long", 60)]
    assert [one.scenario.name for one in order(jobs)] == ["long", "short", "alone"]
    assert job("long", 60).limit_s > 60


def test_campaign_round_trips_with_run_outcomes(tmp_path: Path) -> None:
    for name in CAMPAIGN.folders:
        (tmp_path / name).mkdir()
        outcome.write(made(name), tmp_path / name)
    campaign.write(CAMPAIGN, tmp_path)
    read, outcomes = campaign.read(tmp_path)
    assert read == CAMPAIGN
    assert [one.scenario for one in outcomes] == CAMPAIGN.folders
    (tmp_path / campaign.FILE).write_text("{}")
    with pytest.raises(NoReport, match="damaged"):
        campaign.read(tmp_path)
    with pytest.raises(NoReport, match="several scenarios"):
        campaign.read(tmp_path / "kept")


def test_parts_are_combined_only_if_they_ran_the_same_commit(tmp_path: Path) -> None:
    for name, commit in (("b", "c0ffee"), ("a", "c0ffee"), ("other", "decade")):
        (tmp_path / name / name).mkdir(parents=True)
        outcome.write(made(name), tmp_path / name / name)
        campaign.write(msgspec.structs.replace(CAMPAIGN, command=name, commit=commit, folders=[name]), tmp_path / name)
    combined, outcomes = campaign.read_parts([tmp_path / "b", tmp_path / "a"])
    assert (combined.command, combined.elapsed_s) == ("b; a", 2 * CAMPAIGN.elapsed_s)
    assert [one.scenario for one in outcomes] == ["a", "b"]
    with pytest.raises(NoReport, match="commit"):
        campaign.read_parts([tmp_path / "a", tmp_path / "other"])


def test_results_page_does_not_name_the_home_directory() -> None:
    ran = msgspec.structs.replace(CAMPAIGN, command=f"holdfast-chaos run --out {Path.home()}/reports")
    assert "--out ~/reports" in campaign_report.page(ran, [made("kept")])


def test_results_page_names_seed_machine_commit_and_failures() -> None:
    page = campaign_report.page(
        CAMPAIGN,
        [
            made("kept", measures={"operations": 12, "lost": 0}),
            made("dropped", Result.FAIL, judgements=[YES, NO]),
            made("elsewhere", Result.NOT_RUN, problems=["nft is not installed"]),
            made("self-check-x", judgements=[YES, NO], caught_by=["b"]),
        ],
    )
    for text in ("seed: 4", "commit: c0ffee", "machine: a machine", "holdfast-chaos run --all", "1.5 minutes"):
        assert text in page
    assert "- 2 PASS, 1 FAIL, 1 NOT RUN" in page
    assert "- dropped: b: sold | out" in page
    assert "- elsewhere: nft is not installed" in page
    scenarios, checks = page.split("## Self-checks")
    assert "| kept " in scenarios
    assert "| self-check-x | b | b | PASS |" in " ".join(checks.split())


def test_the_machine_and_the_commit_are_reported() -> None:
    assert "cores" in campaign.machine()
    assert campaign.commit()


def test_a_report_is_exported_for_jepsen_and_porcupine(tmp_path: Path) -> None:
    fields = {"wall_s": 0.0, "process": "a", "f": "write", "key": "r", "value": "x"}
    entries = [
        Entry(index=0, time_ns=1, type="invoke", **fields),
        Entry(index=1, time_ns=2, type="ok", op=0, version=1, **fields),
    ]
    lines = b"".join(msgspec.json.encode(entry) + b"\n" for entry in entries)
    (tmp_path / outcome.HISTORY).write_bytes(lines)
    for form, file in (("jepsen", "history.edn"), ("porcupine", "register_000.log")):
        shown = CliRunner().invoke(cli.main, ["export", str(tmp_path), "--format", form])
        assert shown.exit_code == 0, shown.output
        assert shown.output == f"{tmp_path / file}\n"
        assert ":write" in (tmp_path / file).read_text()
    (tmp_path / outcome.HISTORY).write_text("nonsense\n")
    assert "no readable history" in CliRunner().invoke(cli.main, ["export", str(tmp_path), "--format", "jepsen"]).output


def test_recorded_command_omits_old_installation_path() -> None:
    arguments = ["run", "--all", "--from", "/home/me/old one/.venv", "--out", "reports"]
    assert (
        cli.command_line(arguments, Path("/home/me/old one/.venv"))
        == "holdfast-chaos run --all --from OLD --out reports"
    )
    assert cli.command_line(["run", "--all"]) == "holdfast-chaos run --all"


def test_unknown_bug_error_lists_known_bugs() -> None:
    shown = CliRunner().invoke(cli.main, ["self-check", "no-such-bug"])
    assert shown.exit_code == 1
    assert "ack-before-commit" in shown.output


def test_run_command_is_sandboxed_only_if_host_requires_it(tmp_path: Path) -> None:
    settings = Settings(3, tmp_path, nodes=5, keep=True)
    plain = campaign.command("brief", settings, "proxy")
    assert plain[:4] == [sys.executable, "-m", "holdfast.chaos.run_process", "brief"]
    assert plain[-1] == "--keep"
    assert plain[plain.index("--nodes") : plain.index("--nodes") + 2] == ["--nodes", "5"]
    assert "holdfast.chaos.hosts.sandbox" in campaign.command("brief", settings, "netns")


def test_run_all_skips_upgrades_without_old_installation(capsys: pytest.CaptureFixture[str]) -> None:
    everything = {one.name for one in cli._select_scenarios([], None, everything=True, upgrades=True)}
    without = {one.name for one in cli._select_scenarios([], None, everything=True, upgrades=False)}
    assert everything - without == {"rolling-upgrade", "rolling-upgrade-behind-proxy"}
    assert "skipped" in capsys.readouterr().out
    assert [one.name for one in cli._select_scenarios(["rolling-upgrade"], None, everything=False, upgrades=False)]
