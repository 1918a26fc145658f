# A platform team's configuration: it logs in with its service account, stores a secret, and lets an application read it.
variable "jwt" {
  sensitive = true
}

variable "application_namespace" {}

provider "vault" {
  auth_login {
    path       = "auth/kubernetes/login"
    parameters = { role = "terraform", jwt = var.jwt }
  }
}

resource "vault_mount" "shop" {
  path    = "shop"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_kv_secret_v2" "database" {
  mount     = vault_mount.shop.path
  name      = "database"
  data_json = jsonencode({ password = "correct-horse" })
}

resource "vault_policy" "shop" {
  name   = "shop"
  policy = "path \"shop/data/*\" { capabilities = [\"read\"] }"
}

resource "vault_kubernetes_auth_backend_role" "shop" {
  role_name                        = "shop"
  bound_service_account_names      = ["default"]
  bound_service_account_namespaces = [var.application_namespace]
  token_policies                   = [vault_policy.shop.name]
}
