"""The requests of the workloads for certificates and transit keys. Each prepares its objects when it first runs.

`cryptography` is imported late, because the benchmarks of a remote server run without it.
"""

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from holdfast.benchmarks.fleet.cluster import build_request
from holdfast.benchmarks.fleet.population import ISSUE, Fleet
from holdfast.benchmarks.servers.fixtures import ENCRYPT
from holdfast.benchmarks.wire.contract import WRONG, Call

LARGE_KIB = 750
VERSIONS = 1000

_QUERIED = 50
_TRANSIT = ENCRYPT.partition("/")[0]


def revocations(fleet: Fleet, count: int) -> Iterator[Call]:
    """Issue certificates now, and return the requests that revoke them."""
    fleet.cluster.write("pki/config/crl", {"auto_rebuild": True})  # otherwise Vault builds a CRL for each revocation
    token = _token_for(fleet, "pki/revoke")
    serials = [{"serial_number": issued["serial_number"]} for issued in _issue(fleet, count)]
    return (build_request("pki/revoke", token, serial, "revocation_time") for serial in serials)


def ocsp_queries(fleet: Fleet) -> list[Call]:
    """Return status requests for valid certificates."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.serialization import Encoding
    from cryptography.x509 import ocsp

    template = Call(b"/v1/pki/ocsp", ((b"content-type", b"application/ocsp-request"),), b"", _check_good)
    calls = []
    for issued in _issue(fleet, _QUERIED):
        leaf, ca = (x509.load_pem_x509_certificate(issued[name].encode()) for name in ("certificate", "issuing_ca"))
        request = ocsp.OCSPRequestBuilder().add_certificate(leaf, ca, hashes.SHA256()).build()
        calls.append(replace(template, body=request.public_bytes(Encoding.DER)))
    return calls


def ssh_signatures(fleet: Fleet) -> list[Call]:
    """Return a request for a user certificate."""
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    cluster = fleet.cluster
    if "ssh/" not in cluster.read("sys/mounts")["data"]:
        cluster.write("sys/mounts/ssh", {"type": "ssh"})
        cluster.write("ssh/config/ca", {"key_type": "ec", "key_bits": 256})
        cluster.write("ssh/roles/ops", {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "deploy"})
    public = ec.generate_private_key(ec.SECP256R1()).public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    body = {"public_key": public.decode(), "valid_principals": "deploy"}
    return [build_request("ssh/sign/ops", _token_for(fleet, "ssh/sign/ops"), body, "-cert-v01")]


def large_encryptions(fleet: Fleet) -> list[Call]:
    """Return a request to encrypt LARGE_KIB."""
    return [build_request(ENCRYPT, fleet.token, _plaintext(LARGE_KIB * 1024), ":v1:")]


def encryptions_with_old_key(fleet: Fleet) -> list[Call]:
    """Return a request to encrypt 64 bytes with a key that has VERSIONS versions."""
    cluster = fleet.cluster
    key = f"{_TRANSIT}/keys/old"
    cluster.write(key, {})
    rotation = build_request(f"{key}/rotate", cluster.root_token, {})
    while (missing := VERSIONS - cluster.read(key)["data"]["latest_version"]) > 0:
        cluster.send_all([rotation] * min(missing, 20))
    path = f"{_TRANSIT}/encrypt/old"
    return [build_request(path, _token_for(fleet, path), _plaintext(64), "ciphertext")]


def _plaintext(size: int) -> dict[str, str]:
    return {"plaintext": base64.b64encode(Random(size).randbytes(size)).decode()}


def _issue(fleet: Fleet, count: int) -> list[dict[str, str]]:
    call = build_request(ISSUE, fleet.token, {"common_name": "host.example.com"})
    return [json.loads(response)["data"] for response in fleet.cluster.send_all([call] * count)]


def _token_for(fleet: Fleet, path: str) -> str:
    policy = path.replace("/", "-")
    fleet.cluster.write(f"sys/policies/acl/{policy}", {"policy": f'path "{path}" {{ capabilities = ["update"] }}'})
    return str(fleet.cluster.write("auth/token/create-orphan", {"policies": [policy]})["auth"]["client_token"])


def _check_good(response: bytes) -> str:
    from cryptography.x509 import ocsp

    try:
        return "" if ocsp.load_der_ocsp_response(response).certificate_status is ocsp.OCSPCertStatus.GOOD else WRONG
    except ValueError:
        return WRONG
