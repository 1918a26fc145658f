"""An expired node certificate is reported as expired and not as an outage."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.server.certificates import pki


@pytest.fixture
def expired(tmp_path: Path) -> Iterator[str]:
    """The address of a TLS server with a certificate of last month."""
    pki.create_ca(tmp_path, "test", now=datetime.now(UTC) - timedelta(days=40))
    files = pki.issue_node(tmp_path, "node-1", ["localhost"], days=10, now=datetime.now(UTC) - timedelta(days=30))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            with suppress(OSError):  # until the listener is shut
                while True:
                    connection, _ = listener.accept()
                    with connection, suppress(OSError):
                        context.wrap_socket(connection, server_side=True).close()

        serving = threading.Thread(target=serve)
        serving.start()
        yield f"localhost:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)
        serving.join()


@pytest.mark.parametrize("flags", [(), ("-tls-skip-verify",)])
def test_expired_certificate_error_has_renewal_hint(
    app: App, tmp_path: Path, expired: str, flags: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["token", "lookup", f"-address={expired}", f"-ca-cert={tmp_path}/ca.crt", "-token=x", *flags], app) == 2
    told = capsys.readouterr().err
    assert "has expired" in told
    assert "holdfastd certs renew" in told
