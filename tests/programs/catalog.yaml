# The rows of docs/reference/tested-programs.md, by section. support/programs/results.py describes the fields.
Tools and frameworks:
  - name: Ansible
    covers: "`community.hashi_vault`: AppRole, a KV lookup, an idempotent write, a certificate"
    tests: [programs/test_ansible.py]
    version: ls $VENV/programs/ansible/lib/*/site-packages | grep ^ansible-
  - name: cosign
    covers: creating a `hashivault://` key (ECDSA), signing a file, and verifying it remotely and with the public key
    tests: [programs/test_cosign.py]
    version: ls $VENV/programs/conda/conda-meta | grep ^cosign-
  - name: Nomad
    covers: "`nomad setup vault`, and a task that logs in with its workload identity and renders a KV secret"
    tests: [programs/test_nomad.py]
    version: ls $VENV/programs/conda/conda-meta | grep ^nomad-
  - name: OpenTofu
    covers: state encryption with the `openbao` key provider across a key rotation, and a KV secret with the Vault provider
    tests: [programs/test_opentofu.py]
    version: ls $VENV/programs/conda/conda-meta | grep ^opentofu-
  - name: Quarkus Vault extension
    covers: >-
      its client, outside a Quarkus application: a userpass login, and the read methods that take at most a name.
      `listDatabase` gets 404 unless a binary database plugin is registered
    tests: [programs/test_quarkus.py]
    version: ls $VENV/programs/quarkus | grep ^quarkus-vault-client-
  - name: SOPS
    covers: encrypting and decrypting with a transit key, a key rotation, and `sops publish`
    tests: [programs/test_sops.py]
    version: ls $VENV/programs/conda/conda-meta | grep ^go-sops-
  - name: Spring Cloud Vault
    covers: "a Spring Boot application: AppRole, KV properties, transit, and a PostgreSQL login that its shutdown revokes"
    tests: [programs/test_spring_cloud_vault.py]
    version: ls $VENV/programs/spring | grep ^spring-cloud-vault-config-
  - name: Terraform's Vault provider
    covers: applying mounts and a CA twice without drift. See [Terraform](vault-api.md#terraform) for all resource types
    tests: [integration/gateways/vault/test_terraform.py::test_second_apply_keeps_mounts_and_ca_has_name_constraints]
    version: ls $VENV/terraform/conda-meta | grep ^terraform-provider-vault-

Vault's clients:
  - name: "`vault` command"
    covers: from initialization to sealing, through the loss of the leader
    tests: [integration/gateways/vault/test_vault_command.py::test_cli_workflow_matches_vault_during_leader_kill]
    version: &vault PATH=$PATH:$VENV/vault/bin vault version
  - name: Vault Agent
    covers: updating a template, and logging in again
    tests: [integration/gateways/vault/test_vault_command.py::test_vault_agent_updates_template_and_reauthenticates]
    version: *vault
  - name: Vault Proxy
    covers: serving clients that have no token
    tests: [integration/gateways/vault/test_vault_command.py::test_vault_proxy_serves_clients_without_token]
    version: *vault
  - name: curl
    covers: JSON and form bodies, lists, metrics and snapshots
    tests: [integration/gateways/vault/test_vault_curl.py]
    version: curl --version
  - name: hvac (Python)
    covers: KV, policies, logins, response wrapping, namespaces and snapshots
    tests: [integration/gateways/vault/test_vault_hvac.py]
    version: $VENV/bin/python -c 'from importlib.metadata import version; print(version("hvac"))'
  - name: HashiCorp's Go client
    covers: from initialization to sealing, through the loss of the leader
    tests: ["integration/gateways/vault/test_vault_clients.py::test_third_party_client_works_unchanged[go]"]
    version: grep hashicorp/vault/api clients/go/go.mod
  - name: node-vault
    covers: from initialization to sealing, through the loss of the leader
    tests: ["integration/gateways/vault/test_vault_clients.py::test_third_party_client_works_unchanged[node-vault]"]
    version: grep node-vault clients/node/package.json
  - name: Spring Vault
    covers: typed calls, whose results must equal Vault's
    tests: &java [integration/differential/test_typed_clients.py::test_vault_java_driver_and_spring_vault]
    version: ls $VENV/java-libraries | grep ^spring-vault-core-
    sets_vault_mode: true
  - name: vault-java-driver
    covers: typed calls, whose results must equal Vault's
    tests: *java
    version: ls $VENV/java-libraries | grep ^vault-java-driver-
    sets_vault_mode: true
  - name: vaultrs (Rust)
    covers: typed calls, whose results must equal Vault's
    tests: [integration/differential/test_typed_clients.py::test_vaultrs]
    version: grep ^vaultrs clients/rust/Cargo.toml
    sets_vault_mode: true

AWS and Azure clients:
  - name: AWS CLI
    covers: the `secretsmanager` commands
    tests: [integration/gateways/aws/test_aws_clients.py::test_aws_cli_commands_work_as_typed]
    version: $VENV/bin/python -c 'from importlib.metadata import version; print(version("awscli"))'
  - name: boto3
    covers: secrets, version stages and rotation
    tests:
      - integration/gateways/aws/test_aws_clients.py::test_secret_round_trips_and_is_readable_through_vault_api
      - integration/gateways/aws/test_aws_clients.py::test_version_stages_move_as_documented
      - integration/gateways/aws/test_aws_clients.py::test_rotation_by_function_and_built_in_rotator
    version: $VENV/bin/python -c 'from importlib.metadata import version; print(version("boto3"))'
  - name: AWS caching client (Python)
    covers: refreshing a secret
    tests: [integration/gateways/aws/test_aws_clients.py::test_aws_caching_client_refreshes_secret]
    version: $VENV/bin/python -c 'from importlib.metadata import version; print(version("aws_secretsmanager_caching"))'
  - name: AWS SDK for JavaScript
    covers: writing and reading secrets
    tests: [integration/gateways/aws/test_aws_clients.py::test_the_sdk_for_javascript_works_unmodified]
    version: grep client-secrets-manager clients/node/package.json
  - name: Azure SDK for Python
    covers: the versions of a secret, recovery and backups
    tests:
      - integration/gateways/azure/test_azure_clients.py::test_secret_versions_and_attributes_are_readable_through_vault_api
      - integration/gateways/azure/test_azure_clients.py::test_a_deleted_secret_is_recovered_purged_and_restored
    version: $VENV/bin/python -c 'from importlib.metadata import version; print(version("azure_keyvault_secrets"))'
  - name: Azure SDK for JavaScript
    covers: writing and reading secrets
    tests: [integration/gateways/azure/test_azure_clients.py::test_non_python_azure_sdk_works]
    version: grep keyvault-secrets clients/node/package.json
