"""The TOTP engine through the request pipeline, with Vault's semantics."""

import asyncio
import base64
import struct

import pytest
from support.node.core_node import CoreNode
from support.samples.totp import KEY, URL

from holdfast.core.plugin.helpers.crypto.totp import Key, from_url
from holdfast.engines.totp import TotpEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument


async def totp() -> CoreNode:
    node = await CoreNode(engines=[TotpEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/totp", {"type": "totp"})
    return node


@pytest.mark.parametrize(
    ("algorithm", "length", "time", "code"),
    [
        ("SHA1", 20, 59, "94287082"),
        ("SHA256", 32, 59, "46119246"),
        ("SHA512", 64, 59, "90693936"),
        ("SHA1", 20, 20_000_000_000, "65353130"),
        ("SHA512", 64, 20_000_000_000, "47863826"),
    ],
)
def test_codes_match_rfc_6238(algorithm: str, length: int, time: int, code: str) -> None:
    secret = (b"1234567890" * 7)[:length]
    key = Key(secret=secret, issuer="", account_name="", algorithm=algorithm, digits=8, period_s=30, skew=1)
    assert key.code(time // 30) == code


async def test_code_is_single_use_while_valid() -> None:
    node = await totp()
    await node.ask("update", "totp/keys/a", {"key": KEY})
    code = await node.ask("read", "totp/code/a")
    together = [node.ask("update", "totp/code/a", code) for _ in range(5)]
    answers = await asyncio.gather(*together, return_exceptions=True)
    assert answers.count({"valid": True}) == 1
    assert sum(isinstance(answer, FailedPrecondition) for answer in answers) == 4
    node.time += 30
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "totp/code/a", code)
    later = await node.ask("read", "totp/code/a")
    assert await node.ask("update", "totp/code/a", later) == {"valid": True}
    node.time += 60
    assert await node.ask("update", "totp/code/a", code) == {"valid": False}


async def test_skew_accepts_adjacent_periods() -> None:
    node = await totp()
    for skew, valid in ((1, True), (0, False)):
        for off_s in (-30, 30):
            await node.ask("update", "totp/keys/a", {"key": KEY, "skew": skew})
            code = await node.ask("read", "totp/code/a")
            node.time += off_s
            assert await node.ask("update", "totp/code/a", code) == {"valid": valid}


async def test_generated_key_is_shown_once_as_url_and_qr_code() -> None:
    node = await totp()
    wanted = {"generate": True, "issuer": "Acme & Söhne", "account_name": "ada lovelace@example.com", "digits": 8}
    made = await node.ask("update", "totp/keys/a", {**wanted, "algorithm": "sha256", "period": "1m"})
    before, secret = made["url"].split("&secret=")
    assert before == (
        "otpauth://totp/Acme%20%26%20S%C3%B6hne:ada%20lovelace@example.com"
        "?algorithm=SHA256&digits=8&issuer=Acme%20%26%20S%C3%B6hne&period=60"
    )
    assert len(base64.b32decode(secret)) == 20
    image = base64.b64decode(made["barcode"])
    assert image.startswith(b"\x89PNG")
    width, height = struct.unpack(">II", image[16:24])
    assert 100 < width == height <= 200
    assert from_url(made["url"]) == {
        "key": secret,
        "issuer": "Acme & Söhne",
        "account_name": "ada lovelace@example.com",
        "algorithm": "SHA256",
        "digits": 8,
        "period": 60,
    }
    assert "url" not in await node.ask("read", "totp/keys/a")
    assert await node.ask("update", "totp/keys/b", {**wanted, "exported": False}) is None


@pytest.mark.parametrize(
    "text",
    [KEY, KEY.lower(), "GEZD GNBV GY3T QOJQ GEZD GNBV GY3T QOJQ", f"{KEY}\n", URL, URL.replace("otpauth", "OTPAUTH")],
)
async def test_key_is_imported_in_common_formats(text: str) -> None:
    node = await totp()
    node.time = 59
    member = "url" if "://" in text else "key"
    await node.ask("update", "totp/keys/a", {member: text, "digits": 8})
    assert await node.ask("read", "totp/code/a") == {"code": "94287082"}


@pytest.mark.parametrize(
    "data",
    [
        {}, {"key": "!!"}, {"key": ""}, {"url": "https://example.com"}, {"url": URL.replace("totp/", "hotp/")},
        {"url": "otpauth://totp/a"}, {"url": URL.replace("digits=8", "digits=x")}, {"key": KEY, "digits": 7},
        {"key": KEY, "skew": 2}, {"key": KEY, "algorithm": "md5"}, {"key": KEY, "period": 0},
        {"generate": True, "issuer": "a"}, {"generate": True, "issuer": "a", "account_name": "b", "key": KEY},
        {"generate": True, "issuer": "a\nb", "account_name": "b"},
    ],
)  # fmt: skip
async def test_invalid_key_is_rejected(data: dict[str, object]) -> None:
    with pytest.raises(InvalidArgument) as refusal:
        await (await totp()).ask("update", "totp/keys/a", data)
    assert KEY not in str(refusal.value)


@pytest.mark.parametrize("between", [[], ["delete"], ["replace", "delete"]])
async def test_used_code_stays_used_when_its_key_is_written_again(between: list[str]) -> None:
    node = await totp()
    await node.ask("update", "totp/keys/a", {"key": KEY})
    code = await node.ask("read", "totp/code/a")
    assert await node.ask("update", "totp/code/a", code) == {"valid": True}
    if "replace" in between:
        await node.ask("delete", "totp/keys/a")
        await node.ask("update", "totp/keys/a", {"key": base64.b32encode(bytes(20)).decode()})
        assert await node.ask("update", "totp/code/a", await node.ask("read", "totp/code/a")) == {"valid": True}
    if "delete" in between:
        await node.ask("delete", "totp/keys/a")
    await node.ask("update", "totp/keys/a", {"key": KEY})
    node.time += 30
    with pytest.raises(FailedPrecondition, match="already used"):
        await node.ask("update", "totp/code/a", code)
    assert await node.ask("update", "totp/code/a", await node.ask("read", "totp/code/a")) == {"valid": True}


@pytest.mark.parametrize("second", [{"generate": True, "issuer": "a", "account_name": "b"}, {"key": KEY}, {"url": URL}])
async def test_write_does_not_replace_a_key(second: dict[str, object]) -> None:
    node = await totp()
    await node.ask("update", "totp/keys/a", {"generate": True, "issuer": "a", "account_name": "b", "qr_size": 0})
    code = await node.ask("read", "totp/code/a")
    with pytest.raises(AlreadyExists, match="delete it first"):
        await node.ask("update", "totp/keys/a", second)
    assert await node.ask("read", "totp/code/a") == code
