# EventBridge Scheduler and SNS, with settings that the second step changes or removes. No SMTP server is configured.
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

resource "aws_iam_role" "scheduler" {
  name = "notices-scheduler"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "scheduler.amazonaws.com" } }]
  })
}

resource "aws_ecs_cluster" "main" {
  name = "notices"
}

resource "aws_scheduler_schedule_group" "night" {
  name = "night"
  tags = local.changed ? { b = "2" } : { a = "1" }
}

resource "aws_scheduler_schedule" "task" {
  name                         = "task"
  group_name                   = aws_scheduler_schedule_group.night.name
  description                  = local.changed ? null : "Nightly export"
  schedule_expression          = local.changed ? "rate(2 hours)" : "cron(0 3 * * ? *)"
  schedule_expression_timezone = "Europe/Berlin"
  start_date                   = "2099-01-01T00:00:00Z"
  end_date                     = local.changed ? null : "2099-06-01T00:00:00Z"
  state                        = local.changed ? "DISABLED" : "ENABLED"
  flexible_time_window {
    mode                      = local.changed ? "OFF" : "FLEXIBLE"
    maximum_window_in_minutes = local.changed ? null : 15
  }
  target {
    arn      = aws_ecs_cluster.main.arn
    role_arn = aws_iam_role.scheduler.arn
    input    = jsonencode({ containerOverrides = [{ name = "job", command = ["<aws.scheduler.scheduled-time>"] }] })
    ecs_parameters {
      task_definition_arn     = "arn:aws:ecs:us-east-1:000000000000:task-definition/job"
      task_count              = local.changed ? 2 : 1
      enable_ecs_managed_tags = true
      propagate_tags          = "TASK_DEFINITION"
      tags                    = { team = "a" }
      capacity_provider_strategy {
        capacity_provider = "FARGATE_SPOT"
        weight            = 1
      }
      placement_constraints {
        type = "distinctInstance"
      }
      network_configuration {
        subnets = ["subnet-1"]
      }
    }
    retry_policy {
      maximum_retry_attempts = 0
    }
  }
}

resource "aws_scheduler_schedule" "once" {
  name                    = "once"
  schedule_expression     = "at(2099-01-01T08:00:00)"
  action_after_completion = local.changed ? "NONE" : "DELETE"
  flexible_time_window {
    mode = "OFF"
  }
  target {
    arn      = local.changed ? "arn:aws:scheduler:::aws-sdk:ecs:updateService" : aws_sns_topic.alerts.arn
    role_arn = aws_iam_role.scheduler.arn
    input    = jsonencode({ Service = "web", DesiredCount = 0 })
  }
}

resource "aws_sns_topic" "alerts" {
  name                              = "notices"
  display_name                      = local.changed ? null : "Shop"
  tracing_config                    = "PassThrough"
  signature_version                 = 2
  http_success_feedback_sample_rate = local.changed ? 0 : 50
  delivery_policy                   = local.changed ? null : jsonencode({ http = { defaultHealthyRetryPolicy = { numRetries = 3 } } })
  tags                              = local.changed ? { b = "2" } : { a = "1" }
}

resource "aws_sns_topic_policy" "alerts" {
  arn = aws_sns_topic.alerts.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sns:Publish"
      Resource  = aws_sns_topic.alerts.arn
      Principal = { Service = local.changed ? "events.amazonaws.com" : "cloudwatch.amazonaws.com" }
    }]
  })
}

resource "aws_sns_topic_subscription" "mail" {
  topic_arn     = aws_sns_topic.alerts.arn
  protocol      = "email"
  endpoint      = "ops@example.com"
  filter_policy = local.changed ? null : jsonencode({ level = ["high"] })
}

data "aws_sns_topic" "alerts" {
  name = aws_sns_topic.alerts.name
}

output "imports" {
  value = {
    "aws_scheduler_schedule_group.night" = "night"
    "aws_scheduler_schedule.task"        = "night/task"
    "aws_scheduler_schedule.once"        = "default/once"
    "aws_sns_topic.alerts"               = aws_sns_topic.alerts.arn
    "aws_sns_topic_policy.alerts"        = aws_sns_topic.alerts.arn
  }
}
