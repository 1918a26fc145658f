"""No page gives a secret to a program that logs its arguments or variables.

sudo writes both to the journal. Docker records an `exec` as an event, and Kubernetes in its audit log.
"""

import re

import pytest
from support.checkout import tracked

_LOGGING_COMMAND = re.compile(r"\b(?:sudo|doas|pkexec|systemd-run|(?:docker|podman|kubectl)\b[^|;&]* exec) ([^|;&<>]*)")
_SECRET_NAME = r"\w*(?:token|password|secret|secret_id|_key|unseal_key)\b"
_SECRET_ARGUMENT = re.compile(
    rf"""
    --preserve-env | ^-E\b
    | \$\{{?{_SECRET_NAME} | \bprint\ token\b
    | {_SECRET_NAME}=(?![-@]) | -(?:join-)?token\ (?![-@])
    | \b(?:operator\ unseal|holdfast\ login)\ +(?![-\s]|$)
    """,
    re.IGNORECASE | re.VERBOSE,
)


def logs_a_secret(line: str) -> bool:
    return any(_SECRET_ARGUMENT.search(arguments) for arguments in _LOGGING_COMMAND.findall(line))


@pytest.mark.parametrize(
    "line",
    [
        "sudo --preserve-env=HOLDFAST_TOKEN -u holdfast holdfast operator upgrade-check",
        "sudo -E holdfast status",
        "sudo HOLDFAST_TOKEN=$(cat token) holdfast status",
        'ssh node sudo holdfast status -token "$t"',
        'sudo holdfast operator unseal "$share"',
        "sudo holdfastd join --join-token TOKEN",
        "docker exec node holdfast kv put secret/app api_key=s3cr3t",
        "kubectl -n secrets exec vault-0 -- holdfast login hfs.example",
    ],
)
def test_logged_secret_is_recognized(line: str) -> None:
    assert logs_a_secret(line)


def test_no_command_of_the_manual_logs_a_secret() -> None:
    found = [
        f"{page.name}: {line}"
        for page in tracked("*.md")
        for block in re.findall(r"^\s*```(?:sh|yaml)\n(.*?)^\s*```", page.read_text(), re.MULTILINE | re.DOTALL)
        for line in block.replace("\\\n", " ").splitlines()
        if logs_a_secret(line.partition(" # ")[0])
    ]
    assert not found
