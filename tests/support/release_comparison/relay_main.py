"""Sends requests and runs commands inside a node's network: relay_main.py IP_PROGRAM ADDRESS CA_FILE HOME

Each line of input has the arguments of `send` or `run_command` as JSON, and each line of output has a result.
"""

import contextlib
import http.client
import io
import json
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import holdfast
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run

_TIMEOUT_S = 120


class Relay:
    def __init__(self, address: str, ca_file: str, home: str) -> None:
        self._address = address
        self._ca_file = ca_file
        self._home = Path(home)
        self._connections: dict[tuple[str, str], http.client.HTTPSConnection] = {}

    def send(
        self, method: str, url: str, body: str, headers: dict[str, str], source: str, certificate: str
    ) -> dict[str, Any]:
        """Return the response, or status 0 if there is none. certificate: the client's key and chain, in PEM."""
        if (source, certificate) not in self._connections:
            self._connections[source, certificate] = self._connect(source, certificate)
        connection = self._connections[source, certificate]
        try:
            connection.request(method, url, body.encode() or None, headers)
            response = connection.getresponse()
            text = response.read().decode("latin-1")
        except OSError, http.client.HTTPException:
            self.disconnect()
            return {"code": 0, "text": "", "headers": {}}
        return {"code": response.status, "text": text, "headers": {k.title(): v for k, v in response.getheaders()}}

    def disconnect(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def run_command(self, arguments: list[str], stdin: str, environment: dict[str, str]) -> dict[str, Any]:
        app = App({"HOLDFAST_ADDR": self._address, "HOLDFAST_CACERT": self._ca_file, **environment}, home=self._home)
        source, output, errors = (io.TextIOWrapper(io.BytesIO(text.encode()), "utf-8") for text in (stdin, "", ""))
        with mock.patch("sys.stdin", source), contextlib.redirect_stdout(output), contextlib.redirect_stderr(errors):
            code = run(arguments, app)
        printed = errors if code else output
        printed.seek(0)
        return {"code": code, "text": printed.buffer.read().decode("latin-1"), "headers": {}}

    def read_version(self) -> str:
        return holdfast.__version__

    def _connect(self, source: str, certificate: str) -> http.client.HTTPSConnection:
        tls = ssl.create_default_context(cafile=self._ca_file)
        if certificate:
            file = self._home / "client.pem"
            file.write_text(certificate)
            tls.load_cert_chain(file)
        return http.client.HTTPSConnection(self._address, context=tls, timeout=_TIMEOUT_S, source_address=(source, 0))


if __name__ == "__main__":
    subprocess.run([sys.argv[1], "link", "set", "lo", "up"], check=True)
    relay = Relay(*sys.argv[2:])
    for line in sys.stdin:
        name, parameters = json.loads(line)
        print(json.dumps(getattr(relay, name)(**parameters)), flush=True)
