"""A pytest plugin that fails a test of the manual when it starts a process with a root token.

It covers every test file that reads the manual's code blocks, however the file runs them. `support.manual.logins` has
the logins to use instead, and `as_root` for a page that says why it needs root.
"""

import functools
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
import requests

accepted_tokens: set[str] = set()
"""The tokens that are known not to be root tokens, and those that `as_root` allows."""

_ASSIGNMENT = re.compile(r"""\b((?:HOLDFAST|VAULT)_(?:ADDR|CACERT|TOKEN))=["']?([\w.:,/+=-]+)""")
_TOKEN_FILES = (".holdfast-token", ".vault-token")
_CONTAINED_SUITES = ("pods", "systemd")
"""Their nodes are in another network. tests/unit/project/test_manual_logins.py checks their pages."""


def runs_manual(source: str) -> bool:
    """Return whether the source of a test file reads the manual's code blocks."""
    extracts_blocks = bool(re.search(r"```.*\(\.[*+]|<!-- try:", source)) and bool(
        re.search(r'"docs\b|README\.md', source)
    )
    return extracts_blocks or "from support.manual" in source


def check_tokens(command: str, directory: Path, environment: Mapping[str, str]) -> None:
    """Fail if a command has a root token: in its environment, its text, a `*.env` file, or a stored login."""
    scripts = [command, *(file.read_text() for file in directory.glob("*.env"))]
    sources = [environment, *({**environment, **dict(_ASSIGNMENT.findall(script))} for script in scripts)]
    if "HOME" in environment and Path(environment["HOME"]) != Path.home():
        files = [Path(environment["HOME"], name) for name in _TOKEN_FILES]
        sources += [{**environment, "HOLDFAST_TOKEN": file.read_text().strip()} for file in files if file.exists()]
    for variables in sources:
        token = _read_variable(variables, "TOKEN")
        if token and token not in accepted_tokens:
            assert not _may_be_root(token, variables), (
                "a page's command has a root token, or one that no node could look up. Use a login from"
                f" support.manual.logins, or `as_root` if the page says why it needs root:\n{command}"
            )


def _read_variable(variables: Mapping[str, str], name: str) -> str:
    return variables.get(f"HOLDFAST_{name}") or variables.get(f"VAULT_{name}", "")


def _may_be_root(token: str, variables: Mapping[str, str]) -> bool:
    address = _read_variable(variables, "ADDR").partition(",")[0]
    url = address if "://" in address else f"https://{address}"
    options = {"headers": {"X-Vault-Token": token}, "verify": _read_variable(variables, "CACERT") or True}
    try:
        response = requests.get(f"{url}/v1/auth/token/lookup-self", timeout=60, **options)
    except OSError:
        return True
    if response.status_code == 403:  # a root token may look itself up
        return False
    if not response.ok or "root" in response.json()["data"]["policies"]:
        return True
    accepted_tokens.add(token)
    return False


@functools.cache
def _is_covered(file: Path) -> bool:
    return file.parent.name not in _CONTAINED_SUITES and runs_manual(file.read_text())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[object]:
    """Check the processes of fixtures of any scope too."""
    if not _is_covered(item.path):
        return (yield)
    start = subprocess.Popen.__init__

    @functools.wraps(start)
    def start_checked(process: Any, args: Any, *more: Any, **named: Any) -> None:
        command = str(args) if isinstance(args, str | Path) else " ".join(map(str, args))
        check_tokens(command, Path(named.get("cwd") or "."), named.get("env") or os.environ)
        start(process, args, *more, **named)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess.Popen, "__init__", start_checked)
        return (yield)
