"""Serving the web UI's files."""

import asyncio
import gzip
from pathlib import Path
from typing import Any

import pytest

from holdfast.gateways.listener import Gateways
from holdfast.gateways.ui.gateway import UNSENT_BYTES_MAX, UiGateway

SCRIPT = b"// script\n" * 100


@pytest.fixture
def ui(tmp_path: Path) -> UiGateway:
    (tmp_path / "index.html").write_bytes(b"the page")
    (tmp_path / "login.html").write_bytes(b"the login")
    (tmp_path / "app.js").write_bytes(SCRIPT)
    return UiGateway(tmp_path)


async def fetch(ui: UiGateway, path: str, method: str = "GET", **headers: str) -> tuple[int, dict, bytes]:
    events: list[Any] = []

    async def send(event: Any) -> None:
        events.append(event)

    unused: Any = None
    fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    gateways = Gateways(grpc=unused, vault=unused, azure=unused, aws=unused, ui=ui)
    await gateways({"path": path, "raw_path": path.encode(), "method": method, "headers": fields}, unused, send)
    start, body = events
    return start["status"], {name.decode(): value.decode() for name, value in start["headers"]}, body["body"]


@pytest.mark.parametrize("path", ["/ui/", "/ui/secrets/secret/app.js", "/ui/vault/auth/oidc/oidc/callback"])
async def test_every_ui_route_serves_page_with_strict_csp(ui: UiGateway, path: str) -> None:
    status, headers, body = await fetch(ui, path)
    assert (status, body, headers["cache-control"]) == (200, b"the page", "no-store")
    assert headers["content-security-policy"].startswith("default-src 'none'; script-src 'self';")
    assert "unsafe" not in headers["content-security-policy"]


@pytest.mark.parametrize("path", ["/", "/ui"])
async def test_the_root_redirects_to_the_ui(ui: UiGateway, path: str) -> None:
    status, headers, _ = await fetch(ui, path)
    assert (status, headers["location"]) == (307, "/ui/")


@pytest.mark.parametrize(
    ("accepted", "compressed"),
    [("gzip, br", True), ("br, gzip;q=0.5", True), ("gzip;q=0", False), ("gzip; q=0.0", False), ("", False)],
)
async def test_a_file_is_compressed_if_the_client_accepts_gzip(ui: UiGateway, accepted: str, compressed: bool) -> None:
    _, headers, body = await fetch(ui, "/ui/assets/app.js", accept_encoding=accepted)
    assert ("content-encoding" in headers, int(headers["content-length"])) == (compressed, len(body))
    assert (gzip.decompress(body) if compressed else body) == SCRIPT


async def test_a_cached_file_is_revalidated(ui: UiGateway) -> None:
    _, headers, body = await fetch(ui, "/ui/assets/app.js", "HEAD")
    assert (body, headers["cache-control"]) == (b"", "no-cache")
    assert (await fetch(ui, "/ui/assets/app.js", if_none_match=headers["etag"]))[::2] == (304, b"")
    assert (await fetch(ui, "/ui/assets/app.js", if_none_match='W/"older"'))[::2] == (200, SCRIPT)


async def test_only_the_files_of_the_bundle_are_served(ui: UiGateway) -> None:
    assert (await fetch(ui, "/ui/assets/../gateway.py"))[0] == 404
    assert (await fetch(ui, "/ui/", "POST"))[0] == 404


@pytest.mark.parametrize("path", ["/", "/ui/", "/ui/assets/app.js"])
async def test_a_node_without_the_ui_serves_no_other_screen(path: str) -> None:
    assert (await fetch(UiGateway(login_only=True), path))[0] == 404


@pytest.mark.parametrize("page", ["authorize", "logout"])
async def test_oidc_provider_has_the_login_with_and_without_the_ui(ui: UiGateway, tmp_path: Path, page: str) -> None:
    for gateway in (ui, UiGateway(tmp_path, login_only=True)):
        _, headers, body = await fetch(gateway, f"/ui/vault/team/identity/oidc/provider/default/{page}")
        assert (body, headers["cache-control"]) == (b"the login", "no-store")
        assert "cross-origin-opener-policy" not in headers, "applications open the page in popups"


async def test_a_missing_bundle_is_explained(tmp_path: Path) -> None:
    assert b"make ui" in (await fetch(UiGateway(tmp_path / "absent"), "/ui/"))[2]


async def test_slow_downloads_hold_a_limited_amount_of_memory(tmp_path: Path) -> None:
    (tmp_path / "index.html").write_bytes(bytes(UNSENT_BYTES_MAX // 2 + 1))
    ui, sending, received = UiGateway(tmp_path), asyncio.Event(), asyncio.Event()

    async def send_slowly(_event: Any) -> None:
        sending.set()
        await received.wait()

    unused: Any = None
    slow = asyncio.create_task(ui({"path": "/ui/", "method": "GET", "headers": []}, unused, send_slowly))
    await sending.wait()
    assert (await fetch(ui, "/ui/"))[0] == 503
    received.set()
    await slow
    assert (await fetch(ui, "/ui/"))[0] == 200
