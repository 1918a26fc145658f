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
    """The APIs whose requests get `on`. The row's tests take their expectations from this. Empty for the agent."""


RIGHTS: Sequence[Change] = (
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
        "A wildcard rule that matches `a/b` decides, so `a/*` overrides `a/b/*`, even if that is a `deny`.",
        ALL_APIS,
    ),
    Change(
        "letter case",
        "A request for `auth/approle/role/Billing` needs a grant of that path and of `auth/approle/role/billing`.",
        "The first grant suffices. A rule that restricts the lowercase path still applies.",
        WITH_GRPC,
    ),
    Change(
        "templates",
        "A policy rule grants nothing if its template's value contains `/`.",
        "The value may contain `/`, but it still cannot add a wildcard.",
        ALL_APIS,
    ),
    Change(
        "trailing slash",
        "A read, write or deletion of `secret/data/app/` applies to `secret/data/app`.",
        "In KV and the cubbyhole it names a folder: the rule `secret/data/app/*` applies, a read gets 404, and a"
        " deletion does nothing. A write gets 400, unless the mount has `trim_request_trailing_slashes`.",
        VAULT_ONLY,
    ),
    Change(
        "HEAD requests",
        "They are authorized and served as reads.",
        "On a path that needs a token, they get status 403, or 405 with a root token.",
        VAULT_ONLY,
    ),
    Change(
        "mounts without a token",
        "`sys/internal/ui/mounts` needs a token.",
        "Without a token, it lists the type and description of the mounts with `listing_visibility=unauth`.",
        WITH_GRPC,
    ),
    Change(
        "cancelling a rekey",
        "It needs no nonce.",
        "It needs the nonce for the first ten minutes.",
        VAULT_ONLY,
    ),
    Change(
        "CIDRs of created tokens",
        "A token inherits its creator's, unless its token role has some.",
        "An orphan or a token from a role inherits none.",
        WITH_GRPC,
    ),
    Change(
        "token roles",
        "`no_parent` creates an orphan, and the role's period overrides the request's. Another type than the role's"
        " is rejected, as is a batch token if the role has a period, an explicit maximum TTL or a use limit.",
        "`no_parent` is ignored, the shorter period sets the first TTL, and the role's type overrides the request's."
        " A batch token is created without those limits, unless the role has `token_type=service`.",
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
        "It fails if the role's policies have changed, and applies the role's new CIDRs and explicit maximum TTL.",
        "The token keeps all three; for AppRole, JWT, OIDC, Kubernetes, AWS and Azure, other policies do not stop it.",
        WITH_GRPC,
    ),
    Change(
        "lease renewal",
        "It fails if a database role has left `allowed_roles`, or if an `aws` role no longer issues IAM users.",
        "It succeeds until the lease's maximum TTL. To end such leases, revoke them by prefix.",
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
        "LDAP letter case",
        "A group alias must have the directory's spelling or be in lower case.",
        "A group alias that is written in this mode matches in any case.",
        WITH_GRPC,
    ),
    Change(
        "LDAP usernames",
        "A token's `username` is in lower case.",
        "A token has the username as it was typed.",
        VAULT_ONLY,
    ),
    Change(
        "LDAP libraries",
        "A name has one segment.",
        "It may contain `/`, so a policy that allows writing `library/team/*` also allows creating libraries there.",
        WITH_GRPC,
    ),
    Change(
        "AWS roles written with `arn`",
        "They issue credentials at both `creds/` and `sts/`.",
        "A role that is written in this mode issues IAM users only at `creds/`, and assumes roles only at `sts/`.",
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
        " `AZURE_` variables override the configuration of every `azure` auth method, including its tenant.",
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
        "An `approle` alias has the role's name, and a `userpass` or `radius` alias has the username.",
        "An `approle` alias also has the metadata of the last login's secret ID, and the others have none.",
        (*WITH_GRPC, Api.AZURE),
    ),
)
"""What a caller may do, and whose credentials a mount uses."""

DATA: Sequence[Change] = (
    Change(
        "KV settings",
        "A secret's own `max_versions` and `delete_version_after` override the mount's.",
        "The higher `max_versions` and the shorter `delete_version_after` apply.",
        ALL_APIS,
    ),
    Change(
        "KV metadata",
        "A request to `delete/` or `undelete/` that changes no version stores nothing.",
        "It sets `last_updated_by`.",
        WITH_GRPC,
    ),
    Change(
        "default TTL",
        "Without a `default_lease_ttl`, a mount's `max_lease_ttl` also lengthens leases and SSH certificates.",
        "The default stays the system's `max_lease_ttl`.",
        WITH_GRPC,
    ),
    Change(
        "created tokens",
        "A root token with only `explicit_max_ttl` gets the default TTL, and a display name keeps `_` and `.`.",
        "The root token lives until that limit, and both characters become `-`.",
        WITH_GRPC,
    ),
    Change(
        "token periods",
        "A period may exceed the maximum TTL.",
        "The maximum TTL caps each period.",
        VAULT_ONLY,
    ),
    Change(
        "renewal without an increment",
        "The token gets its initial TTL.",
        "A login token gets its role's current TTL, and any other token the TTL of its last renewal.",
        VAULT_ONLY,
    ),
    Change(
        "null",
        "A parameter that is `null` counts as omitted, except that it clears `custom_metadata` in a patch. A group"
        " without members or policies has empty lists.",
        "It is the zero value, except for most durations: it clears a stored parameter, and an action may reject it."
        " Such lists begin as `null`.",
        VAULT_ONLY,
    ),
    Change(
        "invalid UTF-8",
        "A JSON body with such a byte is rejected.",
        "Each such byte becomes U+FFFD, so a value in Latin-1 loses its accented letters.",
        VAULT_ONLY,
    ),
    Change(
        "quota settings",
        "A write to `sys/quotas/config` keeps the settings that it omits.",
        "It resets them; a quota keeps an omitted role, and the path of a mount gets a final `/`.",
        VAULT_ONLY,
    ),
    Change(
        "Omitted role parameters",
        "A write keeps `role_type`, `bound_claims_type` and `bound_service_account_namespace_selector`, and a `jwt`"
        " role without a type accepts JWT logins.",
        "The last two are reset, and `role_type` is `oidc` if the write has `allowed_redirect_uris`.",
        VAULT_ONLY,
    ),
    Change(
        "Omitted configuration parameters",
        "A write keeps the `aws` engine's `username_template`, the `ldap` engine's `length` and"
        " `credential_type`, and the retry settings and `root_password_ttl` of `azure`.",
        "It resets them.",
        VAULT_ONLY,
    ),
    Change(
        "Defaults of auth methods",
        "A secret ID that never expires has the `expiration_time` null, a `cert` role's `display_name` may be empty,"
        " `radius` waits 5 seconds, and an unconfigured `jwt` mount returns defaults.",
        "The time is in the year 1, the name is the role's, `radius` waits 10 seconds, and `jwt` returns 404.",
        VAULT_ONLY,
    ),
    Change(
        "LDAP defaults",
        "A new configuration has `request_timeout=10`, `tls_max_version=tls13` and empty filters, and an alias has the"
        " metadata `username`.",
        "It has `90`, `tls12` and the default filters, and an alias has `name`, `rawUsername` and `effectiveUsername`.",
        VAULT_ONLY,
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
    Change(
        "PKI certificates",
        "`signature_bits` applies to EC issuers, a subject from a CSR is copied byte for byte, and `use_csr_sans`"
        " ignores `other_sans`. The first of a CSR's common names is certified.",
        "The curve selects the hash, the subject gets Vault's string types, and `other_sans` is added. The last common"
        " name is certified.",
        VAULT_ONLY,
    ),
    Change(
        "PKI key usages",
        "`ext_key_usage` accepts names such as `ExtKeyUsageOCSPSigning` and `ocsp_signing`.",
        "They are ignored with a warning, unless no extended key usage would remain: write `OCSPSigning`.",
        WITH_GRPC,
    ),
    Change(
        "PKI roles",
        "Empty `cn_validations` and `signature_bits` stay empty, and a rewritten role keeps its"
        " `serial_number_source`.",
        "Vault's defaults apply.",
        VAULT_ONLY,
    ),
    Change(
        "PKI backdating",
        "With `not_before_duration=0`, a certificate is valid from its issuance.",
        "The certificate is valid from 30 seconds earlier.",
        WITH_GRPC,
    ),
    Change(
        "PKI issuers",
        "A write to `issuer/NAME` keeps the settings that it omits.",
        "It resets them, including the name and `usage`. PATCH keeps them.",
        VAULT_ONLY,
    ),
    Change(
        "transit",
        "An `hmac` key has 32 bytes by default, an RSA key rejects a `context`, a prehashed input must match"
        " `hash_algorithm`, and a missing certificate chain is exported as empty. Every parameter is validated, and a"
        " batch may mix items with and without a `context`.",
        "`key_size` is required, the `context` is ignored, an ECDSA key signs a digest of any length, and the export"
        " fails. Some unused parameters are not validated, and such a batch is rejected.",
        VAULT_ONLY,
    ),
    Change("SSH certificates", "An RSA CA signs with SHA-512 by default.", "It signs with SHA-256.", VAULT_ONLY),
    Change(
        "AWS calls",
        "The `aws` engine does not retry them.",
        "It retries them `max_retries` times, except a change to IAM that may have taken effect.",
        WITH_GRPC,
    ),
    Change(
        "audit entries",
        "`error` is a code such as `PERMISSION_DENIED`, a write is an `update`, and all numbers are hashed.",
        "Entries have Vault's fields, operations and error phrases, with readable token metadata, versions and TTLs.",
        ALL_APIS,
    ),
    Change(
        "audit devices",
        "They are listed as `local`, unknown options are rejected, and the default syslog tag is `holdfast`.",
        "They are listed as written, unknown options are ignored with a warning, and the default tag is `vault`.",
        VAULT_ONLY,
    ),
)
"""What is stored, issued or audited."""

UNSET_VISIBILITY = "`listing_visibility`"

RESPONSES: Sequence[Change] = (
    Change(
        "PKI responses",
        "A missing issuer or key has status 404, `issuer/NAME/crl/delta` is DER, and deleting an EAB key returns 204.",
        "The status is 500, which Terraform needs, the CRL is JSON, and the deletion returns 200. A new root and"
        " `tidy-status` report Vault's defaults. `generate/existing` rejects `key_bits`.",
        VAULT_ONLY,
    ),
    Change(
        "SSH CA",
        "A generated key has no final newline, `public_key` omits the comment, and importing a key returns 204.",
        "The key is returned as it was written or with a newline, and importing it returns it too.",
        VAULT_ONLY,
    ),
    Change(
        "results in sys/",
        "Revoking a prefix, rotating the key and other operations return their result with status 200.",
        "They return 204, and the status of a rekey's verification is 400 if there is no rekey.",
        VAULT_ONLY,
    ),
    Change(
        "internal errors",
        "An unreachable database, directory, RabbitMQ, Kubernetes, GitHub, AWS or Google Cloud causes status 503, as"
        " does configuring an unreachable JWT issuer. A missing configuration, CA or key causes 400 or 404, and"
        " deleting a missing `ldap` static role 204.",
        "These and a few invalid requests get Vault's status, which is mostly 500, and 400 for STS during a login. The"
        " message is the same.",
        VAULT_ONLY,
    ),
    Change(
        "omitted token",
        "`auth/token/lookup` and `identity/oidc/introspect` return 400 without the parameter `token`.",
        "The first looks up the calling token, and the second reports an inactive token.",
        VAULT_ONLY,
    ),
    Change(
        "unset lists and maps",
        "They are `[]` or `{}`.",
        "They are null where they are in Vault: in roles, PKI issuers, `options`, SSH lookups and a rekey's status.",
        VAULT_ONLY,
    ),
    Change(
        "force_no_cache",
        "Tuning a mount with `force_no_cache=false` resets the setting.",
        "With any other change, it keeps the setting, because Vault's clients always send that value.",
        VAULT_ONLY,
    ),
    Change(
        "paths below a mount",
        "`sys/mounts/PATH` and the `tune` paths need the exact path of a mount.",
        "Reading or tuning a path below a mount applies to that mount, if the caller may also do so at its own path.",
        VAULT_ONLY,
    ),
    Change(
        "empty path segments",
        "A path such as `secret/data//app` is rejected.",
        "It is redirected to `secret/data/app`.",
        VAULT_ONLY,
    ),
    Change(
        "warnings about settings",
        "A write to an auth method, or to a cloud, directory or SSH engine, returns them with status 200.",
        "The status is 204. They are in the header `X-Holdfast-Warnings`, and `diagnose` reports insecure settings.",
        VAULT_ONLY,
    ),
    Change(
        "reported settings",
        "`tune` and `sys/rotate/config` report the defaults that apply, and fields without a value are null.",
        "They report Vault's defaults, and a field that Vault omits is omitted instead of null.",
        VAULT_ONLY,
    ),
    Change(
        "token responses",
        "Unset fields are null or empty, a renewal reports the remaining uses, and a forbidden token gets 403.",
        "Unset fields are omitted, a renewal reports the initial uses, a forbidden token gets 400, and `tidy` 202."
        " A bound CIDR of one address has no prefix length.",
        VAULT_ONLY,
    ),
    Change(
        "loggers",
        "An unknown logger has status 404, and `sys/loggers` lists only Holdfast's names.",
        "Reading one returns no level, changing one has status 400, and the list has Vault's names too.",
        VAULT_ONLY,
    ),
    Change(
        "`sys/metrics` in JSON",
        "Counters and samples are totals since the node started.",
        "They cover the last completed interval of ten seconds.",
        VAULT_ONLY,
    ),
    Change(
        UNSET_VISIBILITY,
        "A mount without this setting reports an empty string.",
        "The field is omitted. In an upgraded cluster, this may need `omit_unset`.",
        VAULT_ONLY,
    ),
    Change(
        "`sys/step-down`",
        "It is rejected in a cluster of one node.",
        "It succeeds, and the node still leads.",
        VAULT_ONLY,
    ),
    Change(
        "`local_secret_ids`",
        "A write to an existing `approle` role may repeat the value, also at `local-secret-ids`.",
        "The parameter is accepted only for a new role, and that path can only be read.",
        VAULT_ONLY,
    ),
    Change(
        "key shares",
        "`sys/init` and a rekey return the same text, which begins with `hfs1.`, in `keys` and `keys_base64`.",
        "`keys` is hexadecimal and `keys_base64` is base64. All three forms are accepted in both modes.",
        VAULT_ONLY,
    ),
    Change(
        "OpenPGP messages",
        "A rekey, its backup and `generate-root` return them ASCII-armored.",
        "They are in base64, and in `keys` hexadecimal.",
        VAULT_ONLY,
    ),
    Change("OIDC issuers", "Setting one returns 204.", "It returns 200 with a warning.", VAULT_ONLY),
    Change(
        "KV mounts",
        "A mount that was enabled as `kv` without a version has the option `version=1`.",
        "It has no such option.",
        VAULT_ONLY,
    ),
    Change(
        "KV version 1",
        "`lease_duration` is 0 unless the secret has a `ttl` key or a default TTL is set.",
        "It is 32 days then, so clients that poll by this value see a change that much later.",
        VAULT_ONLY,
    ),
    Change(
        "Kubernetes API server",
        "A `kubernetes` login returns 503 if the token cannot be reviewed.",
        "It returns 403.",
        VAULT_ONLY,
    ),
    Change(
        "Responses of cloud and directory plug-ins",
        "An unwritten `gcp` or `ldap` login configuration or `github` mapping returns 404, a write of a `gcp` login"
        " role 204, and a write to a missing roleset 400. The `gcp` engine's `service_account_email` is its key's.",
        "The statuses are 200, 200 and 405. `service_account_email` is returned as written.",
        VAULT_ONLY,
    ),
)
"""Statuses and response formats."""

AGENT: Sequence[Change] = (
    Change(
        "agent's address",
        "The `vault` block overrides environment variables, and the default port is 8200.",
        "Variables override the block, and a URL has its scheme's port. A cluster without the mode keeps its agents.",
        (),
    ),
    Change(
        "agent's templates",
        "`wait` has no effect, and a failed command is only logged.",
        "`wait` delays changes, and with `exit_on_retry_failure` a failed command stops the agent.",
        (),
    ),
    Change(
        "agent's deleted secrets",
        "A template or `holdfast run` gets no further change once one of its secrets is deleted.",
        "The deleted secret's last value is used for 24 hours, so the other secrets stay current.",
        (),
    ),
)
"""How `holdfast agent` reads its configuration."""

CHANGES: Sequence[Change] = (*RIGHTS, *DATA, *RESPONSES, *AGENT)
