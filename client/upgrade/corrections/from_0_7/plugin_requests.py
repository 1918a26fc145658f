"""Corrections of single requests to the built-in engines and auth methods."""

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CORRECTIONS = (
    Correction(
        feature="PKI and SSH",
        area="first SSH issuer",
        change="From feature level 7, the first issuer that `issuers/import` adds to an `ssh` mount is the default, as"
        " in OpenBao, until you choose one",
        action="",
        reason="Vault",
        wider_access="The mount's roles without an `issuer_ref` sign with that issuer, where they failed",
        check="your scripts",
    ),
    Correction(
        feature="PKI and SSH",
        area="missing SSH CA",
        change="On Vault's API, reading `config/ca` of an `ssh` mount without a default issuer returns exactly `keys"
        " haven't been configured yet`, so Terraform creates a deleted CA again",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Auth methods and MFA",
        area="unreachable JWT issuers",
        change="In Vault mode, writing a `jwt` or `oidc` configuration whose issuer is unreachable returns 400 instead"
        " of 503",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(
            Difference(
                request="POST auth/(jwt|oidc)/config", field="status", before="503", after="400", vault_mode=True
            ),
        ),
    ),
    Correction(
        feature="OIDC provider",
        area="unused OIDC key",
        change="Rotating the OIDC key `default` before its first use succeeds, where it returned 404",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Dynamic secrets",
        area="moved LDAP accounts",
        change="A revocation deletes a dynamic LDAP account that was moved or renamed, and fails if it finds only"
        " another entry at the account's DN. For an earlier lease, it fails while another entry of the domain has the"
        " account's name, and otherwise lists a missing account's role as left in place. It succeeded although the"
        " account could still log in",
        action="If you have moved accounts or renamed their unit, delete those whose leases have ended",
        reason="security",
        advisories=("HF-048",),
        wider_access="",
        check="your directory",
    ),
)
