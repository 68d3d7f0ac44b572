# EventBridge: a bus, rules, each kind of target, connections and an API destination.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "step" {
  type    = number
  default = 1
}

locals {
  label = var.step == 1 ? "one" : "two"
}

provider "aws" {
  region = "us-east-1"
  default_tags {
    tags = { version = local.label }
  }
}

resource "aws_cloudwatch_event_bus" "shop" {
  name        = "shop"
  description = local.label
  log_config {
    level          = "OFF"
    include_detail = "NONE"
  }
}

resource "aws_cloudwatch_event_rule" "orders" {
  name           = "orders"
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  description    = local.label == "one" ? "Orders" : null
  state          = local.label == "one" ? "ENABLED" : "DISABLED"
  event_pattern  = jsonencode({ source = ["shop"], detail = { total = [{ numeric = [">", 0] }], kind = [local.label] } })
}

resource "aws_cloudwatch_event_rule" "nightly" {
  name                = "nightly"
  schedule_expression = "cron(0 3 * * ? *)"
}

resource "aws_cloudwatch_log_group" "events" {
  name = "/aws/events/orders"
}

resource "aws_cloudwatch_event_target" "log" {
  rule           = aws_cloudwatch_event_rule.orders.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  target_id      = "log"
  arn            = aws_cloudwatch_log_group.events.arn
  input_path     = "$.detail"
  retry_policy {
    maximum_retry_attempts = 3
  }
}

resource "aws_cloudwatch_event_connection" "key" {
  name               = "key"
  description        = local.label
  authorization_type = "API_KEY"
  auth_parameters {
    api_key {
      key   = "x-key"
      value = "secret-${local.label}"
    }
    invocation_http_parameters {
      header {
        key   = "x-plain"
        value = local.label
      }
      body {
        key             = "token"
        value           = "secret"
        is_value_secret = true
      }
    }
  }
}

resource "aws_cloudwatch_event_connection" "oauth" {
  name               = "oauth"
  authorization_type = "OAUTH_CLIENT_CREDENTIALS"
  auth_parameters {
    oauth {
      authorization_endpoint = "https://login.example.com/token"
      http_method            = "POST"
      client_parameters {
        client_id     = "berth"
        client_secret = "secret-${local.label}"
      }
      oauth_http_parameters {
        body {
          key   = "scope"
          value = "events"
        }
      }
    }
  }
}

resource "aws_cloudwatch_event_api_destination" "hook" {
  name                = "hook"
  invocation_endpoint = "https://hooks.example.com/${local.label}/*"
  http_method         = "POST"
  connection_arn      = aws_cloudwatch_event_connection.key.arn
}

resource "aws_iam_role" "events" {
  name = "events"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "events.amazonaws.com" } }]
  })
}

resource "aws_cloudwatch_event_target" "hook" {
  rule           = aws_cloudwatch_event_rule.orders.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  target_id      = "hook"
  arn            = aws_cloudwatch_event_api_destination.hook.arn
  role_arn       = aws_iam_role.events.arn
  http_target {
    path_parameter_values   = ["$.id"]
    query_string_parameters = { version = local.label }
  }
  input_transformer {
    input_paths    = { total = "$.detail.total" }
    input_template = "{\"text\": \"An order of <total>\"}"
  }
}

resource "aws_cloudwatch_event_target" "bus" {
  rule      = aws_cloudwatch_event_rule.nightly.name
  target_id = "bus"
  arn       = aws_cloudwatch_event_bus.shop.arn
  role_arn  = aws_iam_role.events.arn
}

resource "aws_ecs_cluster" "jobs" {
  name = "jobs"
}

resource "aws_ecs_task_definition" "job" {
  family                = "job"
  container_definitions = jsonencode([{ name = "job", image = "berth-app:1", memory = 32 }])
}

resource "aws_cloudwatch_event_target" "task" {
  rule      = aws_cloudwatch_event_rule.nightly.name
  target_id = "task"
  arn       = aws_ecs_cluster.jobs.arn
  role_arn  = aws_iam_role.events.arn
  input     = "{}"
  ecs_target {
    task_definition_arn = aws_ecs_task_definition.job.arn
    group               = local.label
    propagate_tags      = "TASK_DEFINITION"
    tags                = { job = "nightly" }
    placement_constraint {
      type = "distinctInstance"
    }
    ordered_placement_strategy {
      type  = "binpack"
      field = "memory"
    }
  }
}

data "aws_cloudwatch_event_bus" "default" {
  name = "default"
}

# Connections are left out: their secrets cannot be imported.
output "imports" {
  value = {
    "aws_cloudwatch_event_bus.shop"             = "shop"
    "aws_cloudwatch_event_rule.orders"          = "shop/orders"
    "aws_cloudwatch_event_rule.nightly"         = "nightly"
    "aws_cloudwatch_event_target.log"           = "shop/orders/log"
    "aws_cloudwatch_event_target.hook"          = "shop/orders/hook"
    "aws_cloudwatch_event_target.bus"           = "nightly/bus"
    "aws_cloudwatch_event_target.task"          = "nightly/task"
    "aws_cloudwatch_event_api_destination.hook" = "hook"
  }
}
