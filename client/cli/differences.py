"""The differences between Vault's command and `holdfast`, and which of them `holdfast-vault` removes.

Code asks `App.follows` before it behaves as Vault's command. The manual's list is generated from this table, and the
comparison with Vault's command accepts no difference that is missing here.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

VAULT_PROGRAM = "holdfast-vault"
VAULT_VERSION = "1.21.0"
"""The version of Vault's command that `holdfast-vault` follows."""


class Scope(enum.Enum):
    """Where `holdfast-vault` behaves as Vault's command."""

    ALL_COMMANDS = enum.auto()
    VAULT_COMMANDS = enum.auto()
    """Only in the commands that Vault has. Holdfast's own commands have nothing to conflict with."""
    NOWHERE = enum.auto()
    """It behaves as `holdfast`."""


class Behaviors(NamedTuple):
    """What the two commands do, in Markdown."""

    subject: str
    vault: str
    holdfast: str
    scope: Scope = Scope.VAULT_COMMANDS


class Difference(enum.Enum):
    """One conflict between Vault's command and `holdfast`."""

    VARIABLES = Behaviors(
        "variables",
        "reads only `VAULT_` variables",
        "prefers `HOLDFAST_` variables, and also reads `BAO_` variables",
        Scope.ALL_COMMANDS,
    )
    ADDRESS = Behaviors(
        "address",
        "takes one URL, whose default port is 443 or 80. It may have a path prefix, or be `unix://SOCKET`."
        " `VAULT_AGENT_ADDR` and `-agent-address` override it",
        "takes a list of addresses, whose default port is 8200",
        Scope.ALL_COMMANDS,
    )
    TOKEN_STORE = Behaviors(
        "stored token",
        "uses `~/.vault-token`, whatever its permissions, or the `token_helper` in `~/.vault` or `VAULT_CONFIG_PATH`",
        "uses `~/.holdfast-token`, which must be private",
        Scope.ALL_COMMANDS,
    )
    COMMANDS = Behaviors(
        "commands",
        f"has no `migrate` and no `completion`. `version` prints `Vault v{VAULT_VERSION}` and the build",
        "has both, and prints Holdfast's version",
        Scope.ALL_COMMANDS,
    )
    ACCESSOR_FLAG = Behaviors(
        "`token -accessor`", "is a switch, which other flags may follow", "takes the next argument", Scope.ALL_COMMANDS
    )
    REQUESTS = Behaviors(
        "requests",
        "uses Vault's HTTP API, with its defaults, its rights and all of Vault mode. It retries twice, within 60"
        " seconds, and does not fail over",
        "uses gRPC, to which only part of Vault mode applies. It retries writes safely, and fails over",
    )
    OUTPUT = Behaviors(
        "standard output",
        "prints `Success!` messages, sorted keys, lists as `[a b]` and durations as `1h`, in its own tables."
        " `token lookup`, `token renew` and `login TOKEN` print the token",
        "prints its own messages and tables, with lists as JSON and durations in seconds, and without that token",
    )
    ERRORS = Behaviors(
        "errors",
        "prints the URL and the status, as in `Code: 403`, in every format",
        "prints the cause and the next step, as JSON with `-format=json`",
    )
    PROMPTS = Behaviors("destructive commands", "never asks for confirmation", "asks on a terminal")
    NOTHING_TO_DO = Behaviors(
        "nothing to do",
        "exits with 0 if a token to revoke has ended, no lease matches, an audit device is already disabled, no root"
        " token is being generated, or `tune` gets no setting",
        "fails",
    )
    EMPTY_RESULT = Behaviors(
        "empty results",
        "exits with 2 from the table of `audit list` without a device, and with 1 if `-field` names no field. An"
        " empty list in JSON is `{}`",
        "exits with 0 and 2, and prints nothing",
    )
    TOKEN_CREATION = Behaviors(
        "`token create`",
        "sends every parameter, also with its default. `-orphan` needs `sudo` on `auth/token/create`",
        "sends only the given parameters. `-orphan` uses `auth/token/create-orphan`",
    )
    WRAPPED_LOGIN = Behaviors(
        "`login -wrap-ttl`", "prints a wrapping token with `-token-only` or `-no-store`", "ignores the flag"
    )
    KV_VERSION = Behaviors("`secrets enable kv`", "creates a version 1 mount", "creates a version 2 mount")
    AUTH_TUNING = Behaviors(
        "`auth tune`", "writes to `sys/mounts/auth/PATH/tune`", "writes to `sys/auth/PATH/tune`, which needs `sudo`"
    )
    REKEY = Behaviors(
        "`operator rekey`",
        "activates the new keys at once, unless it was started with `-verify`",
        "requires their verification, unless it was started with `-no-verify`",
    )
    SNAPSHOT_FILE = Behaviors("`snapshot save`", "replaces an existing file", "needs `-force` for that")
    DEV_SERVER = Behaviors("`server -dev`", "behaves as Vault", "needs `-dev-vault-mode` for that")


VAULT_COMMANDS = frozenset(
    f"{group} {name}".strip()
    for group, names in {
        "": "delete list login patch path-help read server ssh status unwrap write",
        "audit": "disable enable list",
        "auth": "disable enable help list move tune",
        "kv": "delete destroy enable-versioning get list patch put rollback undelete",
        "kv metadata": "delete get patch put",
        "lease": "lookup renew revoke",
        "namespace": "create delete list lock lookup patch unlock",
        "operator": "generate-root init key-status members rekey rotate seal step-down unseal",
        "operator raft": "list-peers remove-peer",
        "operator raft autopilot": "get-config set-config state",
        "operator raft snapshot": "restore save",
        "plugin": "deregister info list register reload",
        "policy": "delete fmt list read write",
        "print": "token",
        "secrets": "disable enable list move tune",
        "token": "capabilities create lookup renew revoke",
        "transit": "import import-version",
    }.items()
    for name in names.split()
)
"""The commands of `Scope.VAULT_COMMANDS`."""
