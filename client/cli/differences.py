"""The differences between Vault's command and `holdfast`, and which of them `holdfast-vault` removes.

Code asks `App.follows` before it behaves as Vault's command. The manual's list is generated from this table, and the
comparison with Vault's command accepts no difference that is missing here.
"""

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
        "has no `migrate`, no `completion` and no contexts, and exits with 127 for an unknown command."
        f" `version` prints `Vault v{VAULT_VERSION}` and the build",
        "has them, exits with 1, and prints Holdfast's version",
        Scope.ALL_COMMANDS,
    )
    SWITCHES = Behaviors(
        "`-accessor`, `-cleanup-dead-servers`",
        "reads them as switches, which other flags may follow",
        "takes the next argument as their value",
        Scope.ALL_COMMANDS,
    )
    REQUESTS = Behaviors(
        "requests",
        "uses Vault's HTTP API, with Vault's defaults and responses. It waits 60 seconds for a"
        " response, retries twice, and does not fail over",
        "uses gRPC, which has its own defaults and responses. It retries writes safely, and fails over",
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
    PATHS = Behaviors(
        "empty segments of a path",
        "ignores `//`, and a slash at either end, except where a change would select another secret, policy or route",
        "also rejects [other stray slashes](empty-variables.md#paths-of-the-command)",
    )
    NOTHING_TO_DO = Behaviors(
        "nothing to do",
        "exits with 0 if an audit device is already disabled, no root token is being generated, or `tune` gets no"
        " setting",
        "fails",
    )
    EMPTY_RESULT = Behaviors(
        "empty results",
        "exits with 2 from the table of `audit list` without a device, and with 1 if `-field` names no field. An"
        " empty list in JSON is `{}`",
        "exits with 0 and 2, and prints no `{}`",
    )
    NEGATIVE_RESULT = Behaviors(
        "negative results",
        "exits with 0 if `write` gets `valid: false`, or if `kv get` finds a deleted or destroyed version",
        "prints the response, and exits with 2",
    )
    TOKEN_CREATION = Behaviors(
        "`token create`",
        "sends every parameter, also with its default. `-orphan` needs `sudo` on `auth/token/create`",
        "sends only the given parameters. `-orphan` uses `auth/token/create-orphan`",
    )
    WRAPPED_LOGIN = Behaviors(
        "`login -wrap-ttl`", "prints a wrapping token with `-token-only` or `-no-store`", "rejects the flag"
    )
    EMPTY_VALUES = Behaviors(
        "empty values",
        "takes most as not given, except `token create -role`. `token lookup` and `token renew` use the caller's token",
        "[fails](empty-variables.md) if the command changes something",
    )
    REPEATED_KEYS = Behaviors(
        "a key in several data arguments",
        "lets a later file replace it, and adds a later `key=value` to a list",
        "fails, unless all are `key=value`",
    )
    PRINTED_DEFAULTS = Behaviors(
        '`-cas=-1`, `-max-versions=-1`, `-delete-version-after=-1ns`, `-versions="5, 6"`',
        "takes the first three as not given, and ignores the space",
        "fails",
        Scope.ALL_COMMANDS,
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
    MONITOR = Behaviors("`monitor`", "exits with 1 after an error", "exits with 2", Scope.ALL_COMMANDS)
    DEV_SERVER = Behaviors("`server -dev`", "has Vault's rules for lists", "needs `-dev-strict-rules=false` for that")

    MISSING_COMMANDS = Behaviors(
        "other commands",
        "has `debug`, `hcp`, `pki`, `transform`, `version-history`, `operator migrate`, `operator usage`,"
        " `operator utilization`, `plugin runtime` and `plugin reload-status`. `operator raft join`,"
        " `operator raft snapshot inspect` and `operator diagnose` work with its own nodes and files",
        "says what to use instead. The last three have [their own flags and output](commands.md): the request to join"
        " goes to the cluster, not to the new node",
        Scope.NOWHERE,
    )
    MISSING_FLAGS = Behaviors(
        "other flags",
        "has `-migrate` for unsealing, `-recovery-token`, `-consul-auto`, `-consul-service`, `-dr-token` for Raft,"
        " `-disable-upgrade-migration`, `-unlock-key` in every command, `-download`, `-oci_image` and `-runtime` for"
        " plugins, and for the server `-dev-cluster-json`, `-exit-on-core-shutdown`, `-experiment`, `-log-file`,"
        " `-log-rotate-bytes`, `-log-rotate-duration`, `-log-rotate-max-files`, `-pprof-dump-dir` and `-recovery`",
        "rejects them. Only `holdfast` has shell completion",
        Scope.NOWHERE,
    )
    SESSIONS = Behaviors(
        "`ssh`, `monitor`",
        "also logs in with one-time passwords, and `monitor` keeps running on a sealed node",
        "has only `-mode=ca`, which is the default, and `monitor` fails there. Neither prints its request",
        Scope.NOWHERE,
    )
    LOGIN_PARAMETERS = Behaviors(
        "`login` parameters",
        "takes `mount=`, ignores unknown parameters, and reads `VAULT_LDAP_PASSWORD`",
        "takes `-path`, rejects unknown parameters, and needs `password=` or a terminal",
        Scope.NOWHERE,
    )
    WORDING = Behaviors(
        "explanations",
        "has its own help, reports progress, and explains the results of `login`, `init` and `rekey`",
        "has other words there, and `path-help` has no OpenAPI document and is audited as a read. Its tables escape"
        " control characters",
        Scope.NOWHERE,
    )
    FAILURES = Behaviors(
        "how a command fails",
        "exits with 2 for some invalid settings and files, for `kv patch` on version 1, and for `init -status` without"
        " a server; with 1 for `auth help` of an unknown path; with 3 for a failed `transit import`. A failed `patch`"
        " prints a deleted version's metadata",
        "exits with 1, 2 and 2 in these cases, and prints only the error. The HTTP status may differ for `path-help`,"
        " plugins, an invalid snapshot, and unsealing before `init`",
        Scope.NOWHERE,
    )
    REJECTED = Behaviors(
        "requests without effect",
        "accepts `remove-peer` of an unknown node, `autopilot set-config` without a setting, and `auth tune -version`",
        "exits with 2",
        Scope.NOWHERE,
    )
    ACCEPTED = Behaviors(
        "requests that fail in Vault",
        "fails for an unknown version of a built-in plugin, for `plugin reload -mounts`, and for"
        " `kv get -wrap-ttl -field=wrapping_token`",
        "ignores the version, and does the other two",
        Scope.NOWHERE,
    )
    TOLERATED = Behaviors(
        "mistakes",
        "fails for an unknown key in `~/.vault`, an unknown capability in `policy fmt`, `policy read root`, and some"
        " blank values. It keeps a space at the end of a path",
        "warns and continues. `holdfast-vault` removes that space",
        Scope.NOWHERE,
    )
    INVALID_VALUES = Behaviors(
        "empty, blank and surplus values",
        "takes a blank value as empty, ignores some values, and stores empty and repeated entries of a mount's lists",
        "keeps white space, rejects more values, and drops those entries. A failure may have the other exit code",
        Scope.NOWHERE,
    )
    FEWER_REQUESTS = Behaviors(
        "further requests",
        "sends empty parameters for some flags that were not given, polls after `move`, and looks a plugin up before"
        " `deregister`",
        "does not. A mount's `options` are then empty instead of null",
        Scope.NOWHERE,
    )
    CLUSTER_FACTS = Behaviors(
        "facts about the cluster",
        "lists Vault's plugins and versions, and each member's host name, version and delays",
        "lists Holdfast's plugins and versions, and the members' IDs. Every built-in mount is `supported`",
        Scope.NOWHERE,
    )
    SPELLING = Behaviors(
        "spelling",
        "turns the number `1.50` into `1.5`, and quotes every file name in `-output-curl-string`",
        "keeps the number, and quotes where a shell needs it. A wrapped response has a `request_id`",
        Scope.NOWHERE,
    )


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
