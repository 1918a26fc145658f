"""Assigns each remaining difference from Vault's command to its row in the table of differences."""

import re
from collections.abc import Iterator, Mapping, Sequence

from support.command_comparison import corpus

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.argv import Vocabulary
from holdfast.client.cli.main import cli

_KNOWN: Sequence[tuple[Difference, str, str]] = (
    (Difference.MISSING_COMMANDS, "snapshot inspect", "output"),
    (Difference.WORDING, "path-help|auth help", "output: (lacks|adds)"),
    (Difference.WORDING, "path-help", "requests: (lacks help|adds read sys/internal/help)"),
    (Difference.WORDING, "vault login", r"output: lacks the line (Success! You|is already|again\.|The token was not)"),
    (
        Difference.WORDING,
        "operator rekey",
        "output: .* line (Rekey verif|keys are|Vault unseal|securely|restarted|before)",
    ),
    (Difference.WORDING, "transit import", "output: lacks the line (Retrieving|Wrapping|Encrypting|Submitting)"),
    (Difference.WORDING, "fail-if-not-fulfilled", "output: lacks the line Token renewal completed"),
    (
        Difference.FAILURES,
        "-client-(cert|key)=|plain secret .* kv patch|restore .*missing",
        "exit code: 1 instead of 2",
    ),
    (Difference.FAILURES, ":1 .* init -status|init -key-shares=1 -key-threshold=2", "exit code: 1 instead of 2"),
    (Difference.FAILURES, "init -key-shares=1 -key-threshold=2", "error: lacks Code"),
    (Difference.FAILURES, "auth help", "exit code: 2 instead of 1"),
    (Difference.FAILURES, "transit import", "exit code: 2 instead of 3"),
    (Difference.FAILURES, "secret ended: vault patch", "output"),
    (Difference.FAILURES, "path-help|vault plugin re|snapshot restore|unseal key", "error: lacks Code"),
    (Difference.REJECTED, "remove-peer|auth tune -(options=)?version", "exit code: 2 instead of 0|output|state"),
    (Difference.REJECTED, "set-config( -format=.*)?$", "exit code: 2 instead of 0"),
    (Difference.ACCEPTED, "(enable|tune) -plugin-version|plugin info -version|reload .*-mounts|=wrapping_token", ""),
    (
        Difference.FEWER_REQUESTS,
        "(audit|auth|secrets) enable",
        "requests: lacks the parameter (local|config|external|options|seal)",
    ),
    (Difference.FEWER_REQUESTS, "(auth|secrets) enable", r"state: \S+options is an object instead of null"),
    (
        Difference.FEWER_REQUESTS,
        " tune|enable-versioning",
        "requests: lacks the parameter (.*_lease_ttl|options|force_no)",
    ),
    (Difference.FEWER_REQUESTS, "metadata patch", "requests: lacks the parameter custom_metadata"),
    (Difference.FEWER_REQUESTS, "capabilities kv2/a|plugin register", "requests: lacks the parameter (token|type)"),
    (Difference.FEWER_REQUESTS, "remove-peer", "requests: lacks the parameter dr_operation_token"),
    (Difference.FEWER_REQUESTS, " move ", "requests: lacks read sys/remount/status|output: lacks the line Waiting"),
    (Difference.FEWER_REQUESTS, "plugin deregister", "requests|output"),
    (Difference.CLUSTER_FACTS, "(auth|secrets) list", r"output: \S+deprecation_status"),
    (
        Difference.CLUSTER_FACTS,
        "(auth|secrets) list -detailed",
        r"output: lacks the line (token|cubbyhole|identity|sys)/",
    ),
    (Difference.CLUSTER_FACTS, "plugin list|operator members", "output"),
    (Difference.CLUSTER_FACTS, "plugin info", r"output: (\.args|\S*version|.*deprecation_status)"),
    (Difference.CLUSTER_FACTS, "autopilot state", r"output: lacks (the line Version|\.Servers\.)"),
    (Difference.SPELLING, r"1\.50|-output-curl-string", "output"),
    (Difference.SPELLING, "-wrap-ttl", r"output: \.request_id"),
)
"""A row, a pattern for the case's name, and a pattern for the difference."""

_TESTED_ELSEWHERE = re.compile(r"agent.*|proxy|server|events subscribe|monitor|ssh|namespace .*")
"""Programs that keep running, and namespaces, which the compared edition of Vault lacks."""


def explain(case: str, difference: str) -> Difference | None:
    """Return the row that declares a difference, or None."""
    return next((row for row, name, text in _KNOWN if re.search(name, case) and re.match(text, difference)), None)


def find_uncovered(commands: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield Vault's commands and flags that are missing or have no case, unless the table names them."""
    absent = re.findall(
        "`([^`]+)`", f"{Difference.MISSING_COMMANDS.value.vault} {Difference.MISSING_FLAGS.value.vault}"
    )
    cases = [*corpus.generate(commands), *corpus.SCRIPTS, *corpus.FIRST, *corpus.LAST]
    for command, flags in commands.items():
        if any(f"{command} ".startswith(f"{name} ") for name in absent):
            continue
        vocabulary = Vocabulary.of_line(cli, command.split())
        scripts = " ".join(case.script for case in cases if f"vault {command}" in case.script)
        is_compared = not _TESTED_ELSEWHERE.fullmatch(command)
        if is_compared and not scripts:
            yield f"{command} has no case"
        for flag in flags:
            if f"-{flag}" in absent or (flag in corpus.GLOBAL_FLAGS and command != "read"):
                continue
            if flag not in vocabulary.valued and flag not in vocabulary.switches:
                yield f"{command} lacks -{flag}"
            elif is_compared and f" -{flag}" not in scripts and f"{command} -{flag}" not in corpus.UNCOMPARED_FLAGS:
                yield f"{command} -{flag} has no case"
