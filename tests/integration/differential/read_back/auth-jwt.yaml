mount: auth/jwt
known: [omitted-parameters]
objects:
  config:
    base: {oidc_discovery_url: $URL}
    values:
      jwt_validation_pubkeys: [$PUBLIC_KEY]
      jwt_supported_algs: [RS256, ES256]
      jwks_pairs: [{jwks_url: $URL, jwks_ca_pem: ""}]
      oidc_response_mode: form_post
      oidc_response_types: [id_token]
      provider_config: {provider: azure}
      unsupported_critical_cert_extensions: [1.2.3]
    beside:
      jwks_url: {oidc_discovery_url: null}
      jwks_pairs: {oidc_discovery_url: null}
      jwt_validation_pubkeys: {oidc_discovery_url: null}
      oidc_client_id: {oidc_client_secret: secret}
      oidc_client_secret: {oidc_client_id: client}
      oidc_response_types: {oidc_response_mode: form_post}
  role/sample:
    base: {user_claim: sub, bound_audiences: [app], allowed_redirect_uris: [$URL]}
    values: {role_type: jwt, bound_claims_type: glob, expiration_leeway: -1, bound_audiences: [b, "", b]}
  oidc/callback:
    skip: {"*": a login}
