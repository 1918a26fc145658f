"""After any sequence of key operations, encryption round-trips and the key's record is readable."""

from datetime import UTC, datetime, timedelta

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from holdfast.engines.transit.keyring import Key, Version
from holdfast.proto.errors import HoldfastError

BEGAN = datetime(2026, 1, 1, tzinfo=UTC)

NUMBERS = st.none() | st.integers(0, 8)
CONFIGS = st.fixed_dictionaries(
    {
        "min_decryption_version": NUMBERS,
        "min_encryption_version": NUMBERS,
        "deletion_allowed": st.none() | st.booleans(),
        "exportable": st.none() | st.booleans(),
        "allow_plaintext_backup": st.none() | st.booleans(),
        "auto_rotate_period": st.none() | st.sampled_from([0, 60, 3600, 86_400]),
        "version_ttl": st.none() | st.sampled_from([0, 3600, 86_400]),
    }
)
STEPS = st.lists(
    st.tuples(st.just("rotate"), st.none())
    | st.tuples(st.just("config"), CONFIGS)
    | st.tuples(st.just("trim"), st.integers(0, 8)),
    max_size=30,
)


def after(key: Key, step: str, argument: object, now: datetime) -> Key:
    if step == "rotate":
        return key.with_version(Version(created=now))
    return key.with_config(argument) if step == "config" else key.trimmed(argument)


@given(STEPS)
def test_encryption_round_trips_after_any_key_operations(steps: list[tuple[str, object]]) -> None:
    key, now = Key(id="x", type="aes256-gcm96", latest=1, versions={1: Version(created=BEGAN)}), BEGAN
    for step, argument in steps:
        now += timedelta(hours=1)
        before = key
        try:
            key = after(key, step, argument, now)
        except HoldfastError:
            continue
        assert sorted(key.versions) == list(range(max(key.min_available, 1), key.latest + 1))
        for wanted in range(key.latest + 2):
            try:
                version = key.version_to_use(wanted)
            except HoldfastError:
                assert wanted, "the newest can always be used"
                continue
            key.check_readable(version, "ciphertext")
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(key), type=Key) == key
        assert key.latest >= before.latest
        assert key.min_available >= before.min_available, "what was trimmed does not come back"
        assert key.exportable >= before.exportable, "nor does a key become one that cannot leave"
        if key.rotates_at is not None:
            assert key.rotates_at - key.versions[key.latest].created >= timedelta(hours=1)
