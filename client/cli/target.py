"""Chooses the cluster, the namespace and the token of a command from its flags, variables and context."""

from __future__ import annotations

import os
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.invocation import Invocation
from holdfast.client.cli.local_ca import trust_local_ca
from holdfast.client.config import (
    CONTEXT_VARIABLE,
    CONTEXTS_DIRECTORY_NAME,
    TOKEN_FILE_NAME,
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
    {"format", "non_interactive", "output_curl", "output_policy", "tls_skip_verify"}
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
        name = self.settings.get("context")
        is_named = name is not None or self.environment.get(CONTEXT_VARIABLE, "").strip()
        if self.vault_name or not (is_named or os.path.isdir(self.home / CONTEXTS_DIRECTORY_NAME)):
            return None
        from holdfast.client.contexts.selection import choose_context
        from holdfast.client.contexts.store import ContextStore

        return choose_context(
            ContextStore(self.home),
            self.environment,
            name=name,
            addresses=self.settings.get("addresses"),
            uses_selection=self.command not in _SERVICES,
        )

    @property
    def context_label(self) -> str:
        """The start of a confirmation prompt, which names the context if one applies."""
        return "" if self.context is None else f"Context {self.context.name}: "

    @cached_property
    def stored_token(self) -> str:
        """The token of `Difference.TOKEN_STORE`. A token helper runs only once."""
        from holdfast.client.cli.vault.settings import token_store

        return token_store(self).get()

    @property
    def token_file(self) -> Path:
        return self.home / TOKEN_FILE_NAME

    def without_vault_variables(self) -> Self:
        """Return the app without the VAULT_* and BAO_* variables, which describe the source during a migration.

        Both apps then have the same context, so that confirmations and errors name the one that the requests use.
        """
        own = {name: value for name, value in self.environment.items() if not name.startswith(("VAULT_", "BAO_"))}
        app = replace(self, environment=own)
        self.context = app.context
        return app

    def connection_config(self, **overrides: Any) -> ClientConfig:
        """Return `config`, which with -tls-skip-verify trusts the certificate that the node presents."""
        config = self.config(**overrides)
        if self.follows(Difference.ADDRESS):
            from holdfast.client.cli.vault.settings import require_plain_address

            require_plain_address(self)
        if self.settings.get("agent_address"):
            raise LocalError("-agent-address works only with Vault's commands in `holdfast-vault`. Use -address.")
        if not self.skips_verification() or not any(map(config.uses_tls, config.targets)):
            return config
        from holdfast.client.cli.tls_skip_verify import WARNING, trust_presented_certificate

        self.warn(WARNING)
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
            if flags.get(name):
                flags[name] = Path(flags[name])
        if flags.get("timeout_s"):
            flags["timeout_s"] = parse_duration(flags["timeout_s"], field="-timeout").total_seconds()
        if flags.get("wrap_ttl_s"):
            flags["wrap_ttl_s"] = parse_duration(flags["wrap_ttl_s"], field="-wrap-ttl").total_seconds()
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

            return ClientConfig(**context_settings(self.context, self.environment, flags | overrides))
        return trust_local_ca(self.config_without_context(**(flags | overrides)))

    def config_without_context(self, **overrides: Any) -> ClientConfig:
        """Return the configuration from `overrides`, the variables and the token file."""
        return ClientConfig.from_environment({**self.environment, CONTEXT_VARIABLE: ""}, home=self.home, **overrides)
