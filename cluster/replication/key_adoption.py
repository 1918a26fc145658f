"""Adoption of another cluster's keys. The join tokens and the key rotation policy are re-encrypted. The cluster's other
encrypted records belong to the old data and are deleted.

All of that is one batch. The leader suspends other proposals from the scan until that batch is applied
(`RaftNode.exclusive`), and they then conflict with the new keyring. Otherwise a record that was written in between
would stay undecryptable, and a deletion would be undone. A request that conflicted is evaluated again, when the mount
table may not have arrived. Shared records therefore cannot be read during a full copy (`Replication.check_read`), even
by requests and jobs that began earlier.
"""

from collections.abc import Callable

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal import key_policy
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument
from holdfast.storage import key_wrapping
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Precondition, Put
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import CLEAR_NAMES_END
from holdfast.storage.transaction import Transaction

JOIN_PATH, LOCAL_PATH = "cluster/join", "local"

COMMIT_S = 10.0


async def key_adoption_batch(
    raft: RaftNode,
    seal: SealManager,
    *,
    keyring: bytes,
    shared_key: bytes,
    mode: Mode,
    random_bytes: Callable[[int], bytes],
    exported_keys: bytes = b"",
) -> Batch:
    """Return the batch that lets this cluster decrypt another cluster's data with its own root key.

    The batch is empty if the cluster already has the keys. A performance secondary also keeps its tokens and leases.
    Raises Corruption if `shared_key` does not unwrap the keyring, and FailedPrecondition if there are too many tokens
    and leases.

    keyring: the wrapped keyring that all clusters share.
    shared_key: its wrapping key.
    exported_keys: the result of `Keyring.export_keys`.
    """
    await seal.refresh()
    key_id = key_wrapping.header_of(keyring).key_id
    keys = (shared_key, *key_wrapping.open_link(exported_keys, (shared_key,)))
    if key_id and seal.with_root_key(lambda root_key: key_wrapping.is_first_root_key(root_key, keys)):
        raise FailedPrecondition(
            "this cluster was the first primary, and its former secondaries know its root key, so it must not store the"
            " current primary's rotated keys: revoke this cluster at the current primary, move its data directories"
            " aside, initialize it, and enable it as a secondary"
        )
    if key_id:
        link = seal.with_root_key(lambda root_key: key_wrapping.link_secrets(root_key, keys, key_id, random_bytes))
    else:
        link = seal.with_root_key(lambda root_key: key_wrapping.link(root_key, shared_key, random_bytes))
    theirs = seal.with_root_key(lambda root_key: Keyring.unwrap(link + keyring, root_key))
    if theirs.succeeds(seal.barrier.keyring):
        theirs.close()
        await _extend_link(raft, seal, keys, key_id, random_bytes)
        return Batch()
    before, barrier = Transaction(raft, seal.barrier), Barrier(theirs, random_bytes)
    try:
        after = Transaction(raft, barrier)
        local = await _paths_below(before, LOCAL_PATH) if mode is Mode.PERFORMANCE else []
        for path in [key_policy.PATH, *await _paths_below(before, JOIN_PATH), *local]:
            value = await before.get(path)
            if value is not None:
                after.put(path, value)
        reencrypted = after.batch()
    except InvalidArgument:
        raise FailedPrecondition(
            "this cluster has too many tokens, leases and other local records to re-encrypt with the primary's keys"
            f" (over {MAX_BATCH_BYTES} bytes): revoke tokens and leases here, or use a new cluster"
        ) from None
    finally:
        barrier.close()
    old = [key for key, _ in raft.state.stored_after(CLEAR_NAMES_END, FIRST_KEYS[mode])]
    return Batch(puts=(Put(KEYRING_KEY, link + keyring), *reencrypted.puts), deletes=tuple(old))


async def _extend_link(
    raft: RaftNode, seal: SealManager, keys: tuple[bytes, ...], key_id: bytes, random_bytes: Callable[[int], bytes]
) -> None:
    """Add the primary's keys to the keyring's link, if this cluster lacks one that it needs. Raises Conflict.

    It may have missed a root key rotation, or have joined after one that a retained keyring of the primary predates.
    The link is the part of the keyring record that lets this cluster's root key unwrap the shared keyring.

    keys: the current wrapping key, the origin, and the wrapping keys of the primary's retained keyrings.
    """
    record = raft.state.get(KEYRING_KEY)
    assert record is not None, "the node is unsealed"
    wrapped = key_wrapping.split_link(record.value)[1]
    linked = seal.barrier.keyring.linked_keys
    opens_retained = all(key == keys[0] or key in linked for key in keys[2:])
    if key_wrapping.header_of(wrapped).key_id == key_id and opens_retained:
        return
    secrets = tuple(dict.fromkeys((*keys, *linked)))
    link = seal.with_root_key(lambda root_key: key_wrapping.link_secrets(root_key, secrets, key_id, random_bytes))
    batch = Batch(puts=(Put(KEYRING_KEY, link + wrapped),), preconditions=(Precondition(KEYRING_KEY, record.revision),))
    if not isinstance(await raft.propose(batch, timeout_s=COMMIT_S), Applied):
        raise Conflict("the keyring changed at the same time: create a new secondary token and retry")
    await seal.refresh()


async def _paths_below(transaction: Transaction, path: str) -> list[str]:
    """Return the paths of all records below a path."""
    paths: list[str] = []
    after = ""
    while names := await transaction.list(path, after=after):
        for name in names:
            if name.endswith("/"):
                paths += await _paths_below(transaction, f"{path}/{name[:-1]}")
            else:
                paths.append(f"{path}/{name}")
        after = names[-1]
    return paths
