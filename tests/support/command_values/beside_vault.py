"""Varies the values of Vault's commands, and compares `holdfast-vault` on Holdfast with Vault's command on Vault."""

import contextlib
import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support.command_comparison import corpus, known
from support.command_comparison.corpus import Case
from support.command_comparison.differences import find_differences
from support.command_comparison.runs import Observation, start_products
from support.command_values.cases import list_commands
from support.servers.vault_server import vault_command

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.argv import Vocabulary

_VARIABLES = {
    "ADDR": "$VAULT_ADDR",
    "AGENT_ADDR": "$VAULT_ADDR",
    "CACERT": "$CA_FILE",
    "CLIENT_TIMEOUT": "60",
    "FORMAT": "json",
    "MAX_RETRIES": "0",
    "NAMESPACE": "root",
    "SKIP_VERIFY": "true",
    "TOKEN": "$VAULT_TOKEN",
    "WRAP_TTL": "5m",
}

_KNOWN = (
    (r"-(field|path|id|version)=' '", "exit code: [12] instead of 0|output: lacks|requests|state"),
    (r"=' '", r'state: \S+ is " " instead of ""'),
    (r"(enable|tune) -", r"state: (lacks )?\S+config\.\w+_(keys|headers|accessors)( is a list of 1 .*)?$"),
    (r"-user-lockout-\S*duration= ", r"state: lacks \S+user_lockout_config"),
    (r"-identity-token-key=(' ')? ", "requests: adds the parameter identity_token_key"),
    (r"set-config -[a-z-]+=$", "exit code: 2 instead of 0"),
    (r"plugin list -detailed", "requests: lacks read sys/plugins/catalog"),
    (r"secrets list", r"output: \S+options is an object instead of null"),
)
"""Patterns of a case and of its difference, for the rows `INVALID_VALUES`, `REJECTED` and `FEWER_REQUESTS`."""


def generate(commands: Mapping[str, Sequence[str]]) -> Iterator[Case]:
    """Yield three cases for each flag and argument in the corpus. Shared flags and variables are tried with `read`."""
    own = dict(list_commands())
    for command, uses in corpus.USES.items():
        use = uses[0]
        words = use.arguments.split()
        for index, word in enumerate(words):
            for varied in () if word.startswith("-") else ("''", "' '", f"{word} {word}"):
                yield _case(command, [*words[:index], varied, *words[index + 1 :]], use)
        examples = corpus.FLAGS | dict(use.flags) | (corpus.GLOBAL_FLAGS if command == "read" else {})
        switches = Vocabulary.of(own[command]).switches
        for flag in (flag for flag in commands[command] if flag in examples):
            example, has_arguments, arguments = examples[flag].partition(" -- ")
            value, *companions = re.split(" (?=-)", example)
            others = [word for word in (arguments.split() if has_arguments else words) if f"{word}=".find(f"-{flag}=")]
            values = (f"-{flag}=", f"-{flag}=' '") if value or flag not in switches else (f"-{flag}=",)
            for varied in (*values, f"-{flag}{value} -{flag}{value}"):
                yield _case(command, [varied, *companions, *others], use)
    use = corpus.USES["read"][0]
    for name, value in _VARIABLES.items():
        for varied in ("", " ", f"{value},{value}"):
            yield _case("read", [use.arguments], use, f'VAULT_MAX_RETRIES=0 VAULT_{name}="{varied}" ')


def _case(command: str, words: Sequence[str], use: corpus.Use, variables: str = "") -> Case:
    script = f"{variables}vault {command} {' '.join(words)}"
    return Case(f"{use.kind} {use.state}: {script}", script, use.kind, use.state)


def compare(directory: Path, is_selected: Callable[[str], bool], counts: Counter[str]) -> Iterator[str]:
    """Run the selected cases on both products, and yield each difference that the manual does not list."""
    flags = {command: dict(corpus.list_commands(vault_command(), command.split()))[command] for command in corpus.USES}
    cases = [case for case in dict.fromkeys(generate(flags)) if is_selected(case.script)]
    with contextlib.chdir(directory), start_products(directory) as (vault, holdfast), ThreadPoolExecutor() as pool:
        running = pool.submit(vault.observe_alone, cases)
        ours = holdfast.observe_alone(cases)
        theirs = running.result()
    for case in cases:
        counts["comparisons"] += 1
        expected, actual = theirs[case.name], ours[case.name]
        if "Traceback" in actual.err:
            yield f"{case.name}\n{actual.err}"
        elif row := _explain_outcome(expected, actual):
            counts[row.value.subject] += 1
        elif found := [text for text in find_differences(expected, actual) if not _is_known(case.name, text)]:
            errors = [shlex.quote(" ".join(side.err.split())[:130]) for side in (expected, actual)]
            yield f"{case.name}\n  {'; '.join(found)[:260]}\n  Vault: {errors[0]}\n  ours: {errors[1]}"


def _is_known(case: str, difference: str) -> bool:
    is_listed = any(re.search(name, case) and re.match(text, difference) for name, text in _KNOWN)
    return is_listed or known.explain(case, difference) is not None


def _explain_outcome(vault: Observation, ours: Observation) -> Difference | None:
    """Return the row that allows one command to fail, or both to fail differently."""
    changed = any(not request.startswith(("read ", "list ")) for request in ours.requests)
    if ours.code and (vault.code or not changed):
        return Difference.INVALID_VALUES
    if vault.code and not ours.code and "Warning: " in ours.err:
        return Difference.TOLERATED
    return None
