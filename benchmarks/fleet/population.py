"""The data of a fleet: applications with a policy, a JWT role and secrets, and instances with a token and an entity."""

import itertools
import json
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import Any

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.isolation.kubernetes import kubernetes_mount_in_thread
from holdfast.benchmarks.record import FleetSize
from holdfast.benchmarks.servers import plugin
from holdfast.benchmarks.servers.fixtures import ENCRYPT, IMPORT
from holdfast.benchmarks.servers.grpc_calls import GrpcCalls
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.wire.contract import Call
from holdfast.common.unpadded_base64 import encode_unpadded

HOT = "hot"
"""The path of the secret that the cached reads request. It is also a valid name in the AWS and Azure APIs."""
ISSUE = "pki/issue/web"

_AUDIENCE = "store"
_LIFETIME_S = 24 * 3600
_IMPORTED_AT_ONCE = 250
_IMPORTS_IN_FLIGHT = 4
_POLICY_OFFSETS = (0, 7, 31)
"""A role grants the policy of its own application and those of two others, in addition to `default`."""
_RULES = {
    "secret/data/apps/{}/*": ["create", "read", "update"],
    "secret/metadata/apps/{}/*": ["read", "list"],
    "database/creds/app-{}": ["read"],
    "transit/encrypt/app-{}": ["update"],
    "pki/issue/app-{}": ["update"],
}


TARGET_SIZE = FleetSize(tokens=15_000, policies=1000, secrets=100_000, names=sample_secrets.IN_A_FOLDER)
TARGET_NODES = 3
"""With TARGET_SIZE, the deployment for which the fleet's performance targets are defined."""


@dataclass(frozen=True)
class Identities:
    """An RS256 JWT for each instance, and the PEM public key that verifies the JWTs."""

    public_key: str
    jwts: Sequence[str]


def sign_identities(count: int) -> Identities:
    """Generate a key and sign the JWTs of `count` instances."""
    # Only the server extra installs cryptography, and other benchmarks run without it.
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import padding, rsa

    key, now = rsa.generate_private_key(65537, 2048), int(time.time())

    def encode(data: bytes) -> str:
        return encode_unpadded(data)

    def sign(number: int) -> str:
        claims = {"sub": f"instance-{number}", "aud": _AUDIENCE, "iat": now, "exp": now + _LIFETIME_S}
        signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "typ": "JWT"}, claims))
        return f"{signed}.{encode(key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"

    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return Identities(public.decode(), [sign(number) for number in range(count)])


class Fleet:
    """A fleet on one cluster, and the requests of its instances, which are identified by number.

    token: a token outside the fleet, for the workloads with a single client.
    """

    def __init__(self, cluster: HttpCluster, size: FleetSize, identities: Identities, seed: int) -> None:
        self.cluster = cluster
        self.size = size
        self.token = ""
        self._identities = identities
        self._tokens: list[str] = []
        self._random = Random(seed)  # shared by all rounds, so that no round repeats the cached requests of another
        self._mocks = ExitStack()

    def close(self) -> None:
        """Stop the mock of Kubernetes, if it was started."""
        self._mocks.close()

    @cached_property
    def pod_login(self) -> Call:
        """A pod's Kubernetes login. The mock API outlasts the rounds, so that servers can reuse their connections."""
        return self._mocks.enter_context(kubernetes_mount_in_thread(self.cluster, "kubernetes"))

    def setup_steps(self) -> dict[str, Callable[[], None]]:
        """Return the named steps that load the fleet, in order."""
        return {
            "policies and roles": self.create_applications,
            "secrets": self.write_secrets,
            "logins": self.log_in,
            "complete cluster": self.cluster.started.finish_setup,
            "cache warm-up": self._warm_caches,
            "voters": self.cluster.wait_for_voters,
        }

    def draw(self, count: int = 0, *, skewed: bool = False) -> Iterator[int]:
        """Yield random numbers below `count`, by default instances: uniformly, or by Zipf's law with exponent 1."""
        numbers = range(count or self.size.tokens)
        weights = list(itertools.accumulate(1 / (rank + 1) for rank in numbers)) if skewed else None
        while True:
            yield from self._random.choices(numbers, cum_weights=weights, k=100)

    def draw_arrivals_ns(self, per_second: int, seconds: float) -> list[int]:
        """Return random send times. Their number is exact, so that all servers spread their idle work equally."""
        return sorted(int(self._random.random() * seconds * 1e9) for _ in range(math.ceil(per_second * seconds)))

    def traffic(self, instances: int = 0, *, changes: float = 0.0, skewed: bool = False) -> Iterator[Call]:
        """Yield requests of the first `instances` instances, by default of all, for their applications' secrets.

        changes: the share of logins, and also the share of writes. The other requests are reads.
        """
        secrets = self.draw(self.size.secrets_each, skewed=skewed)
        for instance, secret in zip(self.draw(instances, skewed=skewed), secrets, strict=True):
            path, token, lot = self._path(instance, secret), self._tokens[instance], self._random.random()
            if lot < changes:
                yield self.login(instance)
            else:
                yield _write_secret(path, token) if lot < 2 * changes else read_secret(path, token)

    def read(self, instance: int, secret: int) -> Call:
        """Build an instance's read of one of its application's secrets."""
        return read_secret(self._path(instance, secret), self._tokens[instance])

    def write(self, instance: int, secret: int) -> Call:
        """Build an instance's write of one of its application's secrets."""
        return _write_secret(self._path(instance, secret), self._tokens[instance])

    def login(self, instance: int) -> Call:
        """Build the JWT login of an instance."""
        body = {"role": f"app-{instance % self.size.policies}", "jwt": self._identities.jwts[instance]}
        return build_request("auth/jwt/login", "", body, '"client_token"')

    def start_up(self, instance: int, secrets: int) -> Call:
        """Build the login of an instance, followed by reads of its application's secrets with the new token."""
        paths = [self._path(instance, self._random.randrange(self.size.secrets_each)) for _ in range(secrets)]

        def read(token: str, number: int) -> Call | None:
            if number == secrets:
                return None
            return replace(read_secret(paths[number], token), then=lambda _response: read(token, number + 1))

        return replace(self.login(instance), then=lambda body: read(json.loads(body)["auth"]["client_token"], 0))

    def renew(self, instance: int) -> Call:
        """Build the renewal of an instance's token."""
        return build_request("auth/token/renew-self", self._tokens[instance], {}, '"client_token"')

    def watch(self, instance: int) -> Call:
        """Build an instance's gRPC watch of its application's secrets and of the secret HOT."""
        paths = [self._path(instance, secret) for secret in range(self.size.secrets_each)]
        return GrpcCalls(replace(self.cluster.access, token=self._tokens[instance])).watch_paths([HOT, *paths])

    def _path(self, instance: int, secret: int) -> str:
        return f"apps/{instance % self.size.policies}/s{secret}"

    def create_applications(self) -> None:
        """Create the mounts, policies and roles."""
        cluster, count = self.cluster, self.size.policies
        key = {"key_type": "ec", "key_bits": 256}
        allowed = dict.fromkeys((f"secret/data/{HOT}", f"secret/metadata/{HOT}", ENCRYPT, ISSUE), ("read", "update"))
        setup: dict[str, dict[str, Any]] = {
            "sys/auth/jwt": {"type": "jwt"},
            "auth/jwt/config": {"jwt_validation_pubkeys": [self._identities.public_key]},
            "sys/mounts/pki": {"type": "pki"},
            "pki/root/generate/internal": {"common_name": "Root", "ttl": "700h", **key},
            "pki/roles/web": {"allowed_domains": ["example.com"], "allow_subdomains": True, "ttl": "24h", **key},
            "sys/policies/acl/single": _policy({**allowed, f"{plugin.MOUNT}/*": ("create", "read", "update")}),
        }
        for path, body in setup.items():
            cluster.write(path, body)
        single = {"policies": ["single"], "ttl": _LIFETIME_S}
        self.token = cluster.write("auth/token/create-orphan", single)["auth"]["client_token"]
        role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": [_AUDIENCE], "token_ttl": _LIFETIME_S}
        writes = {
            f"sys/policies/acl/app-{app}": _policy({path.format(app): may for path, may in _RULES.items()})
            for app in range(count)
        } | {
            f"auth/jwt/role/app-{app}": {
                **role,
                "token_policies": [f"app-{(app + n) % count}" for n in _POLICY_OFFSETS],
            }
            for app in range(count)
        }
        cluster.send_all([build_request(path, cluster.root_token, body) for path, body in writes.items()])

    def write_secrets(self) -> None:
        """Write all secrets, in bulk if the server can."""
        cluster, size = self.cluster, self.size
        paths = [self._path(app, secret) for app in range(size.policies) for secret in range(size.secrets_each)]
        secrets = [(path, _content(path)) for path in (HOT, *paths)]
        secrets += [(sample_secrets.path(number), sample_secrets.content(number)) for number in range(size.names)]
        root = cluster.root_token
        if not isinstance(cluster.started, StartedHoldfast):
            cluster.send_all([build_request(f"secret/data/{path}", root, {"data": data}) for path, data in secrets])
            return
        imported = [{"path": path, "versions": [{"version": 1, "data": data}]} for path, data in secrets]
        imports = [
            build_request(IMPORT, root, {"secrets": imported[first : first + _IMPORTED_AT_ONCE]})
            for first in range(0, len(imported), _IMPORTED_AT_ONCE)
        ]
        for first in range(0, len(imports), _IMPORTS_IN_FLIGHT):
            cluster.send_all(imports[first : first + _IMPORTS_IN_FLIGHT])

    def log_in(self) -> None:
        """Get a token for every instance."""
        responses = self.cluster.send_all([self.login(instance) for instance in range(self.size.tokens)])
        self._tokens = [json.loads(response)["auth"]["client_token"] for response in responses]

    def _warm_caches(self) -> None:
        """Use every token on every node that serves reads. Vault's standby nodes forward all requests.

        A client cannot choose a worker, so each worker adds a pass. That warms most sessions in each of them.
        """
        cluster, secrets = self.cluster, self.draw(self.size.secrets_each)
        if isinstance(cluster.started, StartedHoldfast):
            addresses = [*cluster.addresses] * (1 + cluster.started.workers)
        else:
            addresses = [cluster.find_leader()]
        for address in addresses:
            reads = [self.read(instance, next(secrets)) for instance in range(self.size.tokens)]
            cluster.send_all(reads, address)


def read_secret(path: str, token: str) -> Call:
    """Build a read of a fleet secret. The secret contains its path, which detects a response with another secret."""
    return build_request(f"secret/data/{path}", token, expected=f":{path}:")


def _write_secret(path: str, token: str) -> Call:
    return build_request(f"secret/data/{path}", token, {"data": _content(path)}, '"version"')


def _content(path: str) -> dict[str, str]:
    return {"username": "admin", "password": f"correct-horse:{path}:battery"}


def _policy(rules: dict[str, Any]) -> dict[str, str]:
    lines = (f'path "{path}" {{ capabilities = {json.dumps(allowed)} }}\n' for path, allowed in rules.items())
    return {"policy": "".join(lines)}
