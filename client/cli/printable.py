"""The commands that reject `-output-curl-string` and `-output-policy` before they do anything."""

from __future__ import annotations

import click

from holdfast.client.local_errors import LocalError

_LOCAL = (
    "agent",
    "completion",
    "migrate aws",
    "migrate azure",
    "migrate preflight",
    "migrate rehearse",
    "migrate replay",
    "migrate rollback",
    "migrate vault",
    "migrate vault-snapshot",
    "migrate verify",
    "operator drill",
    "operator raft recover apply",
    "operator raft recover inspect",
    "operator raft recover plan",
    "operator raft snapshot inspect",
    "operator raft snapshot restore",
    "operator raft snapshot save",
    "policy fmt",
    "print token",
    "proxy",
    "run",
    "scan",
    "server",
    "version",
)
"""Commands that work on this machine or with another system."""

_LOCAL_WITH_FLAG = {
    "audit verify": "--offline",
    "operator diagnose": "--config",
    "operator generate-root": "--decode",
    "operator raft join": "--join-token",
    "operator unseal-keys": "--snapshot",
}

_WITHOUT_POLICY = (
    "audit verify",
    "auth help",
    "azure-vault policy",
    "azure-vault show",
    "kv copy",
    "kv move",
    "kv restore",
    "migrate activate",
    "migrate deactivate",
    "migrate revoke-leases",
    "network-rule break-glass",
    "operator capacity",
    "operator diagnose",
    "operator raft join",
    "operator raft join-token list",
    "operator raft join-token revoke",
    "operator raft snapshot repair",
    "operator replication disable",
    "operator replication promote",
    "operator vault-mode disable",
    "operator vault-mode enable",
    "path-help",
    "transit import",
    "transit import-version",
)
"""Commands that can need more than the rule of their first request: further rules, or a special token."""


def require_printable(context: click.Context, *, as_policy: bool) -> None:
    """Raise LocalError unless the command's request can be printed instead of running the command."""
    name = context.command_path.partition(" ")[2]
    flags = {flag for option in context.command.params if context.params.get(option.name or "") for flag in option.opts}
    if name in _LOCAL or _LOCAL_WITH_FLAG.get(name) in flags:
        raise LocalError(
            "this command is not a single API request, so it does not support -output-curl-string or -output-policy."
            " Nothing was done."
        )
    if as_policy and (name in _WITHOUT_POLICY or "--dr-operation-token" in flags):
        raise LocalError(
            "this command can need several rules or a special token, so it does not support -output-policy."
            " Nothing was done."
        )
