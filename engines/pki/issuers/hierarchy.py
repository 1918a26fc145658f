"""Derives chains, key links and URLs from a mount's certificates and keys, whatever order they were written in. Pure.

A CA is a subject and a key. It may have several certificates, and each of those is an issuer. Certificates are DER.
"""

import functools
import hashlib
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from holdfast.common.certificates import x509_reader
from holdfast.engines.pki import keys
from holdfast.engines.pki.records import ISSUERS_MAX, IndexEntry, Issuer, Urls

ALTERNATIVES_MAX = 10
"""How many certificates of one CA a chain includes. Each issuer stores its chain, so their total size is quadratic."""

_CACHED_MAX = 4 * ISSUERS_MAX


@dataclass(frozen=True, kw_only=True)
class Facts:
    """What determines the place of a CA certificate in a hierarchy."""

    authority: str
    """Identifies the CA. Its issuers share their revocations, because a verifier accepts the CRL of any of them."""
    names: x509_reader.Names
    key_fingerprint: bytes
    is_root: bool
    """Whether it is self-signed. A new key that the old one certifies under the same name is not."""
    not_before: int
    not_after: int


@functools.lru_cache(maxsize=_CACHED_MAX)
def describe(certificate: bytes) -> Facts:
    """Return the facts of a CA certificate."""
    parsed = x509_reader.parse_certificate(certificate)
    names = x509_reader.names_of(certificate)
    public = keys.public_der(parsed.public_key())
    return Facts(
        authority=hashlib.sha256(names.subject + public).hexdigest()[:32],
        names=names,
        key_fingerprint=keys.fingerprint(public),
        is_root=x509_reader.is_issued_by(certificate, certificate),
        not_before=int(parsed.not_valid_before_utc.timestamp()),
        not_after=int(parsed.not_valid_after_utc.timestamp()),
    )


_is_issued_by = functools.lru_cache(maxsize=_CACHED_MAX)(x509_reader.is_issued_by)


class _Graph:
    """CA certificates, linked by their signatures."""

    def __init__(self, certificates: Iterable[bytes], revoked: Collection[bytes]) -> None:
        def rank(certificate: bytes) -> tuple[bool, bool, int, bytes]:
            facts = describe(certificate)
            # OpenSSL follows the first valid parent, and gives up at a root that it does not trust.
            return certificate in revoked, facts.is_root, -facts.not_after, certificate

        self._by_subject: dict[bytes, dict[str, list[bytes]]] = defaultdict(dict)
        for certificate in sorted(certificates, key=rank):
            facts = describe(certificate)
            self._by_subject[facts.names.subject].setdefault(facts.authority, []).append(certificate)

    def find_parents(self, certificate: bytes) -> Sequence[bytes]:
        """Return the certificates of the CA that signed a certificate, the most useful first."""
        facts = describe(certificate)
        namesakes = self._by_subject[facts.names.issuer]
        if facts.is_root:
            parents = namesakes[facts.authority]
        else:
            parents = next((ca for ca in namesakes.values() if _is_issued_by(certificate, ca[0])), [])
        latest = sorted(parents, key=lambda parent: -describe(parent).not_after)[:ALTERNATIVES_MAX]
        return [parent for parent in parents if parent in latest]

    def build_chain(self, certificate: bytes) -> tuple[bytes, ...]:
        """Return a certificate and all its ancestors: one whole path, and then the alternatives."""
        chain: dict[bytes, None] = {}
        pending = [certificate]
        while pending:
            if (current := pending.pop()) not in chain:
                chain[current] = None
                pending += reversed(self.find_parents(current))
        return tuple(chain)


def derive(
    issuers: Mapping[str, Issuer], key_entries: Mapping[str, IndexEntry], deleted: Collection[bytes] = ()
) -> Iterator[tuple[str, Issuer]]:
    """Yield each issuer with its key and chain.

    An imported chain keeps the certificates that are not issuers, and its order while it has the same members.
    deleted: the certificates of issuers that were just deleted.
    """
    key_ids = {entry.fingerprint: key_id for key_id, entry in key_entries.items()}
    certificates = {issuer.certificate for issuer in issuers.values()}
    revoked = {issuer.certificate for issuer in issuers.values() if issuer.revoked}
    graph = _Graph(certificates, revoked)

    def derive_chain(issuer: Issuer) -> tuple[bytes, ...]:
        if manual := tuple(issuers[other].certificate for other in issuer.manual if other in issuers):
            return manual
        imported = [der for der in issuer.chain if der not in certificates and der not in deleted]
        own_graph = _Graph({*certificates, *imported}, revoked) if imported else graph
        chain = tuple(dict.fromkeys((*own_graph.build_chain(issuer.certificate), *imported)))
        return issuer.chain if set(chain) == set(issuer.chain) and revoked.isdisjoint(chain) else chain

    for issuer_id, issuer in issuers.items():
        key_id = issuer.key_id or key_ids.get(describe(issuer.certificate).key_fingerprint, "")
        yield issuer_id, msgspec.structs.replace(issuer, key_id=key_id, chain=derive_chain(issuer))


def find_signer(issuers: Mapping[str, Issuer], certificate: bytes) -> str:
    """Return the id of an issuer of the CA that signed a certificate, or ""."""
    name = x509_reader.names_of(certificate).issuer
    for issuer_id, issuer in sorted(issuers.items(), key=lambda item: not item[1].key_id):
        if describe(issuer.certificate).names.subject == name and _is_issued_by(certificate, issuer.certificate):
            return issuer_id
    return ""


def find_crl_signer(issuers: Iterable[Issuer], authority: str) -> Issuer | None:
    """Return the first issuer that can sign a CA's CRL."""
    own = (issuer for issuer in issuers if issuer.authority == authority)
    return next((issuer for issuer in own if issuer.key_id and "crl-signing" in issuer.usage), None)


def select_path(issuer: Issuer, now_s: float) -> Sequence[bytes]:
    """Return the one path through an issuer's chain whose constraints apply to a new certificate."""
    return _listed_path(issuer.chain) if issuer.manual else _direct_path(issuer.chain, now_s)


def _listed_path(chain: Sequence[bytes]) -> Sequence[bytes]:
    """Return the path that a chain begins with. As in OpenSSL, the string types of names do not matter."""
    for length, (child, parent) in enumerate(itertools.pairwise(chain), 1):
        is_linked = x509_reader.parse_certificate(child).issuer == x509_reader.parse_certificate(parent).subject
        if describe(child).is_root or not is_linked:
            return chain[:length]
    return chain


def _direct_path(chain: Sequence[bytes], now_s: float) -> Sequence[bytes]:
    """Return the path that prefers unexpired parents, and among those a root."""
    path = list(chain[:1])
    while path and not describe(path[-1]).is_root:
        parents = [der for der in chain if der not in path and _is_issued_by(path[-1], der)]
        if not parents:
            break
        path.append(max(parents, key=lambda der: (describe(der).not_after >= now_s, describe(der).is_root)))
    return path


def select_urls(issuer: Issuer, of_mount: Urls) -> Urls:
    """Return the issuer's own URLs if it has any, and otherwise the mount's."""
    own = issuer.urls or Urls()
    return of_mount if own == Urls(templating=own.templating) else own
