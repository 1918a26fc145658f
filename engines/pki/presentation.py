"""How clients display the responses of the PKI engine."""

from holdfast.core.plugin.presentation import EnginePresentation, Format, masked, unmasked

PRESENTATION = EnginePresentation(
    response_fields=(
        *unmasked("name id certificate csr crl"),
        *masked("private_key key value backup"),
        *unmasked("private_key_type issuing_ca ca_chain ca_chain_details serial_number revocation_reason"),
        *unmasked("expiration revocation_time", Format.UNIX_TIME),
        *unmasked("revocation_time_rfc3339", label="Revocation time (RFC 3339)"),
        # Issuers, keys and configuration
        *unmasked(
            "issuer_id issuer_name key_id key_name key_type key_info revoked authority_key_id subject_key_id"
            " managed_key_id managed_key_name"
            " default default_follows_latest_issuer imported_issuers existing_issuers imported_keys existing_keys"
            " mapping manual_chain leaf_not_after_behavior revocation_signature_algorithm usage"
            " issuing_certificates crl_distribution_points delta_crl_distribution_points ocsp_servers"
            " enable_aia_url_templating cross_cluster_revocation unified_crl unified_crl_on_existing_paths success"
        ),
        # Managed certificates and ACME
        *unmasked(
            "status issuer version latest_version policy renewal_role renewal_error recovery_days"
            " purge_protection enabled tags content_type type key_bits public_key operations exportable hsm"
            " managed acme_directory directory contacts orders"
        ),
        *unmasked(
            "created_on created_time updated_time not_before not_after renewal_time deleted_time purge_time",
            Format.TIME,
        ),
        *unmasked("created updated expires", Format.UNIX_TIME),
        # Tidying
        *unmasked(
            "state error message tidy_cert_store tidy_revoked_certs tidy_acme tidy_expired_issuers"
            " tidy_cert_metadata tidy_cmpv2_nonce_store tidy_cross_cluster_revoked_certs"
            " tidy_move_legacy_ca_bundle tidy_revocation_queue tidy_revoked_cert_issuer_associations"
            " cert_store_deleted_count revoked_cert_deleted_count acme_account_deleted_count"
            " total_acme_account_count acme_account_revoked_count acme_orders_deleted_count"
            " cert_metadata_deleted_count cmpv2_nonce_deleted_count cross_revoked_cert_deleted_count"
            " current_cert_store_count current_revoked_cert_count missing_issuer_cert_count"
            " revocation_queue_deleted_count internal_backend_uuid"
        ),
        *unmasked(
            "safety_buffer acme_account_safety_buffer issuer_safety_buffer revocation_queue_safety_buffer"
            " pause_duration",
            Format.DURATION,
        ),
        *unmasked("time_started time_finished last_auto_tidy_finished", Format.TIME),
    ),
    main_list="roles",
)
