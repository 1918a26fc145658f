"""How clients display the responses of the identity engine."""

from holdfast.core.plugin.presentation import POLICY, EnginePresentation, Format, masked, unmasked

PRESENTATION = EnginePresentation(
    response_fields=(
        *unmasked("name readable_name id type client_id"),
        *masked("client_secret token url barcode"),
        *unmasked("policies", refers_to=POLICY),
        *unmasked(
            "method_id issuer disabled removed metadata custom_metadata alias aliases canonical_id mount_path"
            " mount_type local group_ids direct_group_ids inherited_group_ids parent_group_ids member_entity_ids"
            " member_group_ids merged_entity_ids merged_from_canonical_ids namespace_id namespace_path"
            " modify_index key_info"
        ),
        *unmasked("ttl", Format.DURATION),
        *unmasked("creation_time last_update_time", Format.TIME),
    ),
    hidden_lists=(
        "alias/id",
        "entity-alias/id",
        "entity/id",
        "entity/name",
        "group-alias/id",
        "group/id",
        "group/name",
        "persona/id",
    ),
)
