"""The revocations that release 0.6.0 left unpublished, and the key that it left unlinked, are repaired."""

from pathlib import Path

import pytest
from cryptography import x509
from support.processes.running import eventually
from support.released.clusters import extract_case, upgraded_cluster

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


def test_revocations_are_published_and_the_key_is_linked(tmp_path: Path) -> None:
    facts = extract_case("0.6.0", "revocations", tmp_path)
    with upgraded_cluster(tmp_path / "cluster") as running, running.client() as client:

        def read_serials() -> list[int]:
            pem = client.logical.read("pki/cert/crl").data["certificate"]
            return sorted(entry.serial_number for entry in x509.load_pem_x509_crl(pem.encode()))

        eventually(lambda: read_serials() == facts["revoked_serials"], "the revocations are published", 180, every_s=1)
        issuer = client.logical.read(f"pki/issuer/{facts['issuer_id']}").data
        assert (issuer["key_id"], issuer["ca_chain"]) == (facts["key_id"], facts["ca_chain"])
