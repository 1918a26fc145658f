"""One run of the command: which program it is, and its flags and environment."""

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.differences import VAULT_COMMANDS, Difference, Scope
from holdfast.client.config import find_home


def has_stray_slash(value: str) -> bool:
    """Return whether a namespace or a mount begins or ends with a slash, or contains two in a row."""
    return "/" in value and "" in value.strip().split("/")


@dataclass
class Invocation:
    """The state of one run. `settings` holds the values of the global flags."""

    environment: Mapping[str, str] = field(default_factory=lambda: os.environ, repr=False)
    home: Path = field(default_factory=find_home)
    settings: dict[str, Any] = field(default_factory=dict, repr=False)
    vault_name: str = ""
    """The name by which `holdfast-vault` was called. It is empty for `holdfast`."""
    command: str = ""
    """The running command, such as "kv get"."""
    login_wrap_ttl_s: float = 0
    """The wrapping TTL of a login's response, which is otherwise never wrapped."""
    empty_parameters: list[str] = field(default_factory=list)
    """The flags that got an empty or blank value, such as "-ttl", and "an argument" for such an argument."""
    cluster_warnings: list[str] = field(default_factory=list, repr=False)
    """The cluster's warnings that were not printed, because they belong in the JSON or YAML output."""

    @property
    def program(self) -> str:
        """The name of the program."""
        return self.vault_name or "holdfast"

    def follows(self, difference: Difference) -> bool:
        """Return whether to behave as Vault's command in one of the ways in which `holdfast` differs from it."""
        scope = difference.value.scope
        is_in_scope = scope is Scope.ALL_COMMANDS or (scope is Scope.VAULT_COMMANDS and self.command in VAULT_COMMANDS)
        return bool(self.vault_name) and is_in_scope

    @property
    def variables(self) -> Mapping[str, str]:
        """The part of the environment that has the command's settings."""
        if not self.follows(Difference.VARIABLES):
            return self.environment
        return {name: value for name, value in self.environment.items() if name.startswith("VAULT_")}

    @property
    def shows_requests(self) -> bool:
        """Whether the request is printed instead of sent."""
        return bool(self.settings.get("output_curl") or self.settings.get("output_policy"))

    @property
    def shows_policy(self) -> bool:
        """Whether the request is printed as a policy. -output-curl-string takes precedence."""
        return self.shows_requests and not self.settings.get("output_curl")

    def warn_on_terminal(self, text: str) -> None:
        """Print a warning to standard error if that is a terminal."""
        if sys.stderr.isatty():
            click.echo(f"Warning: {text}", err=True)

    def caution(self, text: str) -> None:
        """Print a warning to standard error, even if that is not a terminal."""
        click.echo(f"Warning: {text}", err=True)
