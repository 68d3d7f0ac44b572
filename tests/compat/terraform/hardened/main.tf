# What security scanners ask of a stack, and two resources of its network that have nothing to do with ECS.
variable "step" {
  default = 1
}

resource "aws_kms_key" "data" {
  description             = "step ${var.step}"
  enable_key_rotation     = true
  deletion_window_in_days = 7
}

resource "aws_kms_alias" "data" {
  name          = "alias/data"
  target_key_id = aws_kms_key.data.key_id
}

resource "aws_ecr_repository" "web" {
  name = "hardened"
  encryption_configuration {
    encryption_type = "KMS"
    kms_key         = aws_kms_key.data.arn
  }
}

resource "aws_s3_bucket" "logs" {
  bucket = "hardened-logs"
}

resource "aws_s3_bucket_versioning" "logs" {
  bucket = aws_s3_bucket.logs.id
  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "logs" {
  bucket = aws_s3_bucket.logs.id
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.data.arn
    }
  }
}

resource "aws_sns_topic" "alerts" {
  name              = "hardened"
  kms_master_key_id = aws_kms_alias.data.name
}

resource "aws_ecs_cluster" "main" {
  name = "hardened"
  configuration {
    execute_command_configuration {
      kms_key_id = aws_kms_key.data.arn
      logging    = "OVERRIDE"
      log_configuration {
        cloud_watch_encryption_enabled = true
        cloud_watch_log_group_name     = "sessions"
      }
    }
  }
}

resource "aws_vpc" "main" {
  cidr_block = "10.61.0.0/16"
}

resource "aws_subnet" "database" {
  count      = 2
  vpc_id     = aws_vpc.main.id
  cidr_block = "10.61.${count.index}.0/24"
}

resource "aws_db_subnet_group" "spare" {
  name        = "spare"
  description = "step ${var.step}"
  subnet_ids  = aws_subnet.database[*].id
  tags        = { "Step${var.step}" = "yes" }
}

resource "aws_ec2_managed_prefix_list" "office" {
  name           = "office"
  address_family = "IPv4"
  max_entries    = 4
  entry {
    cidr = "198.51.100.${var.step}/32"
  }
}

resource "aws_security_group" "office" {
  vpc_id = aws_vpc.main.id
  ingress {
    protocol        = "tcp"
    from_port       = 443
    to_port         = 443
    prefix_list_ids = [aws_ec2_managed_prefix_list.office.id]
  }
}
