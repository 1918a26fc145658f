"""What to use instead of a command that does not exist."""

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

_CLIENT_COUNTS = "Read the client counts with `holdfast read sys/internal/counters/activity`."

ALTERNATIVES = {
    # Vault's commands
    "debug": "Collect the output of `holdfast operator diagnose`, `holdfast monitor` and `holdfast read sys/metrics`.",
    "hcp": "Holdfast does not use HashiCorp's cloud. Set the cluster's address, and run `holdfast login`.",
    "operator migrate": "Holdfast has only Raft storage. Move its data with `holdfast operator raft snapshot save`, or"
    " copy Vault's with `holdfast migrate vault`.",
    "operator usage": _CLIENT_COUNTS,
    "operator utilization": f"Holdfast has no license to report on. {_CLIENT_COUNTS}",
    "pki": "Use `holdfast read` and `holdfast write` on the paths that `holdfast path-help MOUNT` lists.",
    "pki health-check": "Run `holdfast operator diagnose`, and check the issuers with `holdfast read MOUNT/issuer/NAME`"
    " and the last cleanup with `holdfast read MOUNT/tidy-status`.",
    "pki issue": "Run `holdfast write` on CHILD/intermediate/generate/internal, PARENT/root/sign-intermediate and"
    " CHILD/intermediate/set-signed, in this order.",
    "pki list-intermediates": "List the issuers with `holdfast list MOUNT/issuers`, and see who signed one with"
    " `holdfast read -field=ca_chain MOUNT/issuer/NAME`.",
    "pki reissue": "Run `holdfast write` on CHILD/intermediate/generate/internal with the old CA's names, then on"
    " PARENT/root/sign-intermediate and CHILD/intermediate/set-signed.",
    "pki verify-sign": "Save both certificates with `holdfast read -field=certificate MOUNT/issuer/NAME`, and run"
    " `openssl verify -partial_chain -CAfile PARENT CHILD`.",
    "plugin reload-status": "Reloads are not tracked. Send a request to the mount, and run `holdfast operator"
    " diagnose` if it fails.",
    "plugin runtime": "Plugins do not run in containers. Register the program with `holdfast plugin register`.",
    "transform": "The transform engine imports no keys. Create a transformation with `holdfast write"
    " MOUNT/transformations/fpe/NAME`, which generates its key.",
    "version-history": "Run `holdfast read sys/version-history`.",
    # Likely guesses
    "backup": "Run `holdfast operator raft snapshot save FILE`.",
    "operator status": "Run `holdfast status`.",
}
"""Advice by command. It also applies to the subcommands that have none of their own."""

_SIMILARITY_MIN = 0.65
"""It admits `ls` for `list`, but not `user` for `server`."""


def find_alternative(words: Sequence[str]) -> str:
    """Return the advice for a command line without the program's name, or ""."""
    commands = (" ".join(words[:length]) for length in range(len(words), 0, -1))
    return next((ALTERNATIVES[command] for command in commands if command in ALTERNATIVES), "")


def find_similar(name: str, names: Iterable[str]) -> list[str]:
    """Return the names that may have been mistyped as `name`, the most likely first."""
    return get_close_matches(name, list(names), cutoff=_SIMILARITY_MIN)
