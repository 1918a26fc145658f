"""How clients display the responses of the token auth method."""

from holdfast.core.plugin.presentation import POLICY, EnginePresentation, Format, masked, unmasked

PRESENTATION = EnginePresentation(
    response_fields=(
        *masked("id", label="Token"),
        *unmasked("name accessor display_name type"),
        *unmasked("policies identity_policies", refers_to=POLICY),
        *unmasked("entity_id path role meta num_uses orphan renewable bound_cidrs namespace_path"),
        *unmasked("ttl creation_ttl explicit_max_ttl period", Format.DURATION),
        *unmasked("creation_time last_renewal_time", Format.UNIX_TIME),
        *unmasked("issue_time expire_time last_renewal", Format.TIME),
    )
)
