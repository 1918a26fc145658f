"""One keep-alive HTTP server for all rows. Beyond `network/integrations.py`, it mocks S3 and three key services."""

import asyncio
import contextlib
import io
import json
from http.client import parse_headers
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from support.fakes.stub_http_server import ReceivedRequest
from support.network.integrations import answer_http
from support.network_matrix.network import LOOPBACK, Authority, serve_datagrams

HTTP_PORT = 80
HTTPS_PORT = 4443
"""For requests whose TLS a relay has terminated."""
AZURE_LOGIN = f"https://{LOOPBACK}:4444"
LOG_PORT = 514

_SERVICE_ACCOUNT_TOKEN = jwt.encode(
    {"iat": 1, "exp": 3601}, jwt.Key.load(ec.generate_private_key(ec.SECP256R1()), "ES256")
)


class Web:
    """received: all request bodies and log messages. thumbprints: of the ACME account, by host."""

    def __init__(self) -> None:
        self.received = bytearray()
        self.thumbprints: dict[str, str] = {}

    async def start(self, authority: Authority) -> None:
        for port, tls in ((HTTP_PORT, None), (HTTPS_PORT, None), (4444, authority.context())):
            await asyncio.start_server(self._serve, LOOPBACK, port, ssl=tls)
        await asyncio.start_server(self._collect, LOOPBACK, LOG_PORT)
        await serve_datagrams(LOOPBACK, LOG_PORT, lambda data, _: self.received.extend(data))

    async def _collect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while line := await reader.read(65_536):
                self.received += line

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            while True:
                line, _, rest = (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")
                method, path, _ = line.decode().split()
                headers: Any = parse_headers(io.BytesIO(rest))
                content = await reader.readexactly(int(headers.get("Content-Length", 0)))
                self.received += content
                status, body = self._answer(ReceivedRequest(method, path, headers, content))
                body = body if isinstance(body, bytes) else json.dumps(body).encode()
                head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\nContent-Type: application/json\r\n"
                if status == 401:
                    resource = f"https://{headers['Host'].partition('.')[2]}"
                    head += f'WWW-Authenticate: Bearer authorization="{AZURE_LOGIN}/adfs", resource="{resource}"\r\n'
                writer.write(f"{head}\r\n".encode() + body * (method != "HEAD"))
                if headers["Connection"] == "close":
                    return

    def _answer(self, request: ReceivedRequest) -> tuple[int, Any]:
        host = request.headers["Host"]
        if request.path.startswith("/.well-known/acme-challenge/"):
            return 200, f"{request.path.rpartition('/')[2]}.{self.thumbprints[host]}".encode()
        if request.path.startswith("/backups"):
            return 200, b"<ListBucketResult></ListBucketResult>"
        if request.path.startswith("/api/users"):
            return 200, []
        if b"Action=GetCallerIdentity" in request.body:
            return 200, b"<R><GetCallerIdentityResult><Account>123456789012</Account></GetCallerIdentityResult></R>"
        if request.path.endswith("/serviceaccounts/web/token"):
            return 201, {"status": {"token": _SERVICE_ACCOUNT_TOKEN}}
        if answer := _answer_as_key_service(request):
            return answer
        status, body = answer_http(request)
        body = body.replace(b"</Credentials>", b"<Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>")
        return status, body.replace(b"http://", b"https://") if host.endswith(f":{HTTPS_PORT}") else body


def _answer_as_key_service(request: ReceivedRequest) -> tuple[int, Any] | None:
    """Each ciphertext is its plaintext."""
    if request.path.startswith("/v1/transit/"):
        fields = json.loads(request.body)
        text = fields.get("plaintext") or fields["ciphertext"].removeprefix("vault:v1:")
        return 200, {"data": {"plaintext": text, "ciphertext": f"vault:v1:{text}"}}
    if "X-Amz-Target" in request.headers:
        fields = json.loads(request.body)
        text = fields.get("Plaintext") or fields.get("CiphertextBlob")
        return 200, {"KeyId": "k", "KeyMetadata": {"KeyId": "k"}, "Plaintext": text, "CiphertextBlob": text}
    if request.path.startswith("/adfs/"):
        urls = dict.fromkeys(("authorization_endpoint", "token_endpoint", "issuer"), f"{AZURE_LOGIN}/adfs/token")
        return 200, urls | {"access_token": "a", "expires_in": 3600, "token_type": "Bearer"}
    if not request.path.startswith("/keys/seal"):
        return None
    if "Authorization" not in request.headers or request.method == "GET":
        return 403 if "Authorization" in request.headers else 401, {"error": {"code": "Forbidden"}}
    return 200, {"kid": f"https://{request.headers['Host']}/keys/seal/1", "value": json.loads(request.body)["value"]}
