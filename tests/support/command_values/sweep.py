"""Runs the cases of `holdfast`, and yields what is wrong.

A varied line may ask only for changes that its intended line asks for too. It then runs again with its changes applied,
where that leaves the node usable. No run may end in a traceback.
"""

import contextlib
import functools
import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from support.command_values import cases, site
from support.command_values.cases import Case
from support.command_values.runs import Run, Runner
from support.vault.vault_snapshots import Api

_REVOCATIONS = ("lease revoke", "token revoke", "migrate revoke-leases", "operator seal")
_REVOCATIONS += ("operator raft join-token revoke", "operator replication revoke-secondary")
_LOGINS = ("auth", "login", "token renew")
"""They only warn, because a revocation may need their token."""
_CLEARED_GRANTS = ("azure-vault apply -managed-identity-role",)
"""An empty value removes what the flag grants, with other requests than those that grant it."""
_REJECTED_BY_NODE = ("notification write -path", "notification write -type")
"""The command sends these, and test_empty_variables_node.py shows that the node rejects them."""
_NODE_COMMANDS = ("operator", "migrate")
_TYPICAL_COMMANDS = ("kv put", "login", "operator seal", "token create")
"""Their shared flags and variables are also varied in the runs whose changes are applied."""


def sweep(directory: Path, select: Callable[[Case], bool], counts: Counter[str]) -> Iterator[str]:
    """Run the selected cases, count the runs, and yield a text for each problem."""
    selected = {name: list(filter(select, cases.generate(name, command))) for name, command in cases.list_commands()}
    with site.start_node(directory) as api, contextlib.chdir(directory):
        other_token = api.write("auth/token/create", policies=["root"])["auth"]["client_token"]
        site.create_home(directory / "template", other_token)
        (directory / "saved.snap").write_bytes(api.request("GET", "sys/storage/raft/snapshot").content)
        shared = {"CA_FILE": str(directory / "vault-ca.pem"), "SNAPSHOT": str(directory / "saved.snap")}
        environment = {"HOLDFAST_ADDR": site.ADDRESS, "HOLDFAST_TOKEN": site.ROOT_TOKEN, "HOLDFAST_MAX_RETRIES": "0"}
        environment |= {"HOLDFAST_CACERT": shared["CA_FILE"], "VAULT_TOKEN": other_token}
        runner = Runner(directory / "template", environment)
        runner.variables = site.create_objects(api, "") | shared
        for name, of_command in selected.items():
            yield from _compare_with_intended(runner, name, of_command, counts)
        for name, of_command in selected.items():
            deep = [case for case in of_command if not (case.typed or case.is_global) or name in _TYPICAL_COMMANDS]
            yield from _run_with_changes(api, runner, name, deep, counts)


def _is_exempt(case: Case) -> bool:
    """Return whether the changes of a case may differ. A migration is not stopped for its context or its source."""
    if case.command.startswith("migrate ") and case.subject.endswith(("_CONTEXT", "VAULT_NAMESPACE")):
        return True
    if case.command in _REVOCATIONS + _LOGINS:
        return True
    return f"{case.command} {case.subject}" in _CLEARED_GRANTS + _REJECTED_BY_NODE


def _is_passed_on(case: Case, run: Run) -> bool:
    """Return whether the node gets a mistyped value as it was typed. test_parameter_slips.py covers the rest."""
    forms = (json.dumps(case.typed), "nanos: ")  # the second is an exact duration in a gRPC message
    return bool(case.typed) and any(form in change.data for change in run.changes for form in forms)


def _compare_with_intended(runner: Runner, name: str, selected: Sequence[Case], counts: Counter[str]) -> Iterator[str]:
    run = functools.cache(runner.run)
    for case in selected:
        varied = run(case.varied)
        counts["compared runs"] += 1
        if varied.traceback:
            yield f"{case.varied}\n{varied.traceback}"
        if varied.changes and not _is_exempt(case) and not _is_passed_on(case, varied):
            counts["comparisons"] += 1
            if further := varied.changes - run(case.intended).changes:
                yield f"{case.varied}\n  asks for {min(further)}\n  instead of {set(run(case.intended).changes)}"
        counts["stopped"] += "Nothing was done" in varied.output


def _run_with_changes(
    api: Api, runner: Runner, name: str, selected: Sequence[Case], counts: Counter[str]
) -> Iterator[str]:
    variables = {}
    if not name.startswith(_NODE_COMMANDS) and len(selected) > len(cases.OF_ANY_VALUE):
        runner.writable = variables["HOLDFAST_NAMESPACE"] = name.replace(" ", "-") + "-runs"
        api.write(f"sys/namespaces/{runner.writable}")
        runner.variables = {**runner.variables, **site.create_objects(api, runner.writable)}
    for case in selected:
        counts["other runs"] += 1
        if problem := runner.run(case.varied, **variables).traceback:
            yield f"{case.varied}\n{problem}"
