mount: kubernetes
objects:
  config:
    base: {kubernetes_host: $URL, service_account_jwt: token}
  roles/sample:
    base: {allowed_kubernetes_namespaces: [Two, "one-*"], service_account_name: web}
    values:
      allowed_kubernetes_namespace_selector: '{"matchLabels": {"a": "b"}}'
      generated_role_rules: '{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}'
      kubernetes_role_type: clusterrole
    beside:
      generated_role_rules: &generated {service_account_name: null}
      kubernetes_role_name: *generated
