"""Reads Holdfast's settings for sealing on quorum loss, which are at the top level of the file."""

from collections.abc import Mapping
from typing import Any

from holdfast.common.durations import parse_seconds
from holdfast.server.config import GRACE_ELECTION_TIMEOUTS, GRACE_S_MAX, GRACE_S_MIN, SealSettings
from holdfast.server.vault_config.reader import BOOLEANS, Block

_FLAGS = {text: flag for text, flag in BOOLEANS.items() if text}


def read_quorum_loss(top: Block, election_timeout_s: float, *, has_seal: bool) -> dict[str, Any]:
    """Return the settings, for the section `seal`. election_timeout_s: 0 unless the file sets it."""
    modes = ("manual", "peers", "auto") if has_seal else ("manual", "peers")
    section = {
        "seal_on_quorum_loss": _choose(top, "seal_on_quorum_loss", _FLAGS, "true or false"),
        "share_with_peers": _choose(top, "share_with_peers", _FLAGS, "true or false"),
        "on_quorum_return": _choose(
            top, "on_quorum_return", {mode: mode for mode in modes}, "manual, peers or, with a seal block, auto"
        ),
        "quorum_loss_grace": _read_grace_s(top, GRACE_ELECTION_TIMEOUTS * election_timeout_s),
    }
    return {name: value for name, value in section.items() if value is not None}


def _choose(top: Block, key: str, choices: Mapping[str, object], expected: str) -> object:
    text = top.text(key).lower()
    if text and text not in choices:
        top.reject(key, f"must be {expected}")
    return choices.get(text)


def _read_grace_s(top: Block, failover_s: float) -> float | None:
    """Return the grace period, or None for the default. It outlasts a failover, which must seal no node."""
    if text := top.text("quorum_loss_grace"):
        grace_s = parse_seconds(text)
        shortest_s = max(GRACE_S_MIN, failover_s)
        if grace_s is not None and shortest_s <= grace_s <= GRACE_S_MAX:
            return float(grace_s)
        top.reject("quorum_loss_grace", f"must be a duration from {shortest_s:g}s to 24h")
    return failover_s if failover_s > SealSettings().grace_s else None
