"""What the members' files declared when the leader last compared them. Only a change from that moves a provider.

The record is apart from the providers' record, so that writing it conflicts with no command and starts no health check.
"""

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.storage.batch import Put
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

BASELINES_KEY = cluster_key("seal/declared")

UNDECLARED = "undeclared"
"""The digest of a file that does not declare the provider."""

UNKNOWN = "unknown"
"""The baseline after a command or the upgrade: the next declaration that all members share is recorded, not applied."""


class Baselines(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The digest of each provider's declaration, by name."""

    digests: dict[str, str]


def encode(digests: dict[str, str]) -> Put:
    """Return the write that stores exactly these baselines."""
    return Put(BASELINES_KEY, encode_after_format(Baselines(digests)))


async def load(consensus: Consensus) -> dict[str, str]:
    """Return the stored baselines. Raises Corruption."""
    record = await consensus.get(BASELINES_KEY)
    if record is None:
        return {}
    return decode_after_format(record.value, Baselines, "the record of the declared seal providers").digests


async def prepare(consensus: Consensus, name: str, digest: str | None) -> tuple[Put, ...]:
    """Return the writes that set one baseline, or delete it if `digest` is None.

    Commit them with the providers' revision as a precondition. They can then overwrite only a baseline that changed no
    provider, which the leader records again.
    """
    digests = {**await load(consensus), name: digest}
    return (encode({key: value for key, value in digests.items() if value is not None}),)
