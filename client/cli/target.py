"""Chooses the cluster, the namespace and the token of a command from its flags, variables and context."""

import os
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import click

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.invocation import Invocation, has_stray_slash
from holdfast.client.cli.local_ca import trust_local_ca
from holdfast.client.config import (
    CONTEXT_VARIABLE,
    CONTEXTS_DIRECTORY_NAME,
    RUN_CONTEXT_VARIABLE,
    RUN_NAMESPACE_VARIABLE,
    TOKEN_FILE_NAME,
    VARIABLE_PREFIXES,
    ClientConfig,
    lookup,
    read_ca_directory,
)
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.contexts.model import Context

CLI_RETRIES = 4
"""The default number of retries. It is low because a user is waiting."""


_CLI_ONLY_SETTINGS = frozenset(
    {
        "format",
        "non_interactive",
        "approval_reason",
        "wait_for_approval",
        "output_curl",
        "output_policy",
        "tls_skip_verify",
    }
    | {"agent_address", "disable_redirects", "policy_override", "context"}
)
"""Global flags that are not part of the client configuration."""

_SERVICES = ("agent", "proxy")
"""Commands that run unattended, so that `holdfast context use` must not move them to another cluster."""


class Target(Invocation):
    """The part of `App` that decides where requests go."""

    @cached_property
    def context(self) -> Context | None:
        """The context that applies. It is read once, so that a confirmation and its request have the same cluster."""
        if not self._has_contexts:
            return None
        from holdfast.client.contexts.selection import choose_context
        from holdfast.client.contexts.store import ContextStore

        return choose_context(
            ContextStore(self.home),
            self.environment,
            name=self.settings.get("context"),
            addresses=self.settings.get("addresses"),
            uses_selection=self.command not in _SERVICES,
            inherited=self.environment.get(RUN_CONTEXT_VARIABLE, "").strip(),
        )

    @property
    def _has_contexts(self) -> bool:
        """Whether a context is named or may be selected. Otherwise their modules are not imported."""
        variables = (self.environment.get(name, "").strip() for name in (CONTEXT_VARIABLE, RUN_CONTEXT_VARIABLE))
        is_named = self.settings.get("context") is not None or any(variables)
        return not self.vault_name and (is_named or os.path.isdir(self.home / CONTEXTS_DIRECTORY_NAME))

    @property
    def address_overrides_context(self) -> bool:
        """Whether a context might apply to the same command without its -address."""
        return "addresses" in self.settings and self._has_contexts and self.context is None

    @property
    def _inherits_namespace(self) -> bool:
        """Whether an enclosing `holdfast run` passed on a namespace, and its context applies without -context."""
        if RUN_NAMESPACE_VARIABLE not in self.environment or "context" in self.settings or self.context is None:
            return False
        return self.context.name == self.environment.get(RUN_CONTEXT_VARIABLE, "").strip()

    def find_typed_namespace(self) -> tuple[str, str] | None:
        """Return the flag or the variable that decides the namespace, and its value as typed. None if there is none."""
        if "namespace" in self.settings:
            return "-namespace", self.settings["namespace"]
        if self._inherits_namespace:
            return RUN_NAMESPACE_VARIABLE, self.environment[RUN_NAMESPACE_VARIABLE]
        names = () if self.context else (f"{prefix}_NAMESPACE" for prefix in VARIABLE_PREFIXES)
        return next(((name, value) for name in names if (value := self.variables.get(name, "").strip())), None)

    def may_have_doubtful_values(self) -> bool:
        """Return whether a value or a namespace's segment is empty, or an ignored variable may name another target."""
        variables = {name: value for name, value in self.variables.items() if name.startswith(VARIABLE_PREFIXES)}
        if self.empty_parameters or not all(map(str.strip, variables.values())):
            return True
        namespaces = [value for name, value in variables.items() if name.endswith("_NAMESPACE")]
        if any(map(has_stray_slash, [self.settings.get("namespace", ""), *namespaces])):
            return True
        if "context" in self.settings and CONTEXT_VARIABLE in variables:
            return True
        try:
            ignorable = variables.keys() - {RUN_NAMESPACE_VARIABLE}
            names_target = any(name.endswith(("_ADDR", "_NAMESPACE")) for name in ignorable)
            return names_target and self.for_holdfast().context is not None
        except LocalError:  # a command that needs the context reports it
            return False

    def describe_target(self) -> str:
        """Return the context or the addresses, and the namespace. It sends no request."""
        config = self.for_holdfast().config(token="")
        if config.context:
            cluster = f"context {config.context}"
        elif config.ports is not None:  # the port is not selected yet
            cluster = f"https://{config.ports.target.rpartition(':')[0]}"
        else:
            cluster = ",".join(map(config.url, config.targets))
        return f"{cluster}, {f'namespace {config.namespace}' if config.namespace else 'root namespace'}"

    def print_target(self) -> None:
        """Name the target on standard error, which scripts do not parse. Vault's commands have no such line."""
        if not (self.follows(Difference.OUTPUT) or self.shows_requests):
            click.echo(f"Target: {self.describe_target()}", err=True)

    def target_flags(self) -> str:
        """Return the flags, each after a space, with which a suggested command reaches the same target."""
        import shlex

        if self.context is not None:
            flags = {"context": self.context.name}
        else:
            flags = {"address": self.settings["addresses"]} if self.settings.get("addresses") else {}
        if "namespace" in self.settings or self._inherits_namespace:
            flags["namespace"] = self.config(token="").namespace or "root"
        return "".join(f" -{name}={shlex.quote(value)}" for name, value in flags.items())

    @cached_property
    def stored_token(self) -> str:
        """The token of `Difference.TOKEN_STORE`. A token helper runs only once."""
        from holdfast.client.cli.vault.settings import token_store

        return token_store(self).get()

    @property
    def token_file(self) -> Path:
        return self.home / TOKEN_FILE_NAME

    def for_holdfast(self) -> Self:
        """Return the app whose variables describe the Holdfast cluster. That is this one, except in a migration."""
        return self.without_vault_variables() if self.command.startswith("migrate ") else self

    def without_vault_variables(self) -> Self:
        """Return the app without the VAULT_* and BAO_* variables, which describe the source during a migration.

        Both apps then have the same context, so that confirmations and errors name the one that the requests use.
        """
        return self._without_vault_variables

    @cached_property
    def _without_vault_variables(self) -> Self:
        own = {name: value for name, value in self.environment.items() if not name.startswith(("VAULT_", "BAO_"))}
        app = replace(self, environment=own)
        self.context = app.context
        return app

    def connection_config(self, **overrides: Any) -> ClientConfig:
        """Return `config`, which with -tls-skip-verify trusts the certificate that the node presents."""
        config = self.config(**overrides)
        if self.follows(Difference.ADDRESS):
            from holdfast.client.cli.vault.settings import require_plain_address, warn_of_ignored_agent

            require_plain_address(self)
            warn_of_ignored_agent(self)
        if self.settings.get("agent_address"):
            raise LocalError("-agent-address works only with Vault's commands in `holdfast-vault`. Use -address.")
        if not self.skips_verification() or not any(map(config.uses_tls, config.targets)):
            return config
        from holdfast.client.cli.tls_skip_verify import WARNING, trust_presented_certificate

        self.warn_on_terminal(WARNING)
        return trust_presented_certificate(config)

    def skips_verification(self, *, default: bool = False) -> bool:
        """Return whether the flag, the environment or `default` disables TLS verification."""
        skip = self.settings.get("tls_skip_verify")
        if skip is None:
            variable = "" if self.context else lookup(self.variables, "SKIP_VERIFY")
            skip = default or variable.lower() in ("1", "t", "true")
        return bool(skip)

    def config(self, **overrides: Any) -> ClientConfig:
        """Return the client configuration. Flags override the environment, and `overrides` override both."""
        flags = {key: value for key, value in self.settings.items() if key not in _CLI_ONLY_SETTINGS}
        for name in ("ca_file", "client_cert_file", "client_key_file"):
            if file := flags.pop(name, ""):
                flags[name] = Path(file)
        for name, flag in (("timeout_s", "-timeout"), ("wrap_ttl_s", "-wrap-ttl")):
            if duration := flags.pop(name, ""):
                flags[name] = parse_duration(duration, field=flag).total_seconds()
        if (directory := flags.pop("ca_directory", None)) and not flags.get("ca_file"):
            flags["ca_directory"] = Path(directory)
            flags["ca_data"] = read_ca_directory(Path(directory))
        if flags.get("headers"):
            flags["headers"] = tuple(named_values(flags["headers"], "-header=NAME=VALUE", field="-header").items())
        if self.follows(Difference.ADDRESS):
            from holdfast.client.cli.vault.settings import build_config

            return build_config(self, flags, overrides)
        if not lookup(self.variables, "MAX_RETRIES"):
            flags["max_retries"] = CLI_RETRIES
        if self.context is not None:
            from holdfast.client.contexts.selection import context_settings

            if self._inherits_namespace:
                flags.setdefault("namespace", self.environment[RUN_NAMESPACE_VARIABLE])
            return ClientConfig(**context_settings(self.context, self.environment, flags | overrides))
        environment = {**self.environment, CONTEXT_VARIABLE: ""}
        return trust_local_ca(ClientConfig.from_environment(environment, home=self.home, **(flags | overrides)))
