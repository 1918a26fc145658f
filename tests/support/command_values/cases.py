"""Derives the cases from the parsers of `holdfast`, and its variables from its manual and its help."""

import enum
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import click
from support.command_values import samples
from support.inputs import slips

from holdfast.client.cli.flags import GLOBAL_OPTIONS
from holdfast.client.cli.main import cli
from holdfast.client.config import VARIABLE_PREFIXES

_MANUAL = Path(__file__).parents[3] / "docs/reference/cli.md"
_VARIABLE = re.compile(r"HOLDFAST_[A-Z_]*[A-Z]")


class Variation(enum.StrEnum):
    """What a value becomes. A variable is repeated under each of its prefixes."""

    EMPTY = "empty"
    BLANK = "blank"
    REPEATED = "repeated"
    FINAL_SLASH = "final slash"
    ONLY_SLASH = "only slash"
    MISTYPED = "mistyped"
    """It has another unit, a fraction, a newline or quotes. The node may get it unchanged, and then decides."""
    MISSPELLED = "misspelled name"


OF_ANY_VALUE = (Variation.EMPTY, Variation.BLANK, Variation.REPEATED)


class Line(NamedTuple):
    """A command line. Its words and variables may refer to the site's objects, as in $ACCESSOR."""

    words: tuple[str, ...]
    variables: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        return shlex.join([*(f"{name}={value}" for name, value in self.variables), "holdfast", *self.words])


class Case(NamedTuple):
    """A line with one varied value, and the same line with that value set once."""

    command: str
    subject: str
    variation: Variation
    varied: Line
    intended: Line
    is_global: bool
    typed: str = ""
    """The value, if it is mistyped."""


def list_commands(command: click.Command = cli, words: Sequence[str] = ()) -> Iterator[tuple[str, click.Command]]:
    """Yield each command that can run, with its name."""
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield " ".join(words), command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from list_commands(command.get_command(context, name), [*words, name])


def build_usual_line(name: str, command: click.Command) -> Line:
    """Return the line of a command with its arguments and the flags that it needs."""
    return Line((*name.split(), *_usual_flags(name, command), *_usual_arguments(name, command)))


def generate(name: str, command: click.Command) -> Iterator[Case]:
    """Yield all cases of a command."""
    own = [parameter for parameter in command.params if isinstance(parameter, click.Option)]
    taken = {flag for option in own for flag in option.opts}
    for option in [*own, *(option for option in GLOBAL_OPTIONS if taken.isdisjoint(option.opts))]:
        yield from _vary_flag(name, command, option)
    yield from _vary_arguments(name, command)
    yield from _vary_slashes(name, command)
    shared = _read_shared_variables()
    texts = [command.help or "", *(option.help or "" for option in own)]
    for variable in dict.fromkeys([*shared, *_VARIABLE.findall(" ".join(texts))]):
        usual = build_usual_line(name, command).words
        value = samples.VARIABLES.get(variable.partition("_")[2], "sample")
        twice = tuple((f"{prefix}_{variable.partition('_')[2]}", value) for prefix in VARIABLE_PREFIXES)
        for variation, varied in zip(OF_ANY_VALUE, (((variable, ""),), ((variable, " "),), twice), strict=True):
            is_stand_in = variable.endswith(samples.CONNECTION_VARIABLES)
            lines = Line(usual, varied), Line(usual, () if is_stand_in else ((variable, value),))
            yield Case(name, variable, variation, *lines, is_global=variable in shared)


def _read_shared_variables() -> list[str]:
    settings = _MANUAL.read_text().partition("\n## Settings\n")[2].partition("\n## ")[0]
    return list(dict.fromkeys([*_VARIABLE.findall(settings), "VAULT_NAMESPACE"]))


def _vary_flag(name: str, command: click.Command, option: click.Option) -> Iterator[Case]:
    flag = _name(option)
    others = [word for word in _usual_flags(name, command) if word.partition("=")[0] != flag]
    others += samples.COMPANIONS.get(f"{name} {flag}", "").split()
    word = flag if option.is_flag else f"{flag}={_sample(name, option)}"

    def build(*words: str) -> Line:
        return Line((*name.split(), *others, *words, *_usual_arguments(name, command)))

    for variation, words in zip(OF_ANY_VALUE, ([f"{flag}="], [f"{flag}= "], [word, word]), strict=True):
        yield Case(name, flag, variation, build(*words), build(word), is_global=option in GLOBAL_OPTIONS)
    for typed, meant in _list_slips(option):
        lines = build(f"{flag}={typed}"), build(f"{flag}={meant}")
        yield Case(name, flag, Variation.MISTYPED, *lines, is_global=option in GLOBAL_OPTIONS, typed=typed)
    misspelled = build(word.replace(flag, flag + flag[-1], 1))
    yield Case(name, flag, Variation.MISSPELLED, misspelled, build(word), is_global=option in GLOBAL_OPTIONS)


def _list_slips(option: click.Option) -> Iterator[tuple[str, str]]:
    """Yield the slips for a flag's type, each with the plain spelling of what it means."""
    if option.metavar == "DURATION":
        yield from ((str(slip.typed), f"{max(int(slip.meant or 0), 1)}s") for slip in slips.DURATIONS)
    elif isinstance(option.type, click.types.IntParamType):
        yield from ((str(slip.typed), str(slip.meant)) for slip in slips.INTEGERS)
    elif isinstance(option.type, click.types.BoolParamType):
        yield from ((str(slip.typed), str(slip.meant).lower()) for slip in slips.BOOLEANS)


def _vary_arguments(name: str, command: click.Command) -> Iterator[Case]:
    start = (*name.split(), *_usual_flags(name, command))
    usual = _usual_arguments(name, command)
    declared = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    for index in range(max(len(usual), len(declared))):
        values = [*usual, *(_sample(name, argument) for argument in declared[len(usual) : index + 1])]
        for variation, words in zip(OF_ANY_VALUE, ([""], [" "], [values[index]] * 2), strict=True):
            varied = Line((*start, *values[:index], *words, *values[index + 1 :]))
            yield Case(name, f"argument {index + 1}", variation, varied, Line((*start, *values)), is_global=False)


def _vary_slashes(name: str, command: click.Command) -> Iterator[Case]:
    """Yield what `parent/$CHILD` and `$PARENT/$CHILD` become with empty variables, as a namespace and as a mount."""
    usual = build_usual_line(name, command).words

    def build(subject: str, value: str) -> Line:
        if subject == "-namespace":
            return Line((*name.split(), f"{subject}={value}", *usual[len(name.split()) :]))
        if subject == "-mount":
            words = samples.RECURSIVE_LINES[name].format(mount="kv2/" if value == "/" else "").split()
            return Line((*name.split(), f"{subject}={value}", *words))
        return Line(usual, ((subject, value),))

    parents = {"-namespace": "child", "HOLDFAST_NAMESPACE": "child", "VAULT_NAMESPACE": "child"}
    for subject, parent in (parents | ({"-mount": "kv2"} if name in samples.RECURSIVE_LINES else {})).items():
        for variation, value in ((Variation.FINAL_SLASH, f"{parent}/"), (Variation.ONLY_SLASH, "/")):
            lines = build(subject, value), build(subject, f"{parent}/inner")
            yield Case(name, subject, variation, *lines, is_global=subject in parents)


def _usual_flags(name: str, command: click.Command) -> list[str]:
    given = [word for word in samples.LINES.get(name, "").split() if word.startswith("-")]
    options = [parameter for parameter in command.params if isinstance(parameter, click.Option)]
    required = [f"{_name(option)}={_sample(name, option)}" for option in options if option.required]
    return [*given, *required, *(["-yes"] if any(_name(option) == "-yes" for option in options) else [])]


def _usual_arguments(name: str, command: click.Command) -> list[str]:
    given = [word for word in samples.LINES.get(name, "").split() if not word.startswith("-")]
    declared = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    return given or [_sample(name, argument) for argument in declared if argument.required]


def _name(option: click.Option) -> str:
    return max(option.opts, key=len)[1:]


def _sample(command: str, parameter: click.Parameter) -> str:
    """Return a valid value: the listed one, or else one that fits the parameter's type."""
    name = _name(parameter) if isinstance(parameter, click.Option) else str(parameter.name)
    listed: Mapping[str, str] = samples.VALUES
    for key in (f"{command} {name}", name):
        if key in listed:
            return listed[key]
    kind = parameter.type
    if isinstance(kind, click.Choice):
        return str(kind.choices[0])
    if isinstance(kind, click.types.IntParamType):
        return str(max(getattr(kind, "min", None) or 0, 1))
    if isinstance(kind, click.types.BoolParamType):
        return "true"
    return listed.get(str(parameter.metavar), "policy.hcl" if isinstance(kind, click.Path | click.File) else "sample")
