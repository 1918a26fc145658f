"""For each fallback that an HTTP server's outage starts: how to send a request that needs the server's approval.

A case configures its mount for the endpoints OWN and SIBLING of one server, and returns a function that sends a request
for one of them. Their names are valid as a region, a zone, an account and a part of a URL.
"""

import asyncio
import json
import threading
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import DAY, Authority
from support.network.integrations import TIMEOUT_S, Mount, answer_http
from support.samples.gcp import credentials

from holdfast.auth.common.jwt_keys import FRESH_S

OWN = "us-east-2"
SIBLING = "us-west-2"

Send = Callable[[str], Awaitable[Any]]


class Provider:
    """An HTTP server that a test can make deny, fail or hang."""

    port: int

    def __init__(self) -> None:
        self.answer: Callable[[ReceivedRequest], tuple[int, bytes]] = answer_http
        self.denies = False
        self.error: tuple[int, bytes] | None = None
        self.hangs_for: str | None = None
        """Requests that contain this text wait for `released`."""
        self.reached = threading.Event()
        self.released = threading.Event()

    def serve(self, request: ReceivedRequest) -> tuple[int, bytes]:
        if self.hangs_for is not None and self.hangs_for in f"{request.path} {request.headers}":
            self.reached.set()
            self.released.wait(120)
        return self.error or self.answer(request)

    async def abandon(self, request: Awaitable[Any]) -> None:
        """Begin to hang, and cancel a request as soon as it has caused a call."""
        self.hangs_for = ""
        task = asyncio.ensure_future(request)
        assert await asyncio.to_thread(self.reached.wait, 60)
        assert task.cancel()
        await asyncio.wait([task], timeout=0)


@contextmanager
def running_provider() -> Iterator[Provider]:
    provider = Provider()
    with stub_http_server(provider.serve) as url:
        provider.port = urlsplit(url).port
        try:
            yield provider
        finally:
            provider.released.set()


class FallbackCase(NamedTuple):
    """source: the file in `auth/` that declares the fallback."""

    plugin: str
    source: str
    prepare: Callable[[Mount, Provider], Awaitable[Send]]
    has_sibling: bool = True
    covers_rejections: bool = False
    """Whether the manual extends the fallback to invalid responses."""
    throttling: tuple[int, bytes] = (429, b"")


async def _with_expired_keys(mount: Mount, provider: Provider, log_in: Send) -> Send:
    def answer(request: ReceivedRequest) -> tuple[int, bytes]:
        return (200, b'{"keys": []}') if provider.denies else answer_http(request)

    provider.answer = answer
    for name in (OWN, SIBLING):
        await log_in(name)
    mount.node.time += 2 * FRESH_S
    return log_in


async def _jwt_keys(mount: Mount, provider: Provider) -> Send:
    await mount.write("config", jwks_url=mount.url)
    await mount.write("role/web", role_type="jwt", user_claim="sub", bound_subject="1")
    return await _with_expired_keys(mount, provider, lambda _: mount.log_in(role="web", jwt=mount.sign()))


async def _azure_keys(mount: Mount, provider: Provider) -> Send:
    await mount.write("config", tenant_id="t", resource="r", jwks_url=mount.url)
    await mount.write("role/web", bound_service_principal_ids="o")
    sign = partial(mount.sign, aud="r", iss="https://sts.windows.net/t/", tid="t", oid="o")
    return await _with_expired_keys(mount, provider, lambda _: mount.log_in(role="web", jwt=sign()))


async def _gcp_keys(mount: Mount, provider: Provider) -> Send:
    await mount.write("config", custom_endpoint={"api": mount.url})
    await mount.write("role/web", type="iam", bound_service_accounts=[OWN, SIBLING])
    sign = partial(mount.sign, aud="vault/web")
    return await _with_expired_keys(mount, provider, lambda name: mount.log_in(role="web", jwt=sign(sub=name)))


async def _renewals(mount: Mount, logins: dict[str, dict[str, str]]) -> Send:
    tokens = {name: await mount.node.token_by(f"{mount.path}/login", data, token="") for name, data in logins.items()}
    return lambda name: mount.node.auth("auth/token/renew-self", token=tokens[name], timeout_s=TIMEOUT_S)


async def _gcp_renewal(mount: Mount, provider: Provider) -> Send:
    def answer(request: ReceivedRequest) -> tuple[int, bytes]:
        if "/instances/" not in request.path:
            return answer_http(request)
        return 404 if provider.denies else 200, b'{"id": 42, "labels": {"app": "web"}}'

    def login(zone: str) -> dict[str, str]:
        google = {"compute_engine": {"instance_id": "42", "instance_name": "web", "project_id": "shop", "zone": zone}}
        return {"role": "web", "jwt": mount.sign(aud="vault/web", iss="https://accounts.google.com", google=google)}

    provider.answer = answer
    key = credentials(token_uri=f"{mount.url}/token")
    await mount.write("config", credentials=key, custom_endpoint={"api": mount.url, "compute": mount.url})
    await mount.write("role/web", type="gce", bound_projects="shop", bound_labels="app:web")
    return await _renewals(mount, {name: login(name) for name in (OWN, SIBLING)})


async def _aws_renewal(mount: Mount, provider: Provider) -> Send:
    account = "123456789012"

    def answer(request: ReceivedRequest) -> tuple[int, bytes]:
        if b"GetCallerIdentity" in request.body:
            arn = f"arn:aws:sts::{account}:assumed-role/web/i-1"
            return 200, f"<Arn>{arn}</Arn><UserId>AROA1</UserId><Account>{account}</Account>".encode()
        state = f"<instanceState><name>{'stopped' if provider.denies else 'running'}</name></instanceState>"
        instances = f"<instancesSet><item><instanceId>i-1</instanceId>{state}</item></instancesSet>"
        reservation = f"<item><ownerId>{account}</ownerId>{instances}</item>"
        return 200, f"<R><reservationSet>{reservation}</reservationSet></R>".encode()

    provider.answer = answer
    await mount.write("config/client", access_key="a", secret_key="s", endpoint=mount.url, sts_endpoint=mount.url)
    for name in (OWN, SIBLING):
        await mount.write(
            f"role/{name}",
            bound_iam_principal_arn=f"arn:aws:iam::{account}:role/web",
            resolve_aws_unique_ids=False,
            inferred_entity_type="ec2_instance",
            inferred_aws_region=name,
        )
    now = datetime.fromtimestamp(mount.node.time, UTC)
    scope = f"a/{now:%Y%m%d}/us-east-1/sts/aws4_request"
    headers = {
        "X-Amz-Date": f"{now:%Y%m%dT%H%M%SZ}",
        "Authorization": f"AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}",
    }
    parts = {"url": mount.url, "body": "Action=GetCallerIdentity&Version=2011-06-15", "headers": json.dumps(headers)}
    login = {f"iam_request_{part}": b64encode(text.encode()).decode() for part, text in parts.items()}
    login["iam_http_request_method"] = "POST"
    return await _renewals(mount, {name: {**login, "role": name} for name in (OWN, SIBLING)})


async def _ocsp(mount: Mount, provider: Provider) -> Send:
    now = datetime.fromtimestamp(mount.node.time, UTC)
    authorities = {name: Authority("Office", now) for name in (OWN, SIBLING)}
    clients = {name: authority.issue() for name, authority in authorities.items()}

    def answer(request: ReceivedRequest) -> tuple[int, bytes]:
        name = request.path[1:]
        ca = authorities[name].held
        status, revoked = (ocsp.OCSPCertStatus.REVOKED, now) if provider.denies else (ocsp.OCSPCertStatus.GOOD, None)
        builder = ocsp.OCSPResponseBuilder().add_response(
            clients[name].certificate, ca.certificate, hashes.SHA256(), status, now, now + DAY, revoked, None
        )
        builder = builder.responder_id(ocsp.OCSPResponderEncoding.HASH, ca.certificate)
        return 200, builder.sign(ca.key, hashes.SHA256()).public_bytes(Encoding.DER)

    provider.answer = answer
    for name, authority in authorities.items():
        settings = {"ocsp_enabled": True, "ocsp_fail_open": True, "ocsp_servers_override": f"{mount.url}/{name}"}
        await mount.write(f"certs/{name}", certificate=authority.pem, **settings)
    log_in = partial(mount.node.auth, f"{mount.path}/login", token="", timeout_s=TIMEOUT_S)
    return lambda name: log_in({"name": name}, certificates=clients[name].chain)


_AWS_THROTTLING = 400, b"<Response><Errors><Error><Code>RequestLimitExceeded</Code></Error></Errors></Response>"
_GOOGLE_THROTTLING = 403, b'{"error": {"errors": [{"reason": "rateLimitExceeded"}]}}'

FALLBACK_CASES = (
    FallbackCase("auth/aws", "aws/engine.py", _aws_renewal, throttling=_AWS_THROTTLING),
    FallbackCase("auth/azure", "common/jwt_keys.py", _azure_keys, has_sibling=False),
    FallbackCase("auth/cert", "cert/ocsp_check.py", _ocsp, covers_rejections=True),
    FallbackCase("auth/gcp", "common/jwt_keys.py", _gcp_keys),
    FallbackCase("auth/gcp", "gcp/engine.py", _gcp_renewal, throttling=_GOOGLE_THROTTLING),
    FallbackCase("auth/jwt", "common/jwt_keys.py", _jwt_keys, has_sibling=False),
)
