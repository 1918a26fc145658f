"""A node with a CA, for tests of the PKI engine."""

from typing import Any

from cryptography import x509
from support.node.core_node import CoreNode

from holdfast.engines.pki import PkiEngine

WEB = {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "ec"}


async def pki(role: dict[str, Any] | None = None, node_type: type[CoreNode] = CoreNode, **root: Any) -> CoreNode:
    node = await node_type(engines=[PkiEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    await node.ask(
        "update", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "87600h", **root}
    )
    await node.ask("update", "pki/roles/r", WEB if role is None else {"key_type": "ec", **role})
    return node


def parsed(answer: dict[str, Any]) -> x509.Certificate:
    return x509.load_pem_x509_certificate(answer["certificate"].encode())


async def issued(node: CoreNode, name: str = "a.example.com", **data: Any) -> x509.Certificate:
    return parsed(await node.ask("update", "pki/issue/r", {"common_name": name, **data}))


async def work(node: CoreNode) -> None:
    """Run the engine's periodic work to completion."""
    engine = PkiEngine()
    periodic = node.periodic_work(engine)
    await periodic.step()  # a mount's first period begins
    for _ in range(20):
        node.time += engine.period_s
        while await periodic.step():
            pass


async def run_periodic_work(node: CoreNode) -> None:
    """Run one period of the engine's work."""
    periodic = node.periodic_work(next((one for one in node.engines if isinstance(one, PkiEngine)), PkiEngine()))
    await periodic.step()
    node.time += PkiEngine.period_s
    while await periodic.step():
        pass


async def empty_pki() -> CoreNode:
    node = await CoreNode(engines=[PkiEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    await node.ask("update", "pki/roles/r", WEB | {"ttl": "1h"})
    return node


async def import_ca(node: CoreNode, *pems: str) -> str:
    """Import certificates and keys, and return the path of the first issuer within the mount."""
    imported = await node.ask("update", "pki/config/ca", {"pem_bundle": "".join(pems)})
    return f"issuer/{imported['imported_issuers'][0]}"


def crl_number(found: x509.CertificateRevocationList) -> int:
    return found.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number


async def crl(node: CoreNode, path: str = "crl") -> x509.CertificateRevocationList:
    answer = await node.core.handle(node.request("read", f"pki/{path}", token=""))
    assert answer.raw is not None
    return x509.load_der_x509_crl(answer.raw.body)
