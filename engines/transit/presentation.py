"""How clients display the responses of the transit engine."""

from holdfast.core.plugin.presentation import EnginePresentation, Format, masked, unmasked

PRESENTATION = EnginePresentation(
    response_fields=(
        *unmasked("name id type ciphertext signature public_key csr certificate-chain valid sum"),
        *masked("plaintext hmac value batch_results backup random_bytes"),
        *masked("keys", label="Key versions"),
        *unmasked(
            "tag iv version key_version latest_version min_available_version min_decryption_version"
            " min_encryption_version key_bits kdf derived convergent_encryption convergent_encryption_version"
            " supports_encryption supports_decryption supports_signing supports_derivation imported_key exportable"
            " allow_plaintext_backup deletion_allowed enabled operations tags hsm separate_cbc_key recovery_days"
            " purge_protection soft_delete key_info"
        ),
        *unmasked("auto_rotate_period", Format.DURATION),
        *unmasked("created updated not_before expires deleted purged", Format.UNIX_TIME),
    ),
    main_list="keys",
)
