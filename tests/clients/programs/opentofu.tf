terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
  encryption {
    key_provider "openbao" "holdfast" {
      key_name = "state"
    }
    method "aes_gcm" "holdfast" {
      keys = key_provider.openbao.holdfast
    }
    state {
      method   = method.aes_gcm.holdfast
      enforced = true
    }
  }
}

variable "password" {}

resource "vault_kv_secret_v2" "app" {
  mount     = "secret"
  name      = "tofu"
  data_json = jsonencode({ password = var.password })
}
