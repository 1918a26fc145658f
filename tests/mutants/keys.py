"""Key management bugs in replicating clusters, which leave undecryptable records."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def keys(name: str) -> str:
    """A scenario of clusters with real keys."""
    return f"tests/unit/cluster/replication/test_replication_keys.py::test_{name}"


def root_rotation(name: str) -> str:
    """A scenario with a root key rotation."""
    return f"tests/unit/cluster/replication/test_replication_root_rotation.py::test_{name}"


MUTANTS = (
    Mutant(
        "replaced_keyring_is_discarded",
        "a secondary loses the key of its own records when its primary drops a term",
        Edit(
            "cluster/replication/receiver.py",
            "Receiver._propose",
            "batch = await self._retain_keyrings(batch, batch.replicated.changes)",
            "pass",
        ),
        (keys("secondaries_that_were_sealed_or_offline_while_terms_were_dropped_decrypt_their_records"),),
    ),
    Mutant(
        "term_number_identifies_a_key",
        "a key of a promoted cluster hides the one with the same term number",
        Edit("storage/keyring.py", "Keyring._retain", "not self._has(term, key)", "term not in self.terms"),
        (keys("a_record_decrypts_after_another_key_took_its_term_number"),),
    ),
    Mutant(
        "rollback_discards_the_newer_keyring",
        "what a secondary wrote during a copy is unreadable after its promotion",
        Edit(
            "cluster/replication/state_writer.py",
            "ReplicationStateWriter._commit",
            "(*batch.puts, *retention.values())",
            "batch.puts",
        ),
        (keys("rolling_back_a_copy_loses_neither_the_keys_before_it_nor_those_it_brought"),),
    ),
    Mutant(
        "copy_without_retained_keyrings",
        "the DR secondary of a performance secondary receives tokens without their keys",
        Edit(
            "cluster/replication/copying.py",
            "FullCopy._take_keyring",
            "while compared.retained: ...",
            "while False: ...",
        ),
        (keys("a_copy_brings_the_retained_keys_that_the_records_of_a_performance_secondary_need"),),
    ),
    Mutant(
        "keyrings_retired_while_needed",
        "a secondary deletes keys that its primary's records need",
        Edit(
            "cluster/seal/retirement.py",
            "Retirement._finish",
            "sweep.final and (not sweep.dependent) and (not await self._has_unsent_records())",
            "sweep.final and (not await self._has_unsent_records())",
        ),
        (keys("a_copy_brings_the_retained_keys_that_the_records_of_a_performance_secondary_need"),),
    ),
    Mutant(
        "re_encryption_survives_a_failback",
        "a primary drops terms on the strength of a re-encryption of other data",
        Edit(
            "cluster/seal/retirement.py",
            "Retirement._discard_stale_pass",
            "record is None or (not secondary and record.revision > marker)",
            "True",
        ),
        (keys("a_re_encryption_from_before_a_failover_does_not_drop_terms_after_the_failback"),),
    ),
    Mutant(
        "root_rotation_keeps_the_wrapping_key",
        "a revoked secondary opens the keyring after a root key rotation",
        Edit(
            "storage/key_wrapping.py", "Wrapping.rotated", "key = random_bytes(KEY_BYTES)", "key = self.key or root_key"
        ),
        (root_rotation("after_a_root_key_rotation_only_the_remaining_secondaries_can_open_the_keyring"),),
    ),
    Mutant(
        "unreadable_keyring_is_accepted",
        "a cluster that missed a root key rotation can never be unsealed again",
        Edit("cluster/replication/receiver.py", "Receiver.commit", "self._check_keyring(changes)", ""),
        (root_rotation("a_cluster_rejects_a_keyring_that_it_cannot_open_until_it_is_given_a_new_token"),),
    ),
)
