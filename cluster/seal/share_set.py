"""Generation of a share set for a root key: the share key, its shares and the matching seal configuration."""

from collections.abc import Callable, Sequence

from holdfast.cluster.seal import shamir
from holdfast.cluster.seal.records import SealConfig, make_config
from holdfast.cluster.seal.shares import SECRET_BYTES, SET_ID_BYTES, Share, Shares


def make_share_set(
    *,
    root_key: bytes,
    shares: int,
    threshold: int,
    cluster_id: str,
    cluster_name: str,
    created_ms: int,
    random_bytes: Callable[[int], bytes],
) -> tuple[SealConfig, Shares]:
    """Return a new seal configuration and its shares. Stores nothing, and discards the share key."""
    share_key, set_id = random_bytes(SECRET_BYTES), random_bytes(SET_ID_BYTES)
    config = make_config(
        root_key=root_key,
        share_key=share_key,
        cluster_id=cluster_id,
        cluster_name=cluster_name,
        created_ms=created_ms,
        set_id=set_id,
        shares=shares,
        threshold=threshold,
        random_bytes=random_bytes,
    )
    cores = shamir.split(share_key, shares, threshold, random_bytes)
    _check_recovers(cores, threshold, share_key)
    texts = tuple(Share(set_id=set_id, threshold=threshold, core=core).encode() for core in cores)
    return config, Shares(set_id=set_id, threshold=threshold, texts=texts)


def _check_recovers(cores: Sequence[bytes], threshold: int, share_key: bytes) -> None:
    """Verify that the newly generated shares (`cores`) reconstruct `share_key`, before anything depends on them."""
    assert shamir.combine(cores[:threshold]) == share_key, "the first shares do not recover the key"
    assert shamir.combine(cores[-threshold:]) == share_key, "the last shares do not recover the key"
