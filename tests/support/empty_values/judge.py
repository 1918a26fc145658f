"""Decides whether a case has widened its request.

A case may have the effects of the well-formed scenario. It may have further ones only if

- it has them on Vault too, or, where Vault lacks the feature, omitting the parameter has them;
- it empties a list or a map, and Vault has them for any spelling of that; or
- its value is null, which means an omitted parameter outside Vault mode and in gRPC, and omitting has them.

A blank list in a write has no excuse.
"""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from support.differential.comparison import Response
from support.empty_values.cases import EMPTY, OMITTED, Case, Phase, generate_cases, is_drawn
from support.empty_values.effects import exceeding
from support.empty_values.player import Player, Run
from support.empty_values.routes import Routes
from support.empty_values.scenarios import INSIDE, Area, Effects, Scenario, Step
from support.empty_values.servers import Node, Server, start_node, start_vault
from support.fakes.google_cloud import GoogleCloud

_ONE_IN_FOR_CI = 1000


@dataclass(frozen=True)
class Api:
    """A way to send the varied request. All other requests use HTTP."""

    node: Node
    is_grpc: bool

    def __str__(self) -> str:
        return f"{'gRPC' if self.is_grpc else 'HTTP'} with {self.node.name}"

    @property
    def one_in(self) -> int:
        """The full test sends every case through HTTP in Vault mode and through gRPC without it, which differ most."""
        return 1 if self.node.vault_mode != self.is_grpc else 10

    @property
    def send(self) -> Callable[[Step], Response]:
        return self.node.execute if self.is_grpc else self.node.send

    def can_send(self, step: Step) -> bool:
        """The test's channel has neither a client certificate nor another address."""
        return not self.is_grpc or (step.certificate is None and step.address == INSIDE)


@dataclass(frozen=True)
class Finding:
    """A case that has widened its request."""

    case: Case
    api: Api
    effects: Sequence[str]
    is_read_back: bool

    def __str__(self) -> str:
        return f"{self.case}, through {self.api}: {'; '.join(self.effects)}"


@dataclass
class Report:
    """The results of an area."""

    findings: list[Finding] = field(default_factory=list)
    mistakes: list[str] = field(default_factory=list)
    """The well-formed requests that did not have their outcome. Their scenarios prove nothing."""
    counts: Counter[str] = field(default_factory=Counter)


@dataclass(frozen=True)
class Judge:
    """Runs areas."""

    apis: Sequence[Api]
    vault: Server
    routes: Routes

    def run(self, area: Area, *, only_sample: bool) -> Report:
        report = Report()
        selected = [(scenario, self._select(scenario, only_sample)) for scenario in area.scenarios]
        selected = [(scenario, cases) for scenario, cases in selected if cases]
        if not selected:  # the sample has drawn nothing
            first = area.scenarios[0]
            selected = [(first, {self.apis[0]: [next(generate_cases(first, self.routes))]})]
        servers: set[Server] = {api.node for _, cases in selected for api in cases}
        if any(scenario.in_vault for scenario, _ in selected):
            servers.add(self.vault)
        with contextlib.ExitStack() as stack:
            setups = {server: stack.enter_context(self._set_up(area, server)) for server in servers}
            for scenario, cases in selected:
                players = {server: Player(scenario, setup, self.routes) for server, setup in setups.items()}
                trial = _Trial(scenario, players, self.vault, report)
                for api, own in cases.items():
                    trial.run(api, own)
        return report

    def _select(self, scenario: Scenario, only_sample: bool) -> dict[Api, list[Case]]:
        cases = list(generate_cases(scenario, self.routes))
        selected = {}
        for index, api in enumerate(self.apis):
            one_in = _ONE_IN_FOR_CI if only_sample else api.one_in
            drawn = (case for case in cases if is_drawn(case, scenario, index, len(self.apis), one_in))
            if own := [case for case in drawn if api.can_send(case.step)]:
                selected[api] = own
        return selected

    @contextlib.contextmanager
    def _set_up(self, area: Area, server: Server) -> Iterator[Run]:
        run = Run(server, {"server": server.name})
        try:
            run.send_all(area.setup)
            assert not run.surprises, f"{server.name}: {run.surprises}"
            yield run
        finally:
            run.remove(area.setup, self.routes)


class _Trial:
    """Judges the cases of one scenario."""

    def __init__(self, scenario: Scenario, players: dict[Server, Player], vault: Server, report: Report) -> None:
        self._scenario = scenario
        self._players = players
        self._vault = vault
        self._report = report
        self._on_vault: dict[tuple[Step, str], Effects] = {}

    def run(self, api: Api, cases: Sequence[Case]) -> None:
        well_formed = self._play_well_formed(api.node)
        if well_formed is None:
            return
        player = self._players[api.node]
        for _, group in itertools.groupby(_by_state(cases), key=lambda case: (id(case.step), case.phase)):
            rejected = []
            for case in group:
                result = player.play(case, api.send)
                self._report.counts["accepted" if result.response.status < 300 else "rejected"] += 1
                if result.response.status >= 300 and self._is_blank_write(case):
                    rejected.append(case)
                if "internal error" in str(result.response.body.get("errors")).lower():
                    self._record(api, case, ["an internal error"])
                if wider := exceeding(result.effects, well_formed):
                    self._record(api, case, list(self._unexcused(api, case, wider)))
            if rejected:
                self._check_unchanged(api, rejected)
        player.close()
        if (
            len(cases) > 10 and not self._scenario.is_read_back
        ):  # the cases must not have broken the scenario, as a lockout would
            self._play_well_formed(api.node)

    def _play_well_formed(self, server: Server) -> Effects | None:
        run = self._players[server].play_well_formed()
        self._report.mistakes += [f"{server.name}: {surprise}" for surprise in run.surprises]
        return None if run.surprises else run.effects

    def _is_blank_write(self, case: Case) -> bool:
        return case.is_list and case.is_blank and case.step in self._scenario.writes and not self._scenario.is_read_back

    def _unexcused(self, api: Api, case: Case, wider: Effects) -> Effects:
        for excuse in self._excuses(api, case):
            if not (wider := exceeding(wider, excuse)):
                return {}
        return wider

    def _excuses(self, api: Api, case: Case) -> Iterator[Effects]:
        if self._is_blank_write(case) or (case.subject in case.step.never_cleared and case.value is not None):
            return
        if self._scenario.in_vault:
            yield self._play_on_vault(case)
        if case.is_segment:  # a blank name is another object's, so the well-formed write is missing
            if case.step in self._scenario.writes:
                yield self._players[api.node].play_rejected(case, [], api.send)
            return
        if self._scenario.in_vault and case.is_collection and case.value in EMPTY:
            yield from (self._play_on_vault(replace(case, value=value)) for value in EMPTY)
        omitted = replace(case, value=OMITTED)
        if case.value is None:
            yield self._players[api.node].play(omitted, api.send).effects
        if not self._scenario.in_vault and not (case.is_blank and case.step in self._scenario.writes):
            yield self._players[api.node].play(replace(omitted, phase=Phase.CREATION), api.send).effects

    def _play_on_vault(self, case: Case) -> Effects:
        key = case.step, str(case)
        if not self._on_vault:
            self._play_well_formed(self._vault)
        if key not in self._on_vault:
            self._report.counts["repeated on Vault"] += 1
            with contextlib.closing(self._players[self._vault]) as player:
                self._on_vault[key] = player.play(case).effects
        return self._on_vault[key]

    def _check_unchanged(self, api: Api, rejected: Sequence[Case]) -> None:
        player, first = self._players[api.node], rejected[0]
        effects = player.play_rejected(first, [case.request() for case in rejected], api.send)
        if wider := exceeding(effects, player.play_rejected(first, [], api.send)):
            self._record(api, first, [f"this or a later rejected write has an effect: {name}" for name in wider])

    def _record(self, api: Api, case: Case, effects: Sequence[str]) -> None:
        if effects:
            self._report.findings.append(Finding(case, api, effects, self._scenario.is_read_back))


def _by_state(cases: Sequence[Case]) -> list[Case]:
    """Put the cases that start from the same state next to each other."""
    steps = [id(case.step) for case in cases]
    return sorted(cases, key=lambda case: (steps.index(id(case.step)), case.phase))


@contextlib.contextmanager
def start_judge(folder: Path, google: GoogleCloud) -> Iterator[Judge]:
    """Run a node in each mode, and Vault."""
    with (
        start_vault(folder, google) as vault,
        start_node(folder, vault_mode=True) as first,
        start_node(folder, vault_mode=False) as second,
    ):
        apis = [Api(node, is_grpc) for node in (first, second) for is_grpc in (False, True)]
        yield Judge(apis, vault, Routes(first, vault))
