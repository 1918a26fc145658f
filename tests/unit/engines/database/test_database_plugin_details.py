"""What a read and an error reveal of a binary plugin's connection details."""

import base64
import json
from types import SimpleNamespace
from urllib.parse import quote, quote_plus

import pytest

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.binary import details, processes
from holdfast.engines.database.records import Config
from holdfast.proto.errors import InvalidArgument, Unavailable
from holdfast.proto.v1 import plugin_database_pb2 as pb

SECRET = 'Zq7/xW"9<kLm+42pVb'


@pytest.mark.parametrize(
    "url",
    [
        "sqlserver://{{username}}:SECRET@host:1433?database=a",
        "server=host;user id=sa;Password=SECRET;database=a",
        "odbc:server=host;PWD=SECRET",
        "{{username}}/SECRET@host:1521/service",
        "me@example.com:SECRET@account/database",
    ],
)
@pytest.mark.parametrize("secret", [SECRET, "Zq7&xW9", "&Zq7;xW9"])
def test_url_hides_a_password_and_keeps_a_placeholder(url, secret):
    assert details.redact_url(url.replace("SECRET", secret)) == url.replace("SECRET", "*****")
    template = url.replace("SECRET", "{{password}}")
    assert details.redact_url(template) == template


@pytest.mark.parametrize(
    "encode", [str, quote, quote_plus, json.dumps, lambda text: text[:9], lambda text: base64.b64encode(text.encode())]
)
@pytest.mark.parametrize(
    "where",
    [
        {"password": SECRET},
        {"next_password": SECRET},
        {"connection_url": f"x://user:{quote_plus(SECRET)}@host"},
        {"settings": {"options": {"api_key": SECRET}}},
    ],
)
def test_error_hides_secrets_in_any_common_encoding(where, encode):
    message = details.redact_message(f"login {encode(SECRET)} failed", Config(plugin_name="p", **where))
    assert message in ("login ***** failed", "login b'*****' failed")


@pytest.mark.parametrize("value", [10**400, "\ud800", json.loads("[" * 200 + "]" * 200), float("inf")], ids=type)
def test_details_that_cannot_be_sent_are_rejected(value):
    with pytest.raises(InvalidArgument):
        details.to_struct({"a": value})


INVALID_REPLIES = {
    "undecodable user": ("NewUser", b"\xff"),
    "long username": ("NewUser", pb.DatabaseUser(name="x" * 2**21).SerializeToString()),
    "undecodable details": ("Initialize", b"\xff"),
    "infinite detail": ("Initialize", pb.DatabaseSetup(details={"a": float("inf")}).SerializeToString()),
    "long detail": ("Initialize", pb.DatabaseSetup(details={"a": "x" * 600_000}).SerializeToString()),
}


@pytest.mark.parametrize("case", INVALID_REPLIES)
async def test_invalid_reply_fails_the_plugin(case):
    (method, reply), failures = INVALID_REPLIES[case], []

    async def call(*_):
        return reply

    connection = SimpleNamespace(call=call, fail=failures.append)
    with pytest.raises(Unavailable):
        await processes._send(connection, method, pb.DatabaseUser(), Deadline(60), Config(plugin_name="p"))
    assert failures
