"""Clients that write and read secrets without retries. Runs on the machine: traffic.py HOST CA_FILE.

It reads a token from standard input, and prints a line once both clients work. When the input closes, it waits until
they work again, and prints their failures as JSON.
"""

import http.client
import itertools
import json
import ssl
import sys
import threading
import time
import uuid

RECOVERY_S = 120


class Client(threading.Thread):
    """Uses one connection for as long as the server allows, or a new one for each request."""

    def __init__(self, token: str, *, keep_alive: bool) -> None:
        super().__init__(name="kept connection" if keep_alive else "new connection", daemon=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(sys.argv[2])
        self._connection = http.client.HTTPSConnection(sys.argv[1], 8200, context=context, timeout=40)
        self._headers = {"X-Vault-Token": token}
        self._keep_alive = keep_alive
        self._folder = f"traffic/{uuid.uuid4()}"
        self.working = threading.Event()
        self.stopping = threading.Event()
        self.failures: list[str] = []
        self.lost: list[str] | None = None
        """The acknowledged writes that were missing at the end, or None until that is known."""

    def run(self) -> None:
        acknowledged = set()
        for key in map(str, itertools.count()):
            path = f"data/{self._folder}/{key}"
            if self._request("PUT", path, json.dumps({"data": {"key": key}})):
                acknowledged.add(key)
                if response := self._request("GET", path):
                    assert response["data"] == {"key": key}
                    self.working.set()
                if self.stopping.is_set() and (response := self._request("LIST", f"metadata/{self._folder}")):
                    self.lost = sorted(acknowledged - set(response["keys"]))
                    return

    def _request(self, method: str, path: str, body: str | None = None) -> dict | None:
        time.sleep(0.15)
        if not self._keep_alive:
            self._connection.close()
        try:
            self._connection.request(method, f"/v1/secret/{path}", body, self._headers)
            response = self._connection.getresponse()
            text = response.read().decode()
            if response.status == 200:
                return json.loads(text)["data"]
            failure = f"{response.status} {text[:200]}"
        except (OSError, http.client.HTTPException) as error:
            failure = repr(error)
            self._connection.close()
        self.failures.append(f"{time.strftime('%X')} {method} on a {self.name}: {failure}")
        return None


def main() -> None:
    token = sys.stdin.readline().strip()
    clients = [Client(token, keep_alive=True), Client(token, keep_alive=False)]
    for client in clients:
        client.start()
        assert client.working.wait(RECOVERY_S), client.failures[-3:]
        client.failures.clear()  # the Service may have been new
    print("working", flush=True)
    sys.stdin.read()
    for client in clients:
        client.stopping.set()
        client.join(RECOVERY_S)
        assert client.lost is not None, client.failures[-3:]
    failures = sorted(failure for client in clients for failure in client.failures)
    print(json.dumps({"failures": failures, "lost": [key for client in clients for key in client.lost]}))


if __name__ == "__main__":
    main()
