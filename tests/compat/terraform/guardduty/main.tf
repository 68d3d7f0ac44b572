# Runtime Monitoring: a detector, its features, a filter and a rule, with settings that the second step changes.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

provider "aws" {
  region = "us-east-1"
}

variable "step" {
  type    = number
  default = 1
}

locals {
  changed = var.step == 2
}

resource "aws_guardduty_detector" "main" {
  enable                       = true
  finding_publishing_frequency = local.changed ? "ONE_HOUR" : null
  tags                         = local.changed ? { b = "2" } : { a = "1" }
}

resource "aws_guardduty_detector_feature" "runtime" {
  detector_id = aws_guardduty_detector.main.id
  name        = "RUNTIME_MONITORING"
  status      = "ENABLED"
  additional_configuration {
    name   = "ECS_FARGATE_AGENT_MANAGEMENT"
    status = local.changed ? "DISABLED" : "ENABLED"
  }
  additional_configuration {
    name   = "EC2_AGENT_MANAGEMENT"
    status = "DISABLED"
  }
}

resource "aws_guardduty_detector_feature" "others" {
  for_each    = { S3_DATA_EVENTS = "DISABLED", RDS_LOGIN_EVENTS = "ENABLED" }
  detector_id = aws_guardduty_detector.main.id
  name        = each.key
  status      = each.value
}

resource "aws_guardduty_filter" "builds" {
  detector_id = aws_guardduty_detector.main.id
  name        = "builds"
  description = local.changed ? null : "Builds run what they compile"
  action      = local.changed ? "NOOP" : "ARCHIVE"
  rank        = var.step
  tags        = local.changed ? { b = "2" } : { a = "1" }
  finding_criteria {
    criterion {
      field  = "resource.ecsClusterDetails.taskDetails.containers.image"
      equals = ["builder:${var.step}"]
    }
    criterion {
      field     = "severity"
      less_than = "7"
    }
    criterion {
      field        = "updatedAt"
      greater_than = "2026-01-01T00:00:00Z"
    }
  }
}

resource "aws_cloudwatch_event_rule" "findings" {
  name          = "findings"
  event_pattern = jsonencode({ source = ["aws.guardduty"], detail = { severity = [{ numeric = [">=", 4] }] } })
}

data "aws_guardduty_detector" "main" {
  depends_on = [aws_guardduty_detector.main]
}

data "aws_guardduty_finding_ids" "all" {
  detector_id = data.aws_guardduty_detector.main.id
}

output "imports" {
  value = {
    "aws_guardduty_detector.main" = aws_guardduty_detector.main.id
    "aws_guardduty_filter.builds" = aws_guardduty_filter.builds.id
  }
}
