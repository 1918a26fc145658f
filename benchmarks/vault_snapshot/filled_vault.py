"""Fills a real Vault by restoring its own snapshot with generated records added, which is far faster than its API."""

import base64
import hmac
import string
import time
from functools import lru_cache

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault
from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.layout import read_namespaces
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.verification.stores import VaultStore
from holdfast.common import http
from holdfast.common.tls import client_context
from holdfast.proto.errors import HoldfastError

_WAIT_S = 600.0
_DIGITS = string.digits + string.ascii_lowercase + string.ascii_uppercase


class FilledVault(GeneratedVault):
    """The storage of a new, running Vault with the mount secret/. `restore` loads what was added into that Vault."""

    def __init__(self, server: StartedVault) -> None:
        super().__init__()
        self.address = f"https://{server.cluster.nodes[0].api_address}"
        self._headers = {"X-Vault-Token": server.root_token}
        self._tls = client_context(cafile=str(server.cluster.ca_file))
        with self._connect() as api:
            api.get("/v1/secret/data/first", method="POST", body={"data": {"creates": "the salt and the key"}})
            with VaultStore(api).take_snapshot() as archive:
                self._adopt(Barrier(archive, ShamirSeal([server.unseal_key], 1)), server.unseal_key)

    def restore(self, probe: str) -> bytes:
        """Replace Vault's data, wait until it serves the secret `probe`, and return a snapshot that Vault wrote."""
        limits, content = http.Limits(_WAIT_S, 1 << 20), self.to_bytes()
        with http.Connection(self.address, tls=self._tls) as connection:
            path = "/v1/sys/storage/raft/snapshot"
            response = connection.request("POST", path, limits=limits, body=content, headers=self._headers)
        if response.status not in (200, 204):
            raise ServerError(f"Vault rejected the generated snapshot: {response.body.decode()}")
        deadline = time.monotonic() + _WAIT_S
        with self._connect() as api:
            while not _serves(api, probe):
                if time.monotonic() > deadline:
                    raise ServerError("Vault does not serve the generated secrets")
                time.sleep(0.5)
            return api.download(path, lambda stream: stream.read())

    def _connect(self) -> JsonApi:
        return JsonApi(self.address, self._headers, tls=self._tls)

    def _adopt(self, barrier: Barrier, unseal_key: bytes) -> None:
        """Continue with the keys and records of a snapshot."""
        archive, records = barrier.archive, Records.open(barrier)
        self.unseal_key = base64.b64encode(unseal_key).decode()
        self._seal, self._barrier = AESGCM(unseal_key), barrier.keys[1]
        self.stored = {name: archive.value(position) for position, name in enumerate(archive.names)}
        (mount,) = read_namespaces(records)[0].find_mounts("mounts", "kv")
        self.kv_prefix = f"{mount.records.prefix}{mount.entry['backend_aware_uuid']}/"
        self._name_key = base64.b64decode(records.json(f"{self.kv_prefix}policy/metadata")["keys"]["1"]["key"])
        self._context = f"{mount.entry['backend_aware_uuid']}/metadata"
        self._salt = records.read("sys/token/salt")
        self._kv_salt = records.read(f"{self.kv_prefix}salt")
        self.put("sys/policy/app", {"Version": 2, "Raw": 'path "secret/data/*" { capabilities = ["read"] }'})

    def _encrypt_name(self, path: str) -> str:
        segments = path.split("/")
        contexts = ("/".join((self._context, *segments[:depth])) for depth in range(len(segments)))
        return "/".join(_encrypt_segment(self._name_key, *pair) for pair in zip(contexts, segments, strict=True))


@lru_cache(maxsize=16)
def _encrypt_segment(key: bytes, context: str, segment: str) -> str:
    """Encrypt a segment of a secret's path as KV does: convergently, with a key derived from the parent's path."""
    derived = HKDF(hashes.SHA256(), 64, None, context.encode()).derive(key)
    nonce = hmac.digest(derived[32:], segment.encode(), "sha256")[:12]
    number = int.from_bytes(
        b"1:" + base64.b64encode(nonce + AESGCM(derived[:32]).encrypt(nonce, segment.encode(), None))
    )
    digits = []
    while number:
        number, digit = divmod(number, len(_DIGITS))
        digits.append(_DIGITS[digit])
    return "".join(reversed(digits))


def _serves(api: JsonApi, secret: str) -> bool:
    try:
        return api.get(f"/v1/secret/data/{secret}")[0] == 200
    except HoldfastError:  # Vault is reloading its state
        return False
