"""No empty or blank value in a parameter or a path segment widens a request. See `support.empty_values`."""

import contextlib
from collections.abc import Iterator
from fnmatch import fnmatchcase

import pytest
from support.empty_values.areas import AREAS
from support.empty_values.areas.common import Surroundings
from support.empty_values.cases import generate_cases
from support.empty_values.exceptions import FILE, load_exceptions
from support.empty_values.judge import Judge, Report, start_judge
from support.empty_values.scenarios import Area
from support.empty_values.segments import find_served_without_segment
from support.empty_values.typed_calls import TypedCalls, list_methods, list_well_formed
from support.fakes.google_cloud import GoogleCloud, google_cloud

pytestmark = [pytest.mark.loopback_only, pytest.mark.slow]  # an empty URL selects a cloud's own endpoint

TYPED_CALLS_IN_CI = ("KvService.Destroy", "KeysService.RekeyInit")


@pytest.fixture(scope="module")
def google() -> Iterator[GoogleCloud]:
    with google_cloud() as cloud:
        yield cloud
        cloud.violations.clear()  # blank values reach the mock


@pytest.fixture(scope="module")
def judge(tmp_path_factory: pytest.TempPathFactory, google: GoogleCloud) -> Iterator[Judge]:
    with start_judge(tmp_path_factory.mktemp("servers"), google) as started:
        yield started


class Areas:
    """Builds each area when it is first needed, and keeps its servers."""

    def __init__(self, surroundings: Surroundings) -> None:
        self._surroundings = surroundings
        self._built: dict[str, Area] = {}

    def get(self, name: str) -> Area:
        if name not in self._built:
            self._built[name] = AREAS[name](self._surroundings)
        return self._built[name]


@pytest.fixture(scope="module")
def areas(judge: Judge, google: GoogleCloud) -> Iterator[Areas]:
    with contextlib.ExitStack() as stack:
        yield Areas(Surroundings(judge.routes, google, stack))


def check(report: Report) -> None:
    exceptions = load_exceptions()
    problems = [f"a well-formed request has another outcome: {mistake}" for mistake in report.mistakes]
    for finding in report.findings:
        entries = (*exceptions.accepted, *(exceptions.accepted_in_read_back if finding.is_read_back else ()))
        if not any(entry.accepts(finding.case) for entry in entries):
            problems.append(f"wider: {finding}")
    if problems:
        pytest.fail("\n".join(dict.fromkeys(problems)), pytrace=False)


@pytest.mark.parametrize("name", AREAS)
def test_sample_of_empty_values_widens_nothing(judge: Judge, areas: Areas, name: str) -> None:
    check(judge.run(areas.get(name), only_sample=True))


def test_every_parameter_has_cases_or_a_reason(judge: Judge, areas: Areas) -> None:
    scenarios = [scenario for name in AREAS for scenario in areas.get(name).scenarios]
    varied = {
        (case.route.verb, case.route.path, case.location[0])
        for scenario in scenarios
        for case in generate_cases(scenario, judge.routes)
    }
    entries = load_exceptions().unreached
    unused = {glob for entry in entries for glob in entry.parameters}
    missing: dict[str, list[str]] = {}
    for route in judge.routes.writes():
        for name in route.parameters:
            if (route.verb, route.path, name) not in varied:
                globs = {glob for entry in entries for glob in entry.find(route, name)}
                unused -= globs
                if not globs:
                    missing.setdefault(f"{route.verb} {route.path}", []).append(name)
    lines = "".join(f"\n{route}: {' '.join(names)}" for route, names in missing.items())
    assert not missing, f"add these to a scenario in support/empty_values/areas, or list them in {FILE.name}:{lines}"
    assert not unused, f"remove these from {FILE.name}"


@pytest.mark.exhaustive
def test_route_is_not_served_without_a_segment(judge: Judge) -> None:
    accepted = [glob for entry in load_exceptions().accepted_segments for glob in entry.parameters]
    served = find_served_without_segment(judge.apis, judge.vault, judge.routes)
    assert not sorted(text for text in served if not any(fnmatchcase(text, glob) for glob in accepted))


def test_every_typed_call_has_cases_or_a_reason() -> None:
    listed = {name for entry in load_exceptions().unreached_calls for name in entry.parameters}
    assert list_methods().keys() - list_well_formed().keys() == listed


@pytest.mark.parametrize("vault_mode", [False, pytest.param(True, marks=pytest.mark.exhaustive)], ids=["off", "on"])
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in TYPED_CALLS_IN_CI else pytest.mark.exhaustive)
        for name in list_well_formed()
    ],
)
def test_empty_field_widens_no_typed_call(judge: Judge, name: str, vault_mode: bool) -> None:
    calls = TypedCalls(next(api.node for api in judge.apis if api.node.vault_mode == vault_mode))
    with calls.mounted():
        wider = {
            f"{name} {text}": more for text, more in calls.find_wider(list_methods()[name], list_well_formed()[name])
        }
    globs = [glob for entry in load_exceptions().accepted_in_calls for glob in entry.parameters]
    assert {text: more for text, more in wider.items() if not any(fnmatchcase(text, glob) for glob in globs)} == {}


@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", AREAS)
def test_no_empty_value_widens_a_request(judge: Judge, areas: Areas, name: str) -> None:
    report = judge.run(areas.get(name), only_sample=False)
    print(f"{name}: {dict(report.counts)}")
    check(report)
