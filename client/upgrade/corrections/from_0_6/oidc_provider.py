"""Corrections of the OIDC provider's issuer and login page."""

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction, Difference
from holdfast.client.upgrade.survey import Survey

_DIAGNOSTICS = "(GET|holdfast read) sys/diagnostics"


def find_node_issuers(survey: Survey) -> Findings:
    """Find the issuers in use that are the address of one of several nodes."""
    addresses = {peer.api_address for peer in survey.client.raft.list_peers().peers}
    if len(addresses) < 2:
        return
    for namespace in survey.namespaces():
        base = f"{namespace}identity/oidc"
        if survey.read(f"{base}/role/").get("keys") and not survey.read(f"{base}/config").get("issuer"):
            yield f"{base}/config"
        if survey.read(f"{base}/client/").get("keys"):
            for path, provider in survey.objects(f"{base}/provider/"):
                if any(f"://{address}/" in provider.get("issuer", "") for address in addresses):
                    yield path


CORRECTIONS = (
    Correction(
        feature="OIDC provider",
        area="default OIDC issuer",
        change="Without `issuer`, a token names the node that received the request, as that node's discovery document"
        " does, even if the leader signs it. A new cluster has one default issuer, and `operator diagnose` warns of"
        " an upgraded cluster that needs one",
        action="Set [the issuer](../auth-methods/oidc-provider.md#the-issuer) to the cluster's address",
        reason="safety",
        wider_access="",
        check=find_node_issuers,
        differences=(
            Difference(request=_DIAGNOSTICS, field=r"data\.findings(\.\*)?"),
            Difference(request=_DIAGNOSTICS, field=r"data\.findings\.\*\.result", after="warn(, warn)*"),
            Difference(
                request=_DIAGNOSTICS,
                field=r"data\.findings\.\*\.(type|path|problem|remedy)",
                after=".*(identity|no issuer is set|as issuer).*",
            ),
        ),
    ),
    Correction(
        feature="OIDC provider",
        area="OIDC provider login",
        change="The page offers every login method of the web UI, and needs the same browsers. It honors `prompt`",
        action="Restrict a client's users with `assignments`, and update scripts that fill in the form",
        reason="Vault",
        wider_access="Users of the other login methods can log in to clients. Anyone can test a client's redirect URI,"
        " and read whether the provider keeps sessions",
        check="your clients and scripts",
        differences=(
            Difference(
                request=r"(GET|holdfast read) identity/oidc/provider/[^/]+/login-options",
                field=r"status|exit_code|X-Holdfast-Error\.reason",
            ),
        ),
    ),
)
