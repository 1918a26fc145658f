- requests: [GET gcp/config]
  fields: [data.service_account_email]
  difference: "`service_account_email` names the account in `credentials` instead of being empty."
  reason: Earlier releases return it. Vault uses the field only for workload identity federation.
