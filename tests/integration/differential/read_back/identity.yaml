mount: identity
setup:
  oidc/key/signer: {algorithm: ES256, allowed_client_ids: "*"}
  oidc/scope/profile: {template: '{"a": 1}'}
objects:
  "*/id/sample": &generated
    skip: {"*": the path has a generated ID; test_identity.py compares it}
  mfa/*: *generated
  "*/name/sample":
    values: {type: external}
    skip: {id: a generated ID, member_*: generated IDs; test_identity.py compares them}
  oidc/assignment/sample:
    values: {entity_ids: [b, a], group_ids: [b, a]}
  oidc/client/sample:
    base: {key: signer}
    values: {assignments: [allow_all], client_type: public, redirect_uris: ["https://b.test/", "https://a.test/"]}
  oidc/config:
    values: &issuer {issuer: "https://id.example.test"}
  oidc/key/sample:
    base: {algorithm: ES256}
    values: {rotation_period: 36000}
  oidc/provider/sample:
    values: {<<: *issuer, scopes_supported: [profile]}
  oidc/role/sample:
    base: {key: signer}
    values: &template {template: '{"team": {{identity.entity.name}}}'}
  oidc/scope/sample:
    values: *template
