"""The fuzz targets: each parser and encoder of our own that reads what a client, an operator or a peer sends."""

import asyncio
import gzip
import json
import urllib.parse
from collections.abc import Callable
from datetime import UTC, datetime

from fuzz.fuzzer import Shape, Target
from structlog.testing import capture_logs
from support.node import http_wire

from holdfast.auth.aws import signed_message
from holdfast.client.agent.templates import parse_template
from holdfast.client.cli.commands import policy_format
from holdfast.cluster.peer import frames as peer_frames
from holdfast.common import durations, hcl, json_codec
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.core.audit.hashing import UNAUTHENTICATED, Hasher
from holdfast.core.identity.oidc import claims
from holdfast.core.mounts.resolved_route import resolve_route
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.policy import passwords, rules
from holdfast.core.watch import event_filter
from holdfast.engines.gcp import bindings
from holdfast.engines.kv import resource_policy
from holdfast.engines.ldap import ldif
from holdfast.engines.pki import encoding as pki_forms
from holdfast.gateways.asgi import Event
from holdfast.gateways.aws import signature
from holdfast.gateways.azure import requests as azure_requests
from holdfast.gateways.common import forms
from holdfast.gateways.grpc import frames as grpc_frames
from holdfast.gateways.http import addresses, header_compression
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.gateways.ui.gateway import is_login_path
from holdfast.gateways.vault import errors as vault_refusals
from holdfast.gateways.vault import requests as vault_requests
from holdfast.proto.errors import HoldfastError, InvalidArgument, Unauthenticated, Unimplemented

_NOW = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)
_FACTS = usernames.TemplateData("display", "role", _NOW, bytes, {"Username": "user", "Password": "password"})
_INVALID = (InvalidArgument,)


def _text(parse: Callable[[str], object]) -> Callable[[bytes], object]:
    return lambda data: parse(data.decode(errors="replace"))


def _round_trip_json(data: bytes) -> None:
    value = json_codec.parse_object(data)
    encoded = json_codec.encode(value, field="data")
    assert json.loads(encoded, parse_float=str) == json.loads(data, parse_float=str), "a value or a spelling changed"
    assert json_codec.is_expensive(data) or not json_codec.has_many_values(data)


def _indent_json(data: bytes) -> None:
    text = json_codec.dumps(json_codec.parse_object(data), indent=1)
    assert json.loads(text, parse_float=str) == json.loads(data, parse_float=str), "a value or a spelling changed"


def _scrub_for_audit(data: bytes) -> None:
    scrubbed = Hasher(bytes(32)).scrub(json_codec.parse_object(data), UNAUTHENTICATED)
    assert len(json.dumps(scrubbed)) < 40_000


def _parse_form(data: bytes) -> None:
    fields = forms.parse_form(data, fields_max=1000, errors="replace")
    if len(data) < 500 and data.isascii():  # the reference is slow, and its calls would be counted
        assert fields == urllib.parse.parse_qsl(data.decode(), keep_blank_values=True)


def _route_url(data: bytes) -> None:
    """Process a request line as the gateways do before authentication."""
    raw_path, _, query = data.partition(b"?")
    decoded = forms.unquote(raw_path).decode(errors="replace")
    is_login_path(decoded)
    if azure_requests.is_azure_path(decoded):
        azure_requests.path_of(raw_path)
        azure_requests.query_of(query)
    path = vault_requests.path_of(raw_path)
    vault_refusals.error_response(Unauthenticated("no token"), resolve_route("", path))
    for method in ("GET", "POST"):
        vault_requests.with_basic(vault_requests.parse_request(method, path, query, "", b""), "Basic YTpi")


def _read_signature(data: bytes) -> None:
    headers = [(b"host", b"localhost"), (b"x-amz-date", b"20300102T030405Z"), (b"authorization", data)]
    signature.parse_signature("POST", b"/", b"", headers, b"", _NOW)


def _fill_ldif(text: str) -> None:
    for step in ldif.render(ldif.parse(text, "ldif"), _FACTS, "ldif"):
        ldif.normalize_dn(step.dn)


def _read_grpc_frames(data: bytes) -> None:
    chunks = iter([data[at : at + 1000] for at in range(0, len(data), 1000)])

    async def receive() -> Event:
        chunk = next(chunks, b"")
        return {"body": chunk, "more_body": bool(chunk)}

    async def read() -> None:
        async for _ in grpc_frames.Frames(receive, "gzip"):
            pass

    assert next(read().__await__(), None) is None, "nothing in it waits"


def _serve_connection(data: bytes) -> None:
    """Deliver the bytes of a whole connection. Neither a callback nor a request may fail, and no task may remain."""
    failures: list[object] = []

    async def serve() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        async with http_wire.connect(proxy_protocol_behavior="use_always") as wire:
            await wire.send(data, 4096)
        await wire.settle()
        failures.extend(wire.connection.server.tasks)

    with capture_logs() as logs:
        asyncio.run(serve())
    assert not failures
    assert all(line["log_level"] == "debug" for line in logs), logs


def _resolve_forwarded_for(data: bytes) -> None:
    settings = ListenerSettings(bind="", x_forwarded_for_authorized_addrs=("127.0.0.1",))
    addresses.ForwardedFor(settings).resolve(http_wire.PEER, [(b"x-forwarded-for", data)])


_HTTP1_CHUNKED = b"POST /a?b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
_HTTP2_FRAMES = (
    http_wire.Frame(http_wire.SETTINGS, 0, 0, b"\0\1\0\0\0\0\0\4\0\0\0\5"),
    http_wire.Frame(http_wire.HEADERS, 0x28, 3, b"\1\0\0\0\1\7\x83\x86\0"),
    http_wire.Frame(http_wire.CONTINUATION, 4, 3, b"\x44\2/a"),
    http_wire.Frame(http_wire.DATA, 8, 3, b"\1body\0"),
    http_wire.Frame(http_wire.HEADERS, 5, 3, b"\0\1a\1b"),
    http_wire.Frame(http_wire.WINDOW_UPDATE, 0, 3, b"\0\0\1\0"),
    http_wire.Frame(http_wire.PING, 0, 0, bytes(8)),
    http_wire.Frame(http_wire.RST_STREAM, 0, 1, bytes(4)),
    http_wire.Frame(http_wire.GOAWAY, 0, 0, bytes(8)),
)
_HTTP2_OPEN = http_wire.HTTP2_START + http_wire.request_frame(1, ("content-length", "999999"), flags=0)


def _read_peer_frames(data: bytes) -> None:
    decoder = peer_frames.FrameDecoder(limit=1 << 20)
    for at in range(0, len(data), 1000):
        list(decoder.feed(data[at : at + 1000]))


def _ber(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    return bytes([tag, 0x80]) + content + b"\0\0" if tag & 0x20 else bytes([tag, len(content)]) + content


_SHA256 = _ber(0x30, _ber(6, bytes.fromhex("608648016503040201")))
_SIGNER = _ber(0x30, _ber(2, b"\1"), _ber(0x30), _SHA256, _ber(0x30), _ber(4, b"signature"))
_CONTENT = _ber(0x30, _ber(6, b"data"), _ber(0xA0, _ber(0x24, _ber(4, b"docu"), _ber(4, b"ment"))))
_SIGNED_DATA = _ber(0x30, _ber(2, b"\1"), _ber(0x31, _SHA256), _CONTENT, _ber(0x31, _SIGNER))
_PKCS7 = _ber(0x30, _ber(6, bytes.fromhex("2a864886f70d010702")), _ber(0xA0, _SIGNED_DATA))

_JSON = (
    b'{"a":[1.10,0,-0.5,1e+16,1E5,0.00001,12345678901234567890123,[],{},[[null]]],"b":{"c":true}}',
    b'{ "\\"[,":"\\ud83d\\ude00\\\\","tab":"\\t\\u0000\xc3\xa4", "d" : [ "x" , "" , false ] }',
)
_JSON_SHAPES = (
    Shape(b'{"a":[1.10', b",0", b"]}"),
    Shape(b'{"a":["\\ud83d\\ude00",1.10', b",0", b"]}"),
    Shape(b'{"a":[0', b",1e1", b"]}"),
    Shape(b'{"a":[1.10,1e+16', b",[]", b"]}"),
    Shape(b'{"a":', b"[", b"", b"]", b"}"),
    Shape(b'{"', b"a", b'":1}'),
)
_POLICY = b"""# comment
path "secret/+/{{identity.entity.name}}/*" { /* another */
  capabilities = ["read", "list",]
  allowed_parameters = { "a" = [1, 2.5, true, "x*"], b = [] }
  max_wrapping_ttl = "1h"
}
path "sys/*" { capabilities = ["deny"] } // the end
"""
_HCL = (_POLICY, b'a = <<-END\n  text\n  END\nb "c" { d : 0640, e = [{}, [null]] }\n', b'{"a":{"b":["\\u00e4",-1e3]}}')
_HCL_SHAPES = (Shape(b"", b"/*"), Shape(b"a = <<A\n", b" "), Shape(b"a=", b"[", b"", b"]"), Shape(b"a=[", b"0,", b"]"))

TARGETS = (
    Target("json", _round_trip_json, _INVALID, _JSON, 2, _JSON_SHAPES),
    Target("json-indented", _indent_json, _INVALID, _JSON, 2, _JSON_SHAPES[:2]),
    Target("audit-data", _scrub_for_audit, _INVALID, _JSON, 2, _JSON_SHAPES[-2:]),
    Target(
        "form",
        _parse_form,
        (ValueError,),
        (b"a=b+c&d=%C3%A4%25%&&e&f=\\x41\\%41%4=%zz",),
        3,
        (Shape(b"a=", b"%"), Shape(b"a=", b"%41"), Shape(b"a=%", b"%41\\")),
    ),
    Target(
        "url",
        _route_url,
        _INVALID,
        (
            b"/v1/pki/ocsp/MEIw//QDA+==?list=false",
            b"/v1/team/identity/oidc/provider/a/token?a=1&a=%32",
            b"/v1/sys/mounts/a/tune",
            b"/ui/vault/team/identity/oidc/provider/a/authorize",
            b"/secrets/a%252Fb/?api-version=7.6",
        ),
        6,
        (Shape(b"/v1//", b"/ocsp", b"/!"), Shape(b"/ui/vault", b"/identity/oidc/provider/a")),
    ),
    Target(
        "aws-signature",
        _read_signature,
        (HoldfastError,),
        (
            b"AWS4-HMAC-SHA256 Credential=KEY/20300102/eu-west-1/secretsmanager/aws4_request, "
            b"SignedHeaders=host;x-amz-date, Signature=" + b"0" * 64,
        ),
        1,
    ),
    Target("hcl", _text(hcl.parse), (hcl.HclError, InvalidArgument), _HCL, 6, _HCL_SHAPES),
    Target("hcl-formatter", _text(policy_format.format_policy), (policy_format.NotHcl,), _HCL[:2], 20, _HCL_SHAPES),
    Target("policy", _text(rules.read), _INVALID, (_POLICY,), 8),
    Target(
        "event-filter",
        _text(event_filter.parse_filter),
        _INVALID,
        (b'not (data_path == a/b or operation != "c\\n") and namespace not contains `d`',),
        4,
        (Shape(b"operation==a", b" or operation==a", b""),),
    ),
    Target(
        "password-policy",
        _text(passwords.read),
        _INVALID,
        (b'length = 20\nrule "charset" { charset = "abc123"\n min-chars = 1 }\n',),
        6,
    ),
    Target(
        "gcp-bindings",
        _text(bindings.read),
        (hcl.HclError, InvalidArgument),
        (b'resource "//cloudresourcemanager.googleapis.com/projects/a" { roles = ["roles/viewer"] }\n',),
        6,
        (Shape(b"", b'resource "projects/a" { roles = 1 }\n'),),
    ),
    Target(
        "resource-policy",
        _text(resource_policy.parse_statements),
        _INVALID,
        (
            (
                b'{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":{"AWS":["*"]},'
                b'"Action":["secretsmanager:Get*"],"Resource":"*"}]}'
            ),
        ),
        2,
    ),
    Target(
        "go-template",
        _text(lambda text: parse_template(text, {})),
        (TemplateError,),
        (
            (
                b'a\n{{- /* b */ -}}\n{{ range $k, $v := .A.B }}{{ if eq $k "\\x41" }}{{ break }}'
                b"{{ else if 0x1F }}c{{ end }}{{ end }}"
                b'{{ $x := (printf `%s` -1.5e3 | toJSON).C }}{{ with nil }}{{ else }}{{ $x = "" }}{{ end -}}\n'
            ),
        ),
        15,
        (Shape(b"", b"{{1}}" + b"\n" * 60), Shape(b"{{", b"(", b"1", b")", b"}}"), Shape(b"{{", b"9", b"}}")),
    ),
    Target(
        "username-template",
        _text(lambda text: usernames.filled(text, _FACTS)),
        _INVALID,
        (
            b'{{ printf "v-%s-%q" (.RoleName | truncate 8) (random 20) | replace "-" "__" | truncate_sha256 30 }}',
            b"{{ if eq .DisplayName `a` }}{{ uuid | uppercase }}{{ else }}{{ unix_time | utf16le | base64 }}{{ end }}",
        ),
        40,
        (
            Shape(b'{{"!"', b'|replace "!" "!!!!!!!!!!"', b"}}"),
            Shape(b'{{"!"', b"|base64", b"}}"),
            Shape(b'{{replace "" "', b"a", b'" "', b"b", b'"}}'),
            Shape(b"", b"{{"),
            Shape(b"{{", b"(", b"1", b")", b"}}"),
            Shape(b"{{1", b"|sha256", b"}}"),
            Shape(b'{{printf "%', b"9", b's" 1}}'),
            Shape(b'{{printf "', b"%99999s", b'"', b" 1", b"}}"),
            Shape(b'{{$a := "ab"}}{{range 999999999}}{{$a = print $a $a}}', b" ", b"{{end}}"),
        ),
    ),
    Target(
        "claims-template",
        _text(claims.check),
        _INVALID,
        (b'{"a": {{ identity.entity.name }}, "b": [{{time.now.plus.1h}}, {{identity.entity.aliases.x.metadata.y}}]}',),
        2,
    ),
    Target(
        "ldif",
        _text(_fill_ldif),
        _INVALID,
        (
            (
                b"version: 1\n# comment\n more\ndn: cn={{.Username}}, dc=a\nsn: a\n b\nb:: {{.Password | base64}}\n\n"
                b"dn: cn=b\r\nchangetype: modify\nadd: member\nmember: c\n-\ndelete: d\n\ndn: c\nchangetype: delete\n"
            ),
        ),
        9,
        (Shape(b"dn: a", b" ", b"b\nchangetype: delete"), Shape(b"dn: a\nchangetype: modify\nadd: b\n", b"b: c\n")),
    ),
    Target(
        "ber",
        signed_message.read,
        (ValueError,),
        (_PKCS7,),
        2,
        (Shape(b"\x30\x80", b"\x04\x00", b"\0\0"), Shape(b"", b"\x30\x80", b"", b"\0\0")),
    ),
    Target(
        "pem",
        _text(lambda text: pki_forms.blocks(text, "pem")),
        _INVALID,
        (b"-----BEGIN A B-----\nProc-Type: 4\n\nQUJD\n-----END A B-----\\n-----BEGIN C-----x-----END C-----",),
        1,
        (Shape(b"", b"-----BEGIN A-----"),),
    ),
    Target("duration", _text(durations.parse_seconds), (), (b"1h30m0.5s10ms", b"90"), 0.1, (Shape(b"", b"1s"),)),
    Target(
        "grpc-frames",
        _read_grpc_frames,
        (InvalidArgument, Unimplemented),
        (
            grpc_frames.frame(b"one")
            + grpc_frames.frame()
            + b"\1"
            + grpc_frames.frame(gzip.compress(b"a", mtime=0))[1:],
        ),
        2,
        (Shape(b"", grpc_frames.frame()), Shape(b"\0\0\x10\0\0", b"a")),
    ),
    Target(
        "http1",
        _serve_connection,
        (),
        (
            _HTTP1_CHUNKED + b"3;a=b\r\none\r\n0\r\nA: b\r\n\r\nLIST http://a/%41 HTTP/1.0\r\n\r\n",
            b"PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: 1\r\n\r\nx",
        ),
        12,
        (Shape(_HTTP1_CHUNKED, b"1\r\na\r\n"), Shape(b"", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")),
    ),
    Target(
        "http2",
        _serve_connection,
        (),
        (_HTTP2_OPEN + b"".join(frame.encode() for frame in _HTTP2_FRAMES),),
        12,
        (Shape(_HTTP2_OPEN, http_wire.Frame(http_wire.DATA, 0, 1, b"a").encode()),),
    ),
    Target(
        "hpack",
        lambda data: header_compression.Decoder().decode(data),
        (header_compression.CompressionError,),
        (bytes.fromhex("3fe11f828684418cf1e3c2e5f23a6ba0ab90f4ffbe400161016210016100"),),
        10,
        (Shape(b"", b"\x41\0"), Shape(b"", b"\x82"), Shape(b"", b"\x20")),
    ),
    Target(
        "proxy-protocol",
        addresses.parse_proxy_header,
        (ValueError,),
        (b"PROXY TCP6 ::1 ::2 1 2\r\n", b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + bytes(12)),
        1,
    ),
    Target("x-forwarded-for", _resolve_forwarded_for, _INVALID, (b"1.2.3.4, [::1%a]:1", b"1.2.3.4:5"), 1),
    Target(
        "peer-frames",
        _read_peer_frames,
        (peer_frames.FrameTooLarge,),
        (peer_frames.encode(b"one", limit=9) + peer_frames.encode(b"", limit=9),),
        1,
    ),
)
