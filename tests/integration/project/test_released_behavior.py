"""The build behaves like the last release, apart from declared corrections. Run more with `make compare-releases`."""

import os
import re
import shutil
from pathlib import Path

import pytest
from support.release_comparison.comparison import Result, compare_releases
from support.release_comparison.installation import BUILD
from support.release_comparison.sequences import AREAS, RequestSequence, shorten
from support.released import LAST_RELEASE, RELEASES, source_path
from support.seeds import requested_seeds, select_seeds
from support.virtual.races.steps import delete, read, write

from holdfast.client.upgrade import corrections
from holdfast.client.upgrade.corrections.declaration import Correction, Difference

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

OLDER = os.environ.get("HOLDFAST_COMPARE_OLDER") or LAST_RELEASE
NEWER = os.environ.get("HOLDFAST_COMPARE_NEWER") or BUILD
SELECTED_AREAS = os.environ.get("HOLDFAST_COMPARE_AREAS", "").split() or AREAS


def declared_corrections(older: str, newer: str) -> list[Correction]:
    """Return the corrections between two versions."""
    versions = [*RELEASES, BUILD]
    corrected = [one for one in versions[versions.index(older) : versions.index(newer)] if one in corrections.PACKAGES]
    return [correction for release in corrected for correction in corrections.load_corrections(release)]


def assert_no_findings(results: list[Result], seed: int) -> None:
    if reports := [result.describe() for result in results if result.findings]:
        advice = "Restore the behavior, or declare it in client/upgrade/corrections."
        pytest.fail("\n".join([f"SEEDS={seed}:{seed} has differences. {advice}", *reports]), pytrace=False)
    outcomes = [outcome for result in results for label, outcome in result.older[-1].items() if label.isdigit()]
    print(len(outcomes), "steps were compared")
    assert sum(outcome.is_success for outcome in outcomes) > len(outcomes) / 3, "equal errors prove little"


@pytest.mark.parametrize("seed", select_seeds(1))
def test_every_difference_is_an_addition_or_a_declared_correction(seed: int) -> None:
    assert set(SELECTED_AREAS) <= set(AREAS), f"the areas are: {' '.join(AREAS)}"
    declared = declared_corrections(OLDER, NEWER)
    with compare_releases(OLDER, NEWER) as comparison:
        results = comparison.run(seed, declared, SELECTED_AREAS, list if requested_seeds() else shorten)
    assert_no_findings(results, seed)


@pytest.mark.exhaustive
def test_release_does_not_differ_from_itself() -> None:
    with compare_releases(LAST_RELEASE, LAST_RELEASE) as comparison:
        assert_no_findings(comparison.run(2), 2)


@pytest.mark.exhaustive
def test_wider_access_is_found_after_a_declared_rejection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sources = {"original": source_path("0.6.0"), "changed": tmp_path / "src"}
    shutil.copytree(sources["original"].parent, tmp_path, symlinks=True, dirs_exist_ok=True)
    for name, before, after in (
        ("engines/totp/engine.py", "not in (6, 8)", "!= 6"),
        ("engines/totp/engine.py", "captures=_KEYS.captures,", "captures=_KEYS.captures, unauthenticated=True,"),
        ("core/policy/acl.py", "Operation.DELETE: Capability.DELETE", "Operation.DELETE: Capability.READ"),
    ):
        file = tmp_path / name
        file.write_text(file.read_text().replace(before, after))
    monkeypatch.setattr("support.release_comparison.installation.source_path", sources.get)
    monkeypatch.setattr("support.release_comparison.comparison._ROUNDS", 2)
    steps = [
        write("sys/mounts/totp", type="totp"),
        write("totp/keys/long", key="A" * 32, digits=8),
        read("totp/keys/long"),
        write("totp/keys/short", key="A" * 32),
        read("totp/code/short"),
        delete("totp/keys/short"),
    ]
    sequence = RequestSequence(area="totp", vault_mode=False, namespace="team", steps=steps, upgrade_at=0)
    rejection = Correction(
        area="TOTP digits",
        change="Eight digits are rejected",
        action="",
        reason="safety",
        wider_access="",
        check="your clients",
        differences=(Difference(request="POST totp/keys/long", field="status", after="400"),),
    )
    with compare_releases("original", "changed") as comparison:
        (result,) = comparison.run(1, [rejection], ["totp"], lambda _: [sequence])
    found = [(finding.request, finding.widens_access) for finding in result.findings]
    assert found == [("GET totp/code/short", True), ("DELETE totp/keys/short", True)]


@pytest.mark.exhaustive
def test_comparison_finds_the_known_changes_of_0_6_0() -> None:
    missing = {
        "a policy no longer withholds a key": r"GET (/secrets|pki/managed/private)/.*has_private_key was false.*WIDER",
        "a pending certificate can be read": r"holdfast read pki/managed/certificates/.*exit_code was 2, is 0",
        "a token loses its creator's CIDRs": r"issue.*lookup-self: status was 403, is 200 .WIDER.*127\.0\.0\.2",
    }
    with compare_releases("0.5.0", "0.6.0") as comparison:
        for seed in range(1, 11):
            results = comparison.run(seed, areas=["pki-managed"] * 8 + ["azure-api", "token-history"] * 3)
            found = "\n".join(
                f"{finding} {result.older[0][finding.label].details}"
                for result in results
                for finding in result.findings
            )
            missing = {change: pattern for change, pattern in missing.items() if not re.search(pattern, found)}
            print(f"not found after seed {seed}: {list(missing)}")
            if not missing:
                break
    assert not missing
