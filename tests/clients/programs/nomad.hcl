variable "output" {}

job "shop" {
  type = "batch"

  group "shop" {
    task "shop" {
      driver = "raw_exec"

      vault {}

      template {
        data        = "PASSWORD={{ with secret \"secret/data/default/shop/db\" }}{{ .Data.data.password }}{{ end }}"
        destination = "secrets/env"
        env         = true
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "echo $PASSWORD $VAULT_TOKEN > ${var.output}"]
      }
    }
  }
}
