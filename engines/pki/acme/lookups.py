"""DNS queries for ACME validation. Imported on first use, because the DNS library takes 5 MB and 0.1 s to load."""

import dns.asyncresolver
import dns.exception

from holdfast.engines.pki.acme.problems import Problem


async def texts(name: str, server: str, within_s: float) -> list[str]:
    """Return a name's TXT records. Raise Problem if the query fails.

    server: the DNS server as "address:port", or empty for the system's resolver.
    """
    try:
        response = await _resolver(server, within_s).resolve(name, "TXT")
    except dns.exception.DNSException as error:
        raise Problem("dns", f"the TXT record of _acme-challenge cannot be resolved ({type(error).__name__})") from None
    return [b"".join(record.strings).decode("latin-1") for record in response]


async def addresses(host: str, server: str, within_s: float) -> list[str]:
    """Return a host's IP addresses. Raise Problem if the query fails."""
    try:
        return list((await _resolver(server, within_s).resolve_name(host)).addresses())
    except dns.exception.DNSException as error:
        raise Problem("dns", f"the host name cannot be resolved ({type(error).__name__})") from None


def _resolver(server: str, within_s: float) -> dns.asyncresolver.Resolver:
    resolver = dns.asyncresolver.Resolver(configure=not server)
    if server:
        address, _, port = server.rpartition(":")
        resolver.nameservers, resolver.port = [address.strip("[]")], int(port)
    resolver.lifetime = within_s
    return resolver
