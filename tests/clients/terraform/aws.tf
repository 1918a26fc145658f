# Every Secrets Manager resource of the AWS provider. Step 2 changes each of them.
variable "step" {
  type = number
}

provider "aws" {
  skip_credentials_validation = true
  skip_requesting_account_id  = true
}

locals {
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "kafka.amazonaws.com" }
      Action    = "secretsmanager:GetSecretValue"
      Resource  = "*"
      Condition = { StringEquals = { "aws:SourceAccount" = "11112222333${var.step}" } }
    }]
  })
}

resource "aws_secretsmanager_secret" "full" {
  name                           = "shop/db"
  description                    = var.step == 1 ? "the shop's database" : null
  kms_key_id                     = "alias/key-${var.step}"
  policy                         = local.policy
  tags                           = var.step == 1 ? { owner = "shop" } : {}
  force_overwrite_replica_secret = true

  replica {
    region     = "eu-north-1"
    kms_key_id = "alias/north-${var.step}"
  }
  replica {
    region = "eu-south-${var.step}"
  }
}

resource "aws_secretsmanager_secret" "plain" {
  name_prefix             = "plain-"
  kms_key_id              = var.step == 1 ? "alias/key-1" : "alias/aws/secretsmanager"
  recovery_window_in_days = 0

  lifecycle {
    ignore_changes = [tags, tags_all]
  }
}

resource "aws_secretsmanager_secret_version" "text" {
  secret_id     = aws_secretsmanager_secret.full.id
  secret_string = jsonencode({ password = "step-${var.step}" })
}

resource "aws_secretsmanager_secret_version" "binary" {
  secret_id      = aws_secretsmanager_secret.plain.id
  secret_binary  = base64encode("bytes")
  version_stages = ["AWSCURRENT", "STEP${var.step}"]
}

resource "aws_secretsmanager_secret_policy" "plain" {
  secret_arn          = aws_secretsmanager_secret.plain.arn
  policy              = local.policy
  block_public_policy = true
}

resource "aws_secretsmanager_secret_rotation" "full" {
  secret_id           = aws_secretsmanager_secret.full.id
  rotation_lambda_arn = "arn:aws:lambda:eu-central-1:000000000000:function:default:live"
  rotate_immediately  = false

  rotation_rules {
    automatically_after_days = var.step == 1 ? 30 : null
    schedule_expression      = var.step == 1 ? null : "rate(10 days)"
    duration                 = "${var.step}h"
  }
}

resource "aws_secretsmanager_tag" "plain" {
  secret_id = aws_secretsmanager_secret.plain.id
  key       = "step"
  value     = var.step
}
