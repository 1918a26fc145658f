"""Converts Vault-style command lines into the form that click parses. Does no I/O.

`-format=json`, `--format json`, `-n=5`, `-yes=true` and flags after positional arguments all work. Flag values and
everything after `--` are left unchanged.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import click

_LONG = re.compile(r"-(?P<name>[A-Za-z][A-Za-z0-9]*(?:-[A-Za-z0-9]+)*)(?P<value>=.*)?", re.DOTALL)
_SHORT_WITH_NUMBER = re.compile(r"-[A-Za-z]\d+")
_SHORT_WITH_VALUE = re.compile(r"(?P<flag>-[A-Za-z])=(?P<value>.*)", re.DOTALL)
_TRUE = frozenset({"true", "t", "1"})
_FALSE = frozenset({"false", "f", "0"})
_VAULT_DEFAULTS = {"--cas": "-1", "--max-versions": "-1", "--delete-version-after": "-1ns"}


@dataclass(frozen=True)
class Vocabulary:
    """The flags that a command line accepts, named without dashes. One-letter names are short flags.

    valued: flags that take a value.
    switches: boolean flags, each mapped to its negation if it has one.
    verbatim: the number of trailing arguments that the command passes to another program.
    """

    valued: frozenset[str]
    switches: dict[str, str]
    verbatim: int = 0

    @classmethod
    def of(cls, command: click.Command) -> Vocabulary:
        """Collect the flags of a command and all its subcommands."""
        return cls._with(_options(command, below=True))

    @classmethod
    def of_line(cls, command: click.Command, arguments: Sequence[str]) -> Vocabulary:
        """Collect the flags of only the commands that the line names, so that no others are imported."""
        vocabulary = cls._with(_options(command))
        remaining = iter(arguments)
        for argument in remaining:
            if argument == "--":
                break
            if (flag := _flag(argument, vocabulary)) is not None:
                if vocabulary.takes_next(flag):
                    next(remaining, None)
                continue
            if not isinstance(command, click.Group):
                if command.context_settings.get("allow_interspersed_args", True):
                    break
                return replace(vocabulary, verbatim=len(list(remaining)))
            subcommand = command.get_command(click.Context(command), argument)
            if subcommand is None:
                break
            command, own = subcommand, cls._with(_options(subcommand))
            vocabulary = cls(
                (vocabulary.valued - own.switches.keys()) | own.valued,
                {name: other for name, other in vocabulary.switches.items() if name not in own.valued} | own.switches,
            )
        return vocabulary

    def takes_next(self, flag: Sequence[str]) -> bool:
        """Return whether a normalized command-line flag takes the next argument as its value."""
        name = flag[0].lstrip("-") if len(flag) == 1 else ""
        return name in self.valued and name not in self.switches

    @classmethod
    def _with(cls, options: Iterable[click.Option]) -> Vocabulary:
        valued: set[str] = set()
        switches: dict[str, str] = {}
        for option in options:
            for name in option.opts:
                if option.is_flag:
                    opposite = option.secondary_opts[0].lstrip("-") if option.secondary_opts else ""
                    switches[name.lstrip("-")] = opposite
                    if opposite:
                        switches[opposite] = name.lstrip("-")
                else:
                    valued.add(name.lstrip("-"))
        return cls(frozenset(valued), switches)


def _options(command: click.Command, *, below: bool = False) -> Iterable[click.Option]:
    # Use the command's own settings, because click caches the help option that is created here.
    with command.context_class(command, info_name=command.name, **command.context_settings) as context:
        yield from (parameter for parameter in command.get_params(context) if isinstance(parameter, click.Option))
        if below and isinstance(command, click.Group):
            for name in command.list_commands(context):
                part = command.get_command(context, name)
                assert part is not None
                yield from _options(part, below=True)


def adapt_switches(arguments: Sequence[str]) -> Sequence[str]:
    """Rewrite the flags that are switches in Vault's command, and take a value in ours."""
    words = [f"{word}=true" if re.fullmatch("--?cleanup-dead-servers", word) else word for word in arguments]
    return _move_accessor_switch(words)


def adapt_values(normalized: Sequence[str]) -> list[str]:
    """Drop the defaults that Vault's help prints for `kv` flags, and the spaces in a list of versions."""
    words: list[str] = []
    remaining = iter(normalized)
    for word in remaining:
        name, has_value, value = word.partition("=")
        if word == "--":
            return [*words, word, *remaining]
        if name not in ("--versions", *_VAULT_DEFAULTS):
            words.append(word)
            continue
        value = value if has_value else next(remaining, "")
        if value != _VAULT_DEFAULTS.get(name):
            words.append(f"{name}={re.sub(' *, *', ',', value.strip()) if name == '--versions' else value}")
    return words


def _move_accessor_switch(arguments: Sequence[str]) -> Sequence[str]:
    """Move the switch `-accessor` of Vault's `token` commands to the accessor, which follows all flags."""
    switches = [word for word in arguments if re.fullmatch("--?accessor(=true|=false)?", word)]
    if not switches or arguments[0] != "token":
        return arguments
    index = arguments.index(switches[0])
    words = [word for word in arguments if word not in switches]
    is_before_value = index < len(words) and not words[index].startswith("-")
    if not switches[0].endswith("=false"):
        words.insert(index if is_before_value else -2 if "capabilities" in words[:2] else -1, "-accessor")
    return words


def normalize(arguments: Sequence[str], vocabulary: Vocabulary) -> list[str]:
    """Return `arguments` with two dashes on long flags and no values on boolean flags."""
    result: list[str] = []
    end = len(arguments) - vocabulary.verbatim
    remaining = iter(arguments[:end])
    for argument in remaining:
        if argument == "--":
            result.append(argument)
            result.extend(remaining)
            break
        flag = _flag(argument, vocabulary)
        if flag is None:
            result.append(argument)
            continue
        result.extend(flag)
        if vocabulary.takes_next(flag):
            result.extend(value for value in [next(remaining, None)] if value is not None)
    return [*result, *arguments[end:]]


def _flag(argument: str, vocabulary: Vocabulary) -> list[str] | None:
    """Return the normalized arguments for a flag, or None if the argument is not a flag."""
    if short := _SHORT_WITH_VALUE.fullmatch(argument):
        return [short["flag"], short["value"]]
    if _SHORT_WITH_NUMBER.fullmatch(argument):
        return None
    match = _LONG.fullmatch(argument[1:] if argument.startswith("--") else argument)
    if match is None:
        return None
    name, value = match["name"], match["value"]
    if len(name) == 1 and not argument.startswith("--"):
        return [argument]
    switch = name in vocabulary.switches and name not in vocabulary.valued
    if value is not None and switch and value[1:].lower() in _TRUE | _FALSE:
        if value[1:].lower() in _TRUE:
            return [f"--{name}"]
        opposite = vocabulary.switches[name]
        return [f"--{opposite}"] if opposite else []
    return [f"--{name}{value or ''}"]
