- requests: [POST identity/entity*, POST identity/group*]
  fields: [status]
  difference: Updating an entity or a group returns its ID and name with status 200, where Vault returns 204.
  reason: Programs written for Holdfast read the ID.
- requests: [GET identity/group/*, POST identity/lookup/group, LIST identity/group/id]
  fields: [data.modify_index, data.key_info.*.num_member_entities]
  difference: A group has no `modify_index`, and a list of groups does not count their members.
  reason: Members are stored apart from the group, so that concurrent logins do not conflict.
- requests: [POST identity/oidc/provider/*]
  fields: [status]
  difference: Setting a provider's issuer returns 204 instead of 200 with a warning.
  reason: The warning reports no problem.
