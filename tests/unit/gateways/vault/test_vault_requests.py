"""Translation of Vault HTTP requests into core requests."""

import gzip

import pytest

from holdfast.core.request import Operation
from holdfast.gateways.vault.requests import call_of, headers_of, parse_request, path_of
from holdfast.proto.errors import InvalidArgument, Unimplemented

JSON = "application/json"


def asked(method, path="/v1/secret/data/app", query=b"", body=b"", kind=JSON):
    return parse_request(method, path_of(path.encode()), query, kind, body)


@pytest.mark.parametrize(
    ("method", "query", "operation", "data"),
    [
        ("GET", b"", Operation.READ, {}),
        ("HEAD", b"", Operation.READ, {}),
        ("GET", b"version=2", Operation.READ, {"version": "2"}),
        ("GET", b"list=true", Operation.LIST, {}),
        ("GET", b"list=1&limit=5", Operation.LIST, {"limit": "5"}),
        ("GET", b"list=false", Operation.READ, {}),
        ("LIST", b"", Operation.LIST, {}),
        ("SCAN", b"", Operation.LIST, {"recursive": True}),
        ("GET", b"scan=true", Operation.LIST, {"recursive": True}),
        ("DELETE", b"versions=1&versions=2", Operation.DELETE, {"versions": ["1", "2"]}),
    ],
)
def test_method_and_query_select_operation(method, query, operation, data) -> None:
    found = asked(method, query=query)
    assert (found.operation, found.path, found.data) == (operation, "secret/data/app", data)


@pytest.mark.parametrize("method", ["POST", "PUT"])
@pytest.mark.parametrize("kind", [JSON, "", "application/x-www-form-urlencoded", "text/plain"])
def test_json_is_read_whatever_the_content_type_says(method, kind) -> None:
    found = asked(method, body=b' {"data": {"a": 1}} ', kind=kind)
    assert (found.operation, found.data) == (Operation.UPDATE, {"data": {"a": 1}})


@pytest.mark.parametrize("kind", [JSON, "application/x-www-form-urlencoded"])
def test_byte_order_mark_is_ignored(kind) -> None:
    assert asked("POST", body=b'\xef\xbb\xbf{"a": "b"}', kind=kind).data == {"a": "b"}


def test_wrong_encoding_error_names_body() -> None:
    for body in ('{"a": "b"}'.encode("utf-16"), gzip.compress(b'{"a": "b"}')):
        with pytest.raises(InvalidArgument, match="neither JSON in UTF-8 nor a form"):
            asked("POST", body=body, kind="application/x-www-form-urlencoded")


def test_form_body_is_parsed_as_parameters() -> None:
    found = asked("POST", body=b"password=a%26b+c", kind="application/x-www-form-urlencoded; charset=utf-8")
    assert found.data == {"password": "a&b c"}


def test_a_body_may_be_missing() -> None:
    assert asked("POST").data == {}


def test_path_is_decoded_once_and_one_trailing_slash_is_stripped() -> None:
    assert asked("GET", "/v1/secret/data/na%C3%AFve%2541").path == "secret/data/naïve%41"
    assert asked("LIST", "/v1/secret/metadata/").path == "secret/metadata"


@pytest.mark.parametrize(
    "broken",
    [
        lambda: asked("GET", "/v1/secret/%ff"),
        lambda: asked("GET", query=b"a=%ff"),
        lambda: asked("GET", query=b"list=perhaps"),
        lambda: asked("POST", body=b"[1]"),
        lambda: asked("POST", body=b'{"a": 1'),
    ],
)
def test_malformed_request_is_rejected(broken) -> None:
    with pytest.raises(InvalidArgument):
        broken()


def test_unsupported_http_method_is_rejected() -> None:
    with pytest.raises(Unimplemented):
        asked("TRACE")


def call(*headers):
    return call_of("id", headers_of(headers), remote_address="127.0.0.1:5", certificates=())


def test_vault_token_header_takes_precedence_over_authorization() -> None:
    assert call((b"x-vault-token", b"one"), (b"authorization", b"Bearer two")).token == "one"
    assert call((b"authorization", b"bearer two")).token == "two"
    assert call((b"authorization", b"Basic dXNlcg==")).token == ""
    assert call((b"x-vault-token", b"first"), (b"x-vault-token", b"second")).token == "first"


def test_namespace_and_wrap_ttl_headers_are_parsed() -> None:
    found = call((b"x-vault-namespace", b"team/"), (b"x-vault-wrap-ttl", b"5m"))
    assert (found.namespace, found.wrap_ttl_s) == ("team/", 300)


def test_malformed_token_is_rejected_without_echo() -> None:
    with pytest.raises(InvalidArgument) as refused:
        call((b"x-vault-token", b"not a token"))
    assert "not a token" not in refused.value.message


@pytest.mark.parametrize(
    ("query", "accept", "data"),
    [
        (b"", "*/*", {}),
        (b"", "application/openmetrics-text;version=1.0.0,text/plain;q=0.5", {"format": "prometheus"}),
        (b"format=json", "application/openmetrics-text", {"format": "json"}),
    ],
)
def test_prometheus_request_selects_prometheus_format(query, accept, data) -> None:
    assert parse_request("GET", "sys/metrics", query, "", b"", accept).data == data
    assert "format" not in parse_request("GET", "secret/data/x", b"", "", b"", accept).data


def test_ocsp_request_is_read_from_body_or_path() -> None:
    body = asked("POST", "/v1/pki/ocsp", kind="application/ocsp-request", body=b"\x30\xff")
    assert (body.operation, body.data) == (Operation.UPDATE, {"request": "MP8="})
    for path in ("/v1/pki/ocsp/MAT%2F%2F%2F%2F%2F", "/v1/pki/ocsp/MAT/////"):
        found = asked("GET", path)
        assert (found.operation, found.path) == (Operation.READ, "pki/ocsp/MAT_____")
    assert asked("GET", "/v1/pki/unified-ocsp/MAT/////").path == "pki/unified-ocsp/MAT_____"
    other = asked("GET", "/v1/secret/ocsp/MAIN//x/")
    assert (other.operation, other.path) == (Operation.READ, "secret/ocsp/MAIN//x"), "a GET never becomes a write"
    plain = asked("GET", "/v1/pki/ocsp/MEMw/QT")
    assert (plain.operation, plain.path) == (Operation.READ, "pki/ocsp/MEMw/QT")
