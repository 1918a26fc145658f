"""The transform engine, and format-preserving encryption against the published test vectors."""

from contextlib import nullcontext
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.node.core_node import CoreNode

from holdfast.core.background.periodic import PeriodicWork
from holdfast.engines.transform import TransformEngine, tokens
from holdfast.engines.transform.ff1 import Ff1
from holdfast.engines.transform.templates import extract_groups
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.transaction import Transaction

DECIMAL, BASE36 = "0123456789", "0123456789abcdefghijklmnopqrstuvwxyz"
KEY = bytes.fromhex("2B7E151628AED2A6ABF7158809CF4F3CEF4359D8D580AA4F7F036D6F04FC6A94")
CARD = "1111-2222-3333-4444"


@pytest.mark.parametrize(
    ("key_bytes", "alphabet", "tweak", "plain", "encrypted"),
    [
        (16, DECIMAL, "", "0123456789", "2433477484"),
        (16, DECIMAL, "39383736353433323130", "0123456789", "6124200773"),
        (16, BASE36, "3737373770717273373737", "0123456789abcdefghi", "a9tv40mll9kdu509eum"),
        (24, DECIMAL, "", "0123456789", "2830668132"),
        (24, DECIMAL, "39383736353433323130", "0123456789", "2496655549"),
        (24, BASE36, "3737373770717273373737", "0123456789abcdefghi", "xbj3kv35jrawxv32ysr"),
        (32, DECIMAL, "", "0123456789", "6657667009"),
        (32, DECIMAL, "39383736353433323130", "0123456789", "1001623463"),
        (32, BASE36, "3737373770717273373737", "0123456789abcdefghi", "xs8a0azh2avyalyzuwd"),
    ],
)
def test_fpe_matches_nist_vectors(key_bytes: int, alphabet: str, tweak: str, plain: str, encrypted: str) -> None:
    cipher = Ff1(KEY[:key_bytes], alphabet)
    assert cipher.encrypt(plain, bytes.fromhex(tweak)) == encrypted
    assert cipher.decrypt(encrypted, bytes.fromhex(tweak)) == plain


@given(
    st.sets(st.characters(codec="utf-8"), min_size=2, max_size=300),
    st.binary(max_size=40),
    st.data(),
)
def test_fpe_preserves_format_and_round_trips(characters: set[str], tweak: bytes, data: st.DataObject) -> None:
    alphabet = "".join(sorted(characters))
    text = data.draw(st.text(alphabet=alphabet, min_size=20, max_size=90))
    cipher = Ff1(KEY, alphabet)
    encrypted = cipher.encrypt(text, tweak)
    assert len(encrypted) == len(text)
    assert set(encrypted) <= characters
    assert cipher.decrypt(encrypted, tweak) == text


def test_small_domain_is_rejected() -> None:
    assert Ff1(KEY, DECIMAL).encrypt("123456")
    with pytest.raises(InvalidArgument, match=r"fewer than 1,000,000"):
        Ff1(KEY, DECIMAL).encrypt("12345")
    with pytest.raises(InvalidArgument, match="not in the alphabet"):
        Ff1(KEY, DECIMAL).encrypt("12345x")


def test_pattern_matching_does_not_backtrack_catastrophically() -> None:
    with pytest.raises(InvalidArgument, match="does not match"):
        extract_groups(r"((?:a+)+)$", "a" * 4000 + "b")
    with pytest.raises(InvalidArgument, match="nested capture groups"):
        extract_groups(r"((a)b)", "ab")


async def node(**transformations: dict[str, Any]) -> CoreNode:
    made = await CoreNode(engines=[TransformEngine()]).bootstrap()
    await made.ask("update", "sys/mounts/transform", {"type": "transform"})
    await made.ask("update", "transform/role/payments", {"transformations": list(transformations)})
    for name, members in transformations.items():
        given = {"template": "builtin/creditcardnumber", "allowed_roles": "payments", **members}
        await made.ask("update", f"transform/transformation/{name}", given)
    return made


async def test_card_number_keeps_format_and_decodes_fully_or_partially() -> None:
    made = await node(ccn={"type": "fpe", "tweak_source": "internal"})
    encoded = (await made.ask("update", "transform/encode/payments", {"value": CARD}))["encoded_value"]
    assert [len(part) for part in encoded.split("-")] == [4, 4, 4, 4]
    assert encoded != CARD
    assert (await made.ask("update", "transform/encode/payments", {"value": CARD}))["encoded_value"] == encoded
    assert (await made.ask("update", "transform/decode/payments", {"value": encoded}))["decoded_value"] == CARD
    template = {
        "pattern": r"(\d{4})-(\d{4})-(\d{4})-(?P<last>\d{4})" + "\n",
        "decode_formats": {"last-four": "xxxx-${last}"},
    }
    await made.ask("update", "transform/template/card", template)
    await made.ask("update", "transform/transformation/ccn", {"template": "card"})
    part = await made.ask("update", "transform/decode/payments/last-four", {"value": encoded})
    assert part == {"decoded_value": "xxxx-4444"}


@pytest.mark.parametrize(
    ("pattern", "alphabet", "values"),
    [
        (r"([1-9]\d{6})", "builtin/numeric", [str(1_000_000 + 7919 * turn) for turn in range(60)]),
        (r"Nr\. ([a-zäöüß]{6})-(\pL{2,9})", "deutsch", ["Nr. straße-öl", "Nr. übermu-äöüß", "Nr. abcdef-abcdefghi"]),
    ],
)
async def test_encoded_value_matches_template_and_round_trips(pattern: str, alphabet: str, values: list[str]) -> None:
    made = await node()
    await made.ask("update", "transform/alphabet/deutsch", {"alphabet": "abcdefghijklmnopqrstuvwxyzäöüß"})
    await made.ask("update", "transform/template/mine", {"pattern": pattern, "alphabet": alphabet})
    mine = {"type": "fpe", "template": "mine", "tweak_source": "internal", "allowed_roles": "payments"}
    await made.ask("update", "transform/transformation/mine", mine)
    await made.ask("update", "transform/role/payments", {"transformations": ["mine"]})
    batch = {"batch_input": [{"value": value} for value in values]}
    encoded = [
        one["encoded_value"] for one in (await made.ask("update", "transform/encode/payments", batch))["batch_results"]
    ]
    assert len(set(encoded)) == len(values)
    assert encoded != values
    batch = {"batch_input": [{"value": value} for value in encoded]}
    decoded = (await made.ask("update", "transform/decode/payments", batch))["batch_results"]
    assert [one["decoded_value"] for one in decoded] == values


async def test_undecodable_value_is_not_encoded() -> None:
    made = await node(ccn={"type": "fpe", "tweak_source": "internal", "template": "builtin/socialsecuritynumber"})
    for template, problem in (
        ({"pattern": r"(\d{4})-(\d{4})", "encode_format": "$1$2"}, "encode_format"),
        ({"pattern": r"([01]{12})", "alphabet": "builtin/alphanumeric"}, "too few strings"),
    ):
        await made.ask("update", f"transform/template/{len(template['pattern'])}", template)
        await made.ask(
            "update", "transform/transformation/ccn", {"template": str(len(template["pattern"])), "force": True}
        )
        value = "0123-4567" if "encode_format" in template else "010101010101"
        with pytest.raises(InvalidArgument, match=problem):
            await made.ask("update", "transform/encode/payments", {"value": value})


async def test_supplied_and_generated_tweaks_determine_ciphertext() -> None:
    made = await node(supplied={"type": "fpe"}, generated={"type": "fpe", "tweak_source": "generated"})
    asked = {"value": CARD, "transformation": "supplied"}
    with pytest.raises(InvalidArgument, match="7 bytes"):
        await made.ask("update", "transform/encode/payments", asked)
    first, second = [
        (await made.ask("update", "transform/encode/payments", {**asked, "tweak": tweak}))["encoded_value"]
        for tweak in ("AAAAAAAAAA==", "AAAAAAAAAQ==")
    ]
    assert first != second
    given = await made.ask("update", "transform/encode/payments", {"value": CARD, "transformation": "generated"})
    back = {"value": given["encoded_value"], "transformation": "generated", "tweak": given["tweak"]}
    assert (await made.ask("update", "transform/decode/payments", back))["decoded_value"] == CARD


async def test_masking_is_irreversible_and_batch_reports_failures() -> None:
    made = await node(ccn={"type": "fpe", "tweak_source": "internal"}, hidden={"type": "masking"})
    items = [
        {"value": CARD, "transformation": "hidden", "reference": "order"},
        {"value": "no card", "transformation": "ccn"},
        {"value": CARD, "transformation": "elsewhere"},
    ]
    results = (await made.ask("update", "transform/encode/payments", {"batch_input": items}))["batch_results"]
    assert results[0] == {"encoded_value": "****-****-****-****", "reference": "order"}
    assert "does not match" in results[1]["error"]
    assert "may not use" in results[2]["error"]
    with pytest.raises(InvalidArgument, match="cannot be decoded"):
        await made.ask("update", "transform/decode/payments", {"value": "x", "transformation": "hidden"})


async def test_transformation_and_role_must_allow_each_other() -> None:
    made = await node(ccn={"type": "fpe", "tweak_source": "internal", "allowed_roles": "others"})
    with pytest.raises(InvalidArgument, match="in its allowed_roles"):
        await made.ask("update", "transform/encode/payments", {"value": CARD})
    with pytest.raises(InvalidArgument, match="role does not exist"):
        await made.ask("update", "transform/encode/nobody", {"value": CARD})


async def test_token_decodes_until_expiry_or_deletion() -> None:
    made = await node(token={"type": "tokenization", "max_ttl": "1h"})
    asked = {"value": CARD, "metadata": {"order": "17"}}
    first = (await made.ask("update", "transform/encode/payments", asked))["encoded_value"]
    second = (await made.ask("update", "transform/encode/payments", {**asked, "ttl": "10h"}))["encoded_value"]
    assert first != second
    assert (await made.ask("update", "transform/decode/payments", {"value": first}))["decoded_value"] == CARD
    assert (await made.ask("update", "transform/metadata/payments", {"value": first}))["metadata"] == {"order": "17"}
    assert await made.ask("update", "transform/tokenized/payments", {"value": CARD}) == {"tokenized": True}
    with pytest.raises(InvalidArgument, match="convergent"):
        await made.ask("update", "transform/tokens/payments", {"value": CARD, "expiration": "any"})
    await made.ask("delete", "transform/tokens/payments", {"token": first})
    assert await made.ask("update", "transform/validate/payments", {"value": first}) == {"valid": False}
    assert await made.ask("update", "transform/validate/payments", {"value": second}) == {"valid": True}
    made.time += 3600
    assert await made.ask("update", "transform/validate/payments", {"value": second}) == {"valid": False}
    with pytest.raises(InvalidArgument, match="has expired"):
        await made.ask("update", "transform/decode/payments", {"value": second})
    view = Transaction(made.consensus, made.barrier)
    assert await remaining(view)
    await _work(made)
    assert not await remaining(Transaction(made.consensus, made.barrier))
    assert await made.ask("update", "transform/tokenized/payments", {"value": CARD}) == {"tokenized": False}


async def test_convergent_token_is_deterministic_and_searchable_by_value() -> None:
    made = await node(token={"type": "tokenization", "convergent": True})
    ends = "2030-01-01T00:00:00Z"
    forever, again = [
        (await made.ask("update", "transform/encode/payments", {"value": CARD}))["encoded_value"] for _ in range(2)
    ]
    until = (await made.ask("update", "transform/encode/payments", {"value": CARD, "expiration": ends}))[
        "encoded_value"
    ]
    assert forever == again != until

    async def found(**more: str) -> set[str]:
        return set((await made.ask("update", "transform/tokens/payments", {"value": CARD, **more}))["tokens"])

    assert await found() == {forever}
    assert await found(expiration="any") == {forever, until}
    assert await found(expiration=ends) == {until}
    assert await found(min_expiration="2029-01-01T00:00:00Z", max_expiration="2031-01-01T00:00:00Z") == {until}
    await made.ask("delete", "transform/tokenized/payments", {"value": CARD, "expiration": "any"})
    assert await found(expiration="any") == set()


async def test_deletion_by_value_succeeds_only_if_no_matching_token_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tokens, "TOKENS_OF_VALUE_MAX", 2)
    made = await node(token={"type": "tokenization", "convergent": True})
    expirations = ["", *(f"{year}-01-01T00:00:00Z" for year in range(2030, 2037))]

    async def encode_all() -> list[str]:
        batch = {"batch_input": [{"value": CARD, "expiration": expiration} for expiration in expirations]}
        results = (await made.ask("update", "transform/encode/payments", batch))["batch_results"]
        return [result["encoded_value"] for result in results]

    async def is_valid(token: str) -> bool:
        return bool((await made.ask("update", "transform/validate/payments", {"value": token}))["valid"])

    for expiration in expirations:
        token = (await encode_all())[expirations.index(expiration)]
        with nullcontext() if expiration else pytest.raises(FailedPrecondition, match="were not deleted"):
            await made.ask("delete", "transform/tokenized/payments", {"value": CARD, "expiration": expiration})
        assert not await is_valid(token)
    encoded, everything = await encode_all(), {"value": CARD, "expiration": "any"}
    for _ in range(3):
        with pytest.raises(FailedPrecondition, match="others may remain"):
            await made.ask("delete", "transform/tokenized/payments", everything)
    await made.ask("delete", "transform/tokenized/payments", everything)
    assert not any([await is_valid(token) for token in encoded])


async def remaining(txn: Transaction) -> list[str]:
    """Return the stored token records."""
    mounts = await txn.list("shared/mount")
    return [
        name
        for mount in mounts
        for folder in ("token", "value", "due")
        for name in await txn.list(f"shared/mount/{mount.rstrip('/')}/{folder}")
    ]


async def _work(made: CoreNode) -> int:
    """Return the number of periodic steps."""
    engine = TransformEngine()
    periodic = PeriodicWork(
        made.consensus, engines={"transform": engine}, methods={}, barrier=made.open_barrier, runtime=made.runtime
    )
    pieces = int(await periodic.step())
    for _ in range(3):
        made.time += engine.period_s
        while await periodic.step():
            pieces += 1
    return pieces


async def test_expired_tokens_are_deleted_in_batches() -> None:
    made = await node(token={"type": "tokenization"})
    stored = set(made.consensus.records)
    batch = {"batch_input": [{"value": str(number), "ttl": "60s"} for number in range(100)]}
    await made.ask("update", "transform/encode/payments", batch)
    made.time += 120
    assert await _work(made) < 20
    assert set(made.consensus.records) == stored


async def test_a_deleted_tokenization_leaves_no_token() -> None:
    made = await node(token={"type": "tokenization", "deletion_allowed": True})
    batch = {"batch_input": [{"value": str(number)} for number in range(150)]}
    await made.ask("update", "transform/encode/payments", batch)
    stored = len(made.consensus.records)
    await made.ask("delete", "transform/transformation/token")
    with pytest.raises(FailedPrecondition, match="retry in a minute"):
        await made.ask("update", "transform/transformation/token", {"type": "tokenization"})
    await _work(made)
    assert len(made.consensus.records) <= stored - 300
    await made.ask("update", "transform/transformation/token", {"type": "tokenization"})
