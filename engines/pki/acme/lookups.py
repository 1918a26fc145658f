"""Questions to the DNS. Loaded with the first of them, since the library takes 5 MB and a tenth of a second."""

from __future__ import annotations

import dns.asyncresolver
import dns.exception

from holdfast.engines.pki.acme.problems import Problem


async def texts(name: str, server: str, within_s: float) -> list[str]:
    """The TXT records of a name. server: "address:port"; the machine's own when empty. Raises Problem."""
    try:
        found = await _resolver(server, within_s).resolve(name, "TXT")
    except dns.exception.DNSException as error:
        raise Problem("dns", f"the TXT record of _acme-challenge cannot be resolved ({type(error).__name__})") from None
    return [b"".join(one.strings).decode("latin-1") for one in found]


async def addresses(host: str, server: str, within_s: float) -> list[str]:
    """The addresses of a host. Raises Problem."""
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
