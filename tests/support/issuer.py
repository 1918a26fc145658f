"""A JWT issuer on loopback that publishes its keys."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat


class Issuer:
    """A JWT issuer.

    keys: by ID; the newest one signs.
    asked: how often the keys were fetched.
    status: the HTTP status of its responses.
    id_token: the token that it exchanges for an authorization code.
    """

    def __init__(self) -> None:
        self.keys: dict[str, ec.EllipticCurvePrivateKey] = {}
        self.asked = 0
        self.status = 200
        self.url = ""
        self.id_token = ""
        self.rotate()

    def rotate(self) -> None:
        """Replace all keys with a new signing key."""
        self.keys = {f"key-{len(self.keys) + self.asked + 1}": ec.generate_private_key(ec.SECP256R1())}

    def token(self, **claims: Any) -> str:
        """Return a signed JWT."""
        ((key_id, key),) = self.keys.items()
        return jwt.encode(claims, key, "ES256", headers={"kid": key_id})

    def pem(self) -> str:
        """The public key."""
        (key,) = self.keys.values()
        return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()

    def answer(self, path: str) -> bytes:
        """Return the response for a path."""
        if path == "/.well-known/openid-configuration":
            places = {"jwks_uri": "keys", "authorization_endpoint": "login", "token_endpoint": "token"}
            return json.dumps(
                {"issuer": self.url} | {name: f"{self.url}/{place}" for name, place in places.items()}
            ).encode()
        if path == "/token":
            return json.dumps({"id_token": self.id_token}).encode()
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
            self.rfile.read(int(self.headers.get("Content-Length", 0)))  # unread data would reset the connection
            body = found.answer(self.path)
            self.send_response(found.status)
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
