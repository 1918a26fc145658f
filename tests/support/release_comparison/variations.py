"""Varies samples with the routes and parameters that the older release declares."""

import re
import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from support.differential import read_back
from support.histories.dice import Dice
from support.release_comparison.scripts import COMMAND, METHODS
from support.vault.openapi import CAPTURE, Json, Operation, operations, simplify_schema
from support.virtual.races.steps import Step, delete, read, write

_READS_MAX = 5
_COMMANDS = {
    "read": "read {} -",
    "list": "list {}",
    "update": "write {} -",
    "patch": "patch {} -",
    "delete": "delete {}",
}


class Declarations:
    """The operations of an OpenAPI document in which each mount is named after its type."""

    def __init__(self, document: Json) -> None:
        self._by_mount: dict[str, list[tuple[re.Pattern[str], Operation]]] = defaultdict(list)
        for operation in sorted(operations(document), key=lambda one: (-len(CAPTURE.sub("", one.path)), one.path)):
            pattern = "([^/]+)".join(map(re.escape, CAPTURE.split(operation.path))) + (".*" if operation.greedy else "")
            self._by_mount[_mount_of(operation.path)].append((re.compile(pattern), operation))

    def find(self, step: Step) -> tuple[Operation | None, str]:
        """Return a step's operation, and the name of its object or ""."""
        verb = METHODS[step.operation].replace("LIST", "GET").lower()
        for pattern, operation in self._by_mount.get(_mount_of(step.path), ()):
            if operation.verb == verb and (match := pattern.fullmatch(step.path)):
                return operation, match[1] if match.groups() else ""
        return None, ""

    def omit_additions(self, script: Sequence[Step]) -> Iterator[Step]:
        """Omit the writes and parameters that the release lacks, after which the stored data would differ."""
        for step in script:
            operation, _ = self.find(step)
            is_unknown_mount = _mount_of(step.path) not in self._by_mount
            if _is_read(step) or step.encode or is_unknown_mount or (operation and operation.free_form):
                yield step
            elif operation:
                yield replace(step, data={k: v for k, v in step.data.items() if k in operation.parameters})

    def draw_parameter_writes(self, dice: Dice, cases: read_back.MountCases) -> Iterator[Step]:
        """Set, omit and clear some parameters of a mount's stored objects."""
        routes = [(CAPTURE.sub(read_back.NAME, one.path), one) for _, one in self._by_mount[cases.mount]]
        writes = {path: one for path, one in routes if one.verb == "post" and not read_back.is_action(path)}
        readable = {path for path, one in routes if one.verb == "get"}
        yield write(f"sys/mounts/{cases.mount}", type=cases.mount)
        for path, own, name, schema in dice.sample(read_back.list_parameters(cases, writes, readable), 3):
            for body in read_back.sample_writes(own, name, simplify_schema(schema)):
                yield write(path, **body)
                yield read(path)
            yield delete(path)


def vary(dice: Dice, script: Sequence[Step], declarations: Declarations, rate: float) -> Iterator[Step]:
    """Repeat some writes with other parameters, read their objects, and send some steps without a token."""
    reads = [(step, declarations.find(step)[1]) for step in script if _is_read(step)]
    for step in script:
        if dice.chance(rate / 4):
            yield replace(step, saves={}).using(token="")
        yield step
        operation, name = declarations.find(step)
        if operation is None or _is_read(step) or step.encode or not dice.chance(rate):
            continue
        if operation.parameters:
            yield replace(step, data={**step.data, **_draw_parameters(dice, operation)}, saves={})
        related = [
            replace(other, path=other.path.replace(f"/{other_name}", f"/{name}", 1), saves={})
            for other, other_name in reads
            if name and other_name and _mount_of(other.path) == _mount_of(step.path)
        ]
        yield from dice.sample(related, min(_READS_MAX, len(related)))


def to_command(step: Step) -> Step:
    """Return the generic command that sends a step, or the step if there is none."""
    line = _COMMANDS.get(step.operation)
    if line is None or step.saves or step.options.keys() - {"token"} or (step.data and not line.endswith("-")):
        return step
    if step.operation == "read" and not step.data:
        line = line.removesuffix(" -")
    return replace(step, operation=COMMAND, path=line.format(shlex.quote(step.path)))


def _draw_parameters(dice: Dice, operation: Operation) -> Json:
    """Prefer switches, because most restrictions are switches and every value is valid."""
    schemas = {name: simplify_schema(schema) for name, schema in sorted(operation.parameters.items())}
    switches = [name for name, schema in schemas.items() if schema.get("type") == "boolean"]
    if switches and dice.chance(0.6):
        return {name: dice.chance(0.5) for name in dice.choices(switches, k=3)}
    name = dice.choice(list(schemas))
    setting, _, clearing = read_back.sample_writes(read_back.ObjectCases(), name, schemas[name])
    return dice.choice((setting, setting, clearing))


def _is_read(step: Step) -> bool:
    return step.operation in ("read", "list")


def _mount_of(path: str) -> str:
    return "/".join(path.split("/")[: 2 if path.startswith("auth/") else 1])
