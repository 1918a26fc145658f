"""Checks a certificate chain at a role's OCSP servers, and decides what a missing response means."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from cryptography import x509
from cryptography.x509.oid import AuthorityInformationAccessOID

from holdfast.auth.cert.revocation import Revoked, is_good
from holdfast.core.outbound.attempts import is_avoided
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.destinations import url_address
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import HandlerContext
from holdfast.proto.errors import NotAttempted, Unavailable, Unreachable

SERVERS_MAX = 4
"""How many OCSP servers are asked about one certificate."""


@dataclass(frozen=True, kw_only=True)
class OcspCheck:
    """One request's check, with the OCSP settings of a role."""

    ctx: HandlerContext
    role_name: str
    servers: Sequence[str]
    """If empty, those that each certificate names, so the chain must already be verified."""
    responders: tuple[x509.Certificate, ...]
    """Trusted besides the CA."""
    fails_open: bool
    queries_all_servers: bool
    max_age_s: int
    _unreachable: dict[str, Unreachable] = field(default_factory=dict)
    """By URL. A request waits for each server's timeout at most once."""

    async def run(self, chain: Sequence[x509.Certificate]) -> None:
        """Raise Revoked unless the chain is acceptable.

        The first certificate must be reported as good. An intermediate CA must only not be reported as revoked, because
        the role's servers often do not serve its issuer.
        """
        for position, (certificate, issuer) in enumerate(pairwise(chain)):
            is_leaf = position == 0
            what = "the certificate" if is_leaf else "a CA certificate in the chain"
            failure = await self._query_servers(certificate, issuer, what)
            if failure is not None and is_leaf and not self.fails_open:
                raise Revoked(failure.message)
            effect = f"certificates from {issuer.subject.rfc4514_string()[:256]} are accepted without an OCSP status"
            fallback = Fallback(f"certs/{self.role_name}", effect)
            if failure is not None and (is_leaf or isinstance(failure, Unreachable)):
                fallback.report_use(failure.message)
            else:
                fallback.report_end()

    async def _query_servers(
        self, certificate: x509.Certificate, issuer: x509.Certificate, what: str
    ) -> Unavailable | None:
        """Return why a certificate's status is unknown, or None if it is good. Raises Revoked."""
        urls = self.servers or _servers_of(certificate)
        if not urls:
            return NotAttempted("neither the role nor the certificate names an OCSP server")
        failure = None
        for url in sorted(urls, key=lambda url: _is_avoided(issuer, url)):
            result = self._unreachable.get(url) or await self._query_server(certificate, issuer, url)
            if isinstance(result, Unavailable):
                failure = result
            elif not result:
                raise Revoked(f"an OCSP server reports that {what} was revoked")
            elif not self.queries_all_servers:
                return None
        return failure

    async def _query_server(
        self, certificate: x509.Certificate, issuer: x509.Certificate, url: str
    ) -> bool | Unavailable:
        with _in_lane_of(issuer, url):
            result = await self.ctx.compute(
                _query, certificate, issuer, url, self.responders, self.ctx.now, self.max_age_s
            )
        if isinstance(result, Unreachable):
            self._unreachable[url] = result
        return result


def _query(*args: Any) -> bool | Unavailable:
    """Return the result or the error of `is_good`. What `compute` itself raises, as at the deadline, ends the check."""
    try:
        return is_good(*args)
    except Unavailable as error:
        return error


def _in_lane_of(issuer: x509.Certificate, url: str) -> AbstractContextManager[None]:
    """One host, and even one URL, may hang for one CA and respond for another."""
    key_id = x509.SubjectKeyIdentifier.from_public_key(issuer.public_key()).digest
    return in_lane(f"{key_id.hex()} {url}")


def _is_avoided(issuer: x509.Certificate, url: str) -> bool:
    with _in_lane_of(issuer, url):
        return is_avoided(url_address(url))


def _servers_of(certificate: x509.Certificate) -> Sequence[str]:
    try:
        accesses = certificate.extensions.get_extension_for_class(x509.AuthorityInformationAccess).value
    except x509.ExtensionNotFound:
        return ()
    places = [item.access_location for item in accesses if item.access_method == AuthorityInformationAccessOID.OCSP]
    return [place.value for place in places if isinstance(place, x509.UniformResourceIdentifier)][:SERVERS_MAX]
