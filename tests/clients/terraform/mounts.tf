# Attributes that make Terraform replace a mount if they read back differently, and attributes that the provider sends
# only to a server that reports a recent version.
terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

resource "vault_mount" "wrapped" {
  path                    = "wrapped"
  type                    = "kv"
  options                 = { version = "1" }
  seal_wrap               = true
  external_entropy_access = true
  force_no_cache          = true
}

resource "vault_mount" "generic" {
  path = "generic"
  type = "generic"
}

resource "vault_mount" "versioned" {
  path    = "versioned"
  type    = "kv-v2"
  options = { version = "2", type = "kv-v2" }
}

resource "vault_mount" "constrained" {
  path = "constrained"
  type = "pki"
}

resource "vault_pki_secret_backend_root_cert" "constrained" {
  backend              = vault_mount.constrained.path
  type                 = "internal"
  common_name          = "Root"
  key_type             = "ec"
  key_bits             = 256
  excluded_dns_domains = ["payments.test"]
  permitted_ip_ranges  = ["10.0.0.0/8"]
}
