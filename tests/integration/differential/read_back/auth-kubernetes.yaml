mount: auth/kubernetes
objects:
  config:
    base: {kubernetes_host: $URL, kubernetes_ca_cert: $CERTIFICATE, disable_local_ca_jwt: true}
    values: {pem_keys: [$PUBLIC_KEY]}
  role/sample:
    base: {bound_service_account_names: [Web, api], bound_service_account_namespaces: [shop]}
    values:
      alias_name_source: serviceaccount_name
      bound_service_account_namespace_selector: '{"matchLabels": {"team": "shop"}}'
