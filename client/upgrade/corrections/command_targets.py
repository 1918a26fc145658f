"""Corrections of the cluster that a command reaches, and of where its token goes."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="context of a program under run",
        change="The `holdfast` commands of a program that `holdfast run` started with a context use that context and"
        " the namespace of `run`. They used the selected one, or the default address. An address variable still takes"
        " precedence",
        action="If such a command should reach another cluster, give it `-context` or `HOLDFAST_ADDR`",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="tokens outside their context",
        change="While a context applies, `holdfast print token` without `-context` exits with 1. It printed the token"
        " of another cluster. `holdfast read -format=raw` follows no redirect to an address outside the context",
        action="Pass `-context`, or the other cluster's `-address`. Add every node to the context",
        reason="security",
        advisories=("HF-197",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="token helper of a development node",
        change="With a `token_helper` in `~/.vault`, `server -dev` gives its root token to the helper, and does not"
        " write `~/.vault-token`",
        action="Read the token with `vault print token`",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="order and newlines of holdfast-vault",
        change="`holdfast-vault` lists `root` last in `policy list`, and ends `-format=yaml -field` with a newline",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="PKI and SSH",
        area="host CAs of holdfast ssh",
        change="With `-host-key-mount-point`, `holdfast ssh` trusts every issuer of the mount if its user may list"
        " them. It trusted only the default issuer, and so rejected hosts during a rotation",
        action="Delete each issuer that should no longer be trusted",
        reason="safety",
        wider_access="A host with a certificate of another issuer of that mount is accepted",
        check="your clients and scripts",
    ),
)
