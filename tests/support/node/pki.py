"""A node with a CA, for tests of the PKI engine."""

from typing import Any

from cryptography import x509
from support.core_node import CoreNode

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


async def crl(node: CoreNode, path: str = "crl") -> x509.CertificateRevocationList:
    answer = await node.core.handle(node.request("read", f"pki/{path}", token=""))
    assert answer.raw is not None
    return x509.load_der_x509_crl(answer.raw.body)
