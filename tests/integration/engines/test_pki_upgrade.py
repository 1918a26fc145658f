"""What release 0.6.0 left unpublished or unlinked is listed before the upgrade, and repaired after it."""

import base64
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from support.ca_histories.material import Party, name_of
from support.processes.running import eventually, running_cluster
from support.released import install

from holdfast.client.upgrade.corrections.from_0_6 import authorities
from holdfast.client.upgrade.corrections.from_0_7 import certificate_contents
from holdfast.client.upgrade.survey import Survey

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


def test_unpublished_revocations_are_listed_and_then_published():
    root = Party(name_of("Root"), time.time())
    successor = root.child("Root")
    link = root.sign(successor)
    published = root.sign(root.child("Issuing"))
    leaf = root.issue()
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.6.0")) as running:
        with running.client() as client:
            write = client.logical.write
            write("sys/import/begin", {"digest": "0" * 64})
            write("sys/mounts/pki", {"type": "pki"})
            der = base64.b64encode(leaf.certificate.public_bytes(Encoding.DER)).decode()
            write("pki/import/certificates", {"certificates": [{"certificate": der}]})
            write("sys/import/finish", {"digest": "0" * 64})
            write("sys/import/activate", {})
            imported = write("pki/config/ca", {"pem_bundle": root.bundle + link.pem + published.pem})
            _, link_id, published_id = imported.data["imported_issuers"]
            key_id = write("pki/keys/import", {"pem_bundle": successor.key_pem}).data["key_id"]
            write("pki/revoke", {"serial_number": leaf.serial})
            for issuer_id in (link_id, published_id):
                write(f"pki/issuer/{issuer_id}/revoke", {})
            survey = Survey(client, lambda *_: {}, None)
            findings = [finding.partition(": ")[0] for finding in authorities.find_unpublished_revocations(survey)]
            assert findings == [f"pki/issuer/{link_id}", f"pki/cert/{leaf.serial}"]
            assert list(authorities.find_unlinked_keys(survey)) == [f"pki/key/{key_id}"]
            write("pki/roles/client", {"server_flag": False, "client_flag": False, "ext_key_usage": "client_auth"})
            write("pki/roles/device", {"ext_key_usage": "code_signing", "allowed_user_ids": "device-*"})
            assert list(certificate_contents.find_unrestricted_roles(survey)) == ["pki/roles/client"]
            assert list(certificate_contents.find_roles_with_user_ids(survey)) == ["pki/roles/device"]
            assert not survey.gaps

        (node,) = running.cluster.nodes
        install(node, None)
        running.kill_and_start()
        eventually(lambda: running.unseal(node) or True, "the node is unsealed")
        running.cluster.wait_serving()
        with running.client() as client:

            def read_serials():
                pem = client.logical.read("pki/cert/crl").data["certificate"]
                return sorted(entry.serial_number for entry in x509.load_pem_x509_crl(pem.encode()))

            expected = sorted(signed.certificate.serial_number for signed in (link, published, leaf))
            eventually(lambda: read_serials() == expected, "the revocations are published", 180, every_s=1)
            issuer = client.logical.read(f"pki/issuer/{link_id}").data
            assert (issuer["key_id"], issuer["ca_chain"]) == (key_id, [link.pem, root.root.pem])
            assert not list(authorities.find_unpublished_revocations(Survey(client, lambda *_: {}, None)))
