"""Which proxy the variables select."""

import pytest

from holdfast.client.local_errors import LocalError
from holdfast.client.transport.proxies import find_route

URL = "https://vault.corp.invalid:8200"
PROXY = "http://user:secret@proxy.invalid:3128"


@pytest.mark.parametrize(
    ("url", "names", "expected"),
    [
        (URL, "HTTP_PROXY http_proxy ALL_PROXY", ""),
        (URL, "https_proxy HTTPS_PROXY", "HTTPS_PROXY"),
        (URL, "grpc_proxy HTTPS_PROXY", "grpc_proxy"),
        ("http://vault.invalid:8200", "HTTPS_PROXY https_proxy", ""),
        ("http://vault.invalid:8200", "HTTPS_PROXY http_proxy", "http_proxy"),
    ],
)
def test_scheme_selects_the_variable(url: str, names: str, expected: str) -> None:
    route = find_route(url, "", dict.fromkeys(names.split(), PROXY))
    assert route.source == expected
    assert bool(route.server) == bool(expected)
    assert "secret" not in route.describe()


@pytest.mark.parametrize("entry", ["*", "CORP.invalid", ".corp.invalid", "*.corp.invalid", "a, corp.invalid:8200"])
def test_exclusion_applies_unless_the_proxy_is_explicit(entry: str) -> None:
    environment = {"HTTPS_PROXY": PROXY, "NO_PROXY": entry}
    assert find_route(URL, "", environment).server is None
    assert find_route(URL, "other.invalid", environment).server.address == "other.invalid:80"


@pytest.mark.parametrize("entry", ["orp.invalid", "corp.invalid:443", ".vault.corp.invalid", "10.0.0.0/8"])
def test_exclusion_of_other_servers_does_not_apply(entry: str) -> None:
    assert find_route(URL, "", {"HTTPS_PROXY": PROXY, "NO_PROXY": entry}).server


@pytest.mark.parametrize("host", ["localhost", "127.0.0.2", "[::1]", "169.254.169.254", "metadata.google.internal"])
def test_local_hosts_never_use_a_proxy(host: str) -> None:
    assert find_route(f"https://{host}:8200", PROXY, {"HTTPS_PROXY": PROXY}).server is None


@pytest.mark.parametrize("scheme", ["socks5", "https"])
def test_unusable_url_is_rejected_only_where_it_applies(scheme: str) -> None:
    unusable = f"{scheme}://user:secret@proxy.invalid:1"
    with pytest.raises(LocalError, match=r"HTTPS_PROXY must be .* add vault.corp.invalid to NO_PROXY") as raised:
        find_route(URL, "", {"HTTPS_PROXY": unusable})
    assert "secret" not in str(raised.value)
    with pytest.raises(LocalError, match=r"VAULT_PROXY_ADDR must be .* unset it"):
        find_route(URL, unusable, {})
    assert find_route(URL, "", {"HTTPS_PROXY": unusable, "NO_PROXY": "corp.invalid"}).server is None
    assert find_route("https://localhost:8200", unusable, {}).server is None
    assert find_route(URL, "", {"HTTPS_PROXY": PROXY, "HTTP_PROXY": unusable}).server


@pytest.mark.parametrize("url", [PROXY.replace("http", "HTTP"), f"{PROXY}/path", f"{PROXY}//"])
def test_letter_case_of_the_scheme_and_a_path_are_ignored(url: str) -> None:
    assert find_route(URL, "", {"https_proxy": url}).server == find_route(URL, PROXY, {}).server


def test_slash_in_a_password_does_not_make_the_user_a_host() -> None:
    with pytest.raises(LocalError):
        find_route(URL, "http://user:12/34@proxy.invalid:3128", {})
