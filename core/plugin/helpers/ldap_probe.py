"""Tries the servers of an LDAP configuration, for a `Probe`."""

from holdfast.common.tls import describe_failure
from holdfast.core.outbound.destinations import url_address
from holdfast.core.plugin.helpers.ldap import LdapEndpoint, connected
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import FailedPrecondition, NotAttempted, Unreachable


def try_servers(endpoint: LdapEndpoint, user: str, password: str, until: Deadline) -> None:
    """Connect to every server, and bind if there is an account. Stops at the first bind that fails. Blocks."""
    try:
        from holdfast.core.plugin.helpers.ldap_library import LDAPException, LDAPOperationResult
    except ImportError:
        raise NotAttempted("ldap3 is not installed on this node: run pip install 'holdfast-secrets[ldap]'") from None
    account = {"user": user, "password": password.encode()} if user and password else {}
    urls = endpoint.urls()
    timeout_s = max(1, int(until.remaining_s() / (len(urls) + 1)))
    unreachable = []
    for url in urls:
        is_sent = False
        try:
            with connected(endpoint, url, timeout_s, binds_user_first=False, read_only=True, **account) as connection:
                if is_sent := bool(account):
                    connection.bind()
        except (LDAPException, OSError) as error:
            if is_sent:  # without a response, the server may still have counted a failure
                verb = "rejected" if isinstance(error, LDAPOperationResult) else "did not respond to"
                raise FailedPrecondition(f"{url_address(url)} {verb} binddn and bindpass: check its log") from None
            unreachable.append(f"{url_address(url)} ({describe_failure(error)})")
    if unreachable:
        raise Unreachable(f"the directory cannot be reached at {', '.join(unreachable)}: check url and the firewall")
