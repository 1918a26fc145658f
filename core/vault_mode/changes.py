"""Everything that Vault mode changes. The preview shows this list, and the reference page is generated from it."""

import enum
from collections.abc import Sequence
from typing import NamedTuple


class Api(enum.StrEnum):
    """A client protocol."""

    VAULT = "vault"
    GRPC = "grpc"
    AWS = "aws"
    AZURE = "azure"


VAULT_ONLY = (Api.VAULT,)
WITH_GRPC = (Api.VAULT, Api.GRPC)
ALL_APIS = tuple(Api)


class Change(NamedTuple):
    """A behaviour that depends on Vault mode. off, on: one sentence each."""

    subject: str
    off: str
    on: str
    apis: tuple[Api, ...]
    """The APIs whose requests get `on`. The row's tests take their expectations from this."""


CHANGES: Sequence[Change] = (
    Change(
        "sudo",
        "Snapshots, Raft status, `sys/key-status`, `auth/token/create-orphan` and some other paths need `sudo`.",
        "A path needs `sudo` only if it does in Vault, which adds the entries of the plugin catalog.",
        WITH_GRPC,
    ),
    Change(
        "create and update",
        "A new policy or mount needs `create`, and a new database role or OIDC client needs `update`.",
        "Each path needs the same as in Vault, which is the reverse for these.",
        WITH_GRPC,
    ),
    Change(
        "lists",
        "The most specific rule decides the list of `a/b/`, so `a/b/*` overrides `a/*`.",
        "A wildcard rule that matches `a/b` decides, so `a/*` overrides `a/b/*`, unless that is a `deny`.",
        ALL_APIS,
    ),
    Change(
        "letter case",
        "A request for `auth/approle/role/Billing` needs a grant of that path and of `auth/approle/role/billing`.",
        "The first grant suffices. A rule that restricts the lowercase path still applies.",
        WITH_GRPC,
    ),
    Change(
        "mounts without a token",
        "`sys/internal/ui/mounts` needs a token.",
        "Without a token, it lists the type and description of the mounts with `listing_visibility=unauth`.",
        WITH_GRPC,
    ),
    Change(
        "CIDRs of created tokens",
        "A token inherits its creator's, unless its token role has some.",
        "A token from a role, and an orphan that is created with `sudo`, inherit none.",
        WITH_GRPC,
    ),
    Change(
        "token roles",
        "`no_parent` creates an orphan, and the role's period overrides the request's. Another type than the role's"
        " is rejected, as is a batch token if the role has a period, an explicit maximum TTL or a use limit.",
        "`no_parent` is ignored, the shorter period sets the first TTL, and the role's type overrides the request's."
        " The role's period and explicit maximum TTL cap a batch token's TTL.",
        WITH_GRPC,
    ),
    Change(
        "default policy of created tokens",
        "`no_default_policy` and a role's `token_no_default_policy` remove it unless the request names it, and a role"
        " that disallows it omits it.",
        "The first always removes it, and the second only stops a role with policy lists from adding it. A role that"
        " does not add it rejects it unless its lists allow it.",
        WITH_GRPC,
    ),
    Change(
        "token renewal",
        "It fails if the role's policies have changed.",
        "For AppRole, JWT, OIDC, Kubernetes, AWS and Azure, it succeeds if the role has only gained policies that"
        " restrict nothing. For any method, the role may have gained `default`.",
        WITH_GRPC,
    ),
    Change(
        "PKI tidy",
        "`tidy_expired_issuers` has no effect.",
        "It deletes expired issuers, so a policy that allows `tidy` or `config/auto-tidy` also allows that.",
        WITH_GRPC,
    ),
    Change(
        "OIDC UserInfo",
        "It supplies only the claims that the ID token lacks.",
        "Its claims also replace those of the ID token.",
        WITH_GRPC,
    ),
    Change(
        "LDAP libraries",
        "A name has one segment.",
        "It may contain `/`, so a policy that allows writing `library/team/*` also allows creating libraries there.",
        WITH_GRPC,
    ),
    Change(
        "Kubernetes engine",
        "Its configuration needs `kubernetes_host` and `service_account_jwt`.",
        "Without them it uses the node's own pod, whose rights a writer of the configuration can then use.",
        WITH_GRPC,
    ),
    Change(
        "AWS logins",
        "Lookups in EC2 and IAM need `access_key` and `secret_key`.",
        "Without a key, the node's default AWS credential chain is used.",
        WITH_GRPC,
    ),
    Change(
        "Google Cloud and Azure credentials",
        "The `gcp` engine, `gcp` and `azure` logins and the `gsuite` provider use only configured credentials.",
        "Without them they use the node's own identity, whose rights a writer of the mount can then use. The node's"
        " `AZURE_` variables supply what the configuration of an `azure` auth method lacks.",
        WITH_GRPC,
    ),
    Change(
        "EC2 identity documents",
        "Only the certificates in `config/certificate` verify them.",
        "AWS's public certificates are built in too.",
        WITH_GRPC,
    ),
    Change(
        "Alias metadata",
        "An `approle` alias has the role's name, and a `userpass`, `radius` or `ldap` alias has the `username`.",
        "An `approle` alias also has the metadata of the login's secret ID, and a `userpass` or `radius` alias"
        " has none. After a login through Vault's API, an `ldap` alias has `name`, `rawUsername` and"
        " `effectiveUsername`.",
        (*WITH_GRPC, Api.AZURE),
    ),
    Change(
        "KV settings",
        "A secret's own `max_versions` and `delete_version_after` override the mount's.",
        "The shorter `delete_version_after` applies. So does the higher `max_versions`, if the secret's own was"
        " imported from a Vault snapshot, or written by an earlier release.",
        ALL_APIS,
    ),
    Change(
        "created tokens",
        "A root token with only `explicit_max_ttl` gets the default TTL, and a display name keeps `_` and `.`.",
        "The root token lives until that limit, and both characters become `-`.",
        WITH_GRPC,
    ),
    Change(
        "entities, groups and aliases",
        "An update returns the ID, a name matches only its own letter case, and a group alias can be written twice.",
        "An update returns 204, a name matches in any letter case, and a group alias is updated only by its ID.",
        VAULT_ONLY,
    ),
    Change(
        "OIDC providers",
        "A provider without an `issuer` uses the one in `identity/oidc/config`.",
        "It uses the default API address. To keep its issuer, write `issuer` to the provider first.",
        WITH_GRPC,
    ),
)
"""What stored policies, roles and mounts permit. Unifying a row would widen the access in some existing cluster."""
