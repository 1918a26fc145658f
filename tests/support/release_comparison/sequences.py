"""Draws a seed's request sequences."""

import functools
import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from support.differential import read_back
from support.histories.dice import Dice
from support.pytest_plugins.modes import SETTING
from support.release_comparison import scripts
from support.release_comparison.variations import Declarations, to_command, vary
from support.samples.pki import MANAGED
from support.virtual.races.plugin_areas import PLUGIN_AREAS
from support.virtual.races.steps import Area, Step, write
from support.virtual.races.system_areas import SYSTEM_AREAS

_SAMPLED = {**PLUGIN_AREAS, **SYSTEM_AREAS}
del _SAMPLED["import"]  # it needs an empty cluster
_SAMPLED["pki-managed"] = Area(
    [write("sys/mounts/m", type="pki"), *(Step(one.operation, f"m/{one.path}", one.data) for one in MANAGED)]
)

_NEED_SERVERS = ("aws", "gcp", "kubernetes", "ldap", "rabbitmq")
"""The samples of these engines need a server, so only their stored parameters are compared."""

_GENERATED = {
    "token-history": scripts.draw_token_history,
    "azure-api": scripts.draw_azure_requests,
    "aws-api": scripts.draw_aws_requests,
    "commands": scripts.draw_commands,
}

AREAS = (*_GENERATED, *sorted(_SAMPLED, key=lambda name: not _SAMPLED[name].in_namespaces))
"""Those that change the whole cluster come last."""

_UPGRADED_IN_SHORT_RUN = ("kv-versions", "pki-managed", "pki-revocation", "database")

_OMITTED = (SETTING, "sys/version-history", "sys/capacity", "m/<challenge>")
"""The sequence sets the mode, two describe the release and the machine, and an ACME challenge waits for DNS."""

_NETWORKS = {"10.0.0.0/8": "127.0.0.0/31"}
"""The samples' network must contain the first source address, and not the second."""


@dataclass(frozen=True, kw_only=True)
class RequestSequence:
    area: str
    vault_mode: bool
    namespace: str
    steps: Sequence[Step]
    upgrade_at: int
    """The number of steps with which the older release writes the data directory."""


def draw_sequences(seed: int, areas: Sequence[str], declarations: Declarations) -> list[RequestSequence]:
    """Return a sequence for each area in each mode. An area that changes the whole cluster gets the seed's mode."""
    sequences = []
    for position, area in enumerate(areas):
        name = f"{area}-{areas[:position].count(area)}"
        dice = Dice(f"{seed} {name}")
        if area in _SAMPLED and not _SAMPLED[area].in_namespaces:
            steps = _draw_steps(dice, area, declarations, rate=0)
            sequences.append(
                RequestSequence(area=area, vault_mode=seed % 2 == 1, namespace="", steps=steps, upgrade_at=0)
            )
            continue
        for vault_mode, is_upgraded_midway in zip((False, True), dice.sample((False, True), 2), strict=True):
            steps = _draw_steps(dice, area, declarations, rate=dice.choice((0.05, 0.15, 0.4)))
            sequence = RequestSequence(
                area=area,
                vault_mode=vault_mode,
                namespace=f"{name}-{'on' if vault_mode else 'off'}",
                steps=steps,
                upgrade_at=dice.randrange(len(steps)) if is_upgraded_midway else 0,
            )
            sequences.append(sequence)
    in_root = seed % len(sequences)
    sequences[in_root] = replace(sequences[in_root], namespace="")
    return sequences


def shorten(sequences: Sequence[RequestSequence]) -> list[RequestSequence]:
    """Of most sampled areas, keep only the sequence that is compared from its first step."""
    kept = []
    for area, group in itertools.groupby(sequences, key=lambda sequence: sequence.area):
        pair = sorted(group, key=lambda sequence: sequence.upgrade_at)
        kept += pair if area in (*_GENERATED, *_UPGRADED_IN_SHORT_RUN) else pair[:1]
    return kept


def _draw_steps(dice: Dice, area: str, declarations: Declarations, *, rate: float) -> list[Step]:
    if area in _GENERATED:
        return list(_GENERATED[area](dice))
    if area in _NEED_SERVERS:
        return list(declarations.draw_parameter_writes(dice, _load_cases(area)))
    script = list(declarations.omit_additions(_adapt(_SAMPLED[area].script)))
    # The steps that a script undoes would make the following ones fail, so most of them come just before its last.
    last = len(script) - 1
    order = [last - dice.random() if step.is_undone and dice.chance(0.9) else at for at, step in enumerate(script)]
    script = [script[at] for at in sorted(range(len(script)), key=order.__getitem__)]
    varied = vary(dice, script, declarations, rate)
    return [to_command(step) if dice.chance(rate / 2) and declarations.find(step)[0] else step for step in varied]


@functools.cache
def _load_cases(area: str) -> read_back.MountCases:
    with read_back.load_cases(area) as cases:
        return cases


def _adapt(script: Sequence[Step]) -> list[Step]:
    """Prepare samples for a real node, and name the mount `m` after its type."""
    steps = [step for step in script if step.path not in _OMITTED]
    steps = [step.resolve(_NETWORKS) if step.path.startswith("auth/") else step for step in steps]
    first = script[0]
    if not first.path.endswith("/m") or any(step.encode for step in script):  # signed requests contain the path
        return steps
    name = "kv-v1" if first.data.get("options") == {"version": "1"} else first.data["type"]
    rename = functools.partial(re.sub, r"(?<![^/])m(?![^/])", name)
    return [
        replace(step, path=rename(step.path), data={k: rename(v) if k == "from" else v for k, v in step.data.items()})
        for step in steps
    ]
