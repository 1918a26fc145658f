"""A JWT issuer on loopback that publishes its keys."""

import base64
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, unquote_plus

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat


class Issuer:
    """A JWT issuer.

    keys: by ID; the newest one signs.
    asked: how often the keys were fetched.
    status: the HTTP status of its responses.
    id_token: the token that it exchanges for an authorization code.
    userinfo: the response of its UserInfo endpoint: claims, a JWT or an error status. None if it has no such endpoint.
    client: the authentication method and the secret that it requires of the client, if any.
    rejected_clients: how many requests lacked them.
    discovery: further fields of its discovery document.
    """

    def __init__(self) -> None:
        self.keys: dict[str, ec.EllipticCurvePrivateKey] = {}
        self.asked = 0
        self.status = 200
        self.url = ""
        self.id_token = ""
        self.userinfo: dict[str, Any] | str | int | None = None
        self.client: tuple[str, str] | None = None
        self.rejected_clients = 0
        self.discovery: dict[str, Any] = {}
        self.rotate()

    def rotate(self) -> None:
        """Replace all keys with a new signing key."""
        self.keys = {f"key-{len(self.keys) + self.asked + 1}": ec.generate_private_key(ec.SECP256R1())}

    def token(self, **claims: Any) -> str:
        """Return a signed JWT."""
        ((key_id, key),) = self.keys.items()
        return jwt.encode(claims, jwt.Key.load(key, "ES256"), headers={"kid": key_id})

    def pem(self) -> str:
        """The public key."""
        (key,) = self.keys.values()
        return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()

    def respond(self, path: str, authorization: str, body: bytes) -> tuple[int, str, bytes]:
        """Return the status, the media type and the body of a response."""
        if path == "/userinfo":
            info = self.userinfo if authorization == "Bearer access-token" else 401
            if isinstance(info, int):
                return info, "text/plain", b"failed"
            if isinstance(info, str):
                return 200, "application/jwt", info.encode()
            return 200, "application/json", json.dumps(info).encode()
        if self.client and path in ("/token", "/device"):
            sent = [("client_secret_post", secret) for secret in parse_qs(body.decode()).get("client_secret", ())]
            if authorization:
                secret = base64.b64decode(authorization.removeprefix("Basic ")).decode().partition(":")[2]
                sent.append(("client_secret_basic", unquote_plus(secret)))
            if sent != [self.client]:
                self.rejected_clients += 1
                return 401, "text/plain", b"unknown client"
        return self.status, "application/json", self.answer(path)

    def answer(self, path: str) -> bytes:
        """Return the response for a path."""
        if path == "/.well-known/openid-configuration":
            places = {"jwks_uri": "keys", "authorization_endpoint": "login", "token_endpoint": "token"}
            places |= {} if self.userinfo is None else {"userinfo_endpoint": "userinfo"}
            return json.dumps(
                {"issuer": self.url, **self.discovery} | {name: f"{self.url}/{place}" for name, place in places.items()}
            ).encode()
        if path == "/token":
            return json.dumps({"id_token": self.id_token, "access_token": "access-token"}).encode()
        if path == "/device":
            codes = {"device_code": "device", "user_code": "user", "verification_uri": self.url, "expires_in": 60}
            return json.dumps(codes).encode()
        self.asked += 1
        algorithm = jwt.algorithms.ECAlgorithm(jwt.algorithms.ECAlgorithm.SHA256)
        shown = [{**json.loads(algorithm.to_jwk(key.public_key())), "kid": key_id} for key_id, key in self.keys.items()]
        return json.dumps({"keys": shown}).encode()


@contextmanager
def issuer() -> Iterator[Issuer]:
    """Run an issuer until the block ends."""
    found = Issuer()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, media_type, body = found.respond(self.path, self.headers.get("Authorization", ""), request)
            self.send_response(status)
            self.send_header("Content-Type", media_type)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        found.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield found
        finally:
            server.shutdown()
            thread.join()
