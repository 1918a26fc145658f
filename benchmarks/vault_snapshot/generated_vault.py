"""Generates the records that Vault 1.21 stores for KV secrets and service tokens, with the same fields and sizes."""

import hashlib
import hmac
import json
import secrets
import uuid
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from holdfast.benchmarks.vault_snapshot.writer import FieldValue, SnapshotWriter, encode_message

_TOKEN_TTL = timedelta(hours=24)
_AUTHOR = encode_message({1: "token", 2: "update", 4: "c" * 44})
"""Who wrote a version, which Vault records since 1.21."""


class GeneratedVault(SnapshotWriter):
    """A Vault with a KV version 2 mount at secret/, and the policy `app`, which reads that mount."""

    def __init__(self) -> None:
        super().__init__()
        self._now = datetime.now(UTC)
        self._salt = self._kv_salt = str(uuid.uuid4()).encode()
        self._tables: dict[str, list[dict[str, Any]]] = {"mounts": [], "auth": []}
        self.mount("token/", "token", table="auth")
        for path, mount_type in (("sys/", "system"), ("identity/", "identity"), ("cubbyhole/", "cubbyhole")):
            self.mount(path, mount_type)
        entry = self.mount("secret/", "kv", options={"version": "2"})
        self.kv_prefix = f"logical/{entry['uuid']}/{entry['backend_aware_uuid']}/"
        self.put(f"{self.kv_prefix}salt", self._kv_salt)
        for name, path in (("app", "secret/data/*"), ("default", "auth/token/lookup-self")):
            self.put(f"sys/policy/{name}", {"Version": 2, "Raw": f'path "{path}" {{ capabilities = ["read"] }}'})

    def mount(self, path: str, mount_type: str, *, table: str = "mounts", **fields: Any) -> dict[str, Any]:
        """Add an entry to a mount table, and return the entry."""
        entry = {
            "table": table,
            "path": path,
            "type": mount_type,
            "description": "",
            "uuid": str(uuid.uuid4()),
            "backend_aware_uuid": str(uuid.uuid4()),
            "accessor": f"{'auth_' * (table == 'auth')}{mount_type}_{secrets.token_hex(4)}",
            "config": {},
            "options": None,
            "local": mount_type == "cubbyhole",
            "namespace_id": "root",
            **fields,
        }
        self._tables[table].append(entry)
        self.put(f"core/{table}", {"type": table, "entries": self._tables[table]})
        return entry

    def add_secret(
        self, path: str, versions: Sequence[object], metadata: Mapping[int, FieldValue] | None = None
    ) -> list[str]:
        """Store a secret under secret/, and return the names of its data records.

        versions: the data of each version, as an object or as JSON in bytes.
        metadata: further protobuf fields of the metadata.
        """
        time = encode_message({1: int(self._now.timestamp()), 2: self._now.microsecond * 1000})
        names, entries = [], []
        for number, data in enumerate(versions, 1):
            digest = hashlib.sha256(self._kv_salt + f"{path}|{number}".encode()).hexdigest()
            names.append(f"{self.kv_prefix}versions/{digest[:3]}/{digest[3:]}")
            self.put(names[-1], encode_message({1: data if isinstance(data, bytes) else json.dumps(data), 2: time}))
            entries.append(encode_message({1: number, 2: encode_message({1: time, 4: _AUTHOR})}))
        fields = {1: path, 2: entries, 3: len(versions), 5: time, 6: time, 11: _AUTHOR, **(metadata or {})}
        self.put(f"{self.kv_prefix}metadata/{self._encrypt_name(path)}", encode_message(fields))
        return names

    def _encrypt_name(self, path: str) -> str:
        """Return a stand-in for Vault's encryption of each segment, which makes it about 60 characters longer."""
        return "/".join(hashlib.sha256(segment.encode()).hexdigest() for segment in path.split("/"))

    def add_token(self) -> str:
        """Store an orphan service token with the policy `app`, with its accessor and its lease. Return the token."""
        if "sys/token/salt" not in self.stored:
            self.put("sys/token/salt", self._salt)
        token, accessor = f"hvs.{secrets.token_hex(12)}", secrets.token_hex(12)
        salted = f"h{hmac.new(self._salt, token.encode(), 'sha256').hexdigest()}"
        ttl_ns = int(_TOKEN_TTL.total_seconds()) * 10**9
        shared: dict[str, Any] = {"accessor": accessor, "policies": ["app", "default"]}
        shared |= {"display_name": "token", "entity_id": ""}
        shared |= dict.fromkeys(("num_uses", "period", "explicit_max_ttl"), 0) | {"bound_cidrs": None}
        entry = {"type": 1, "id": token, "parent": "", "path": "auth/token/create", "meta": None, "role": ""}
        entry |= {"creation_time": int(self._now.timestamp()), "ttl": ttl_ns, "namespace_id": "root"}
        self.put(f"sys/token/id/{salted}", shared | entry | {"cubbyhole_id": secrets.token_hex(12)})
        salted_accessor = hashlib.sha1(self._salt + accessor.encode()).hexdigest()  # noqa: S324 - Vault's format
        self.put(f"sys/token/accessor/{salted_accessor}", {"token_id": token, "accessor_id": accessor})
        auth = {"lease": ttl_ns, "renewable": True, "client_token": token, "token_policies": ["app", "default"]}
        auth |= {"creation_path": "auth/token/create", "token_type": 1, "orphan": True, "internal_data": None}
        self.put(
            f"sys/expire/id/auth/token/create/{salted}",
            {
                "lease_id": f"auth/token/create/{salted}",
                "client_token": token,
                "path": "auth/token/create",
                "data": None,
                "secret": None,
                "auth": shared | auth,
                "issue_time": self._now.isoformat(),
                "expire_time": (self._now + _TOKEN_TTL).isoformat(),
                "last_renewal_time": "0001-01-01T00:00:00Z",
                "version": 1,
            },
        )
        return token
