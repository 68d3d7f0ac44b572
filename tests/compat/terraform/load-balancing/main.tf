# All three types of load balancer, CodeDeploy and monitoring in a VPC of their own, as they are written for AWS.
terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.0"
    }
  }
}

provider "aws" {
  default_tags {
    tags = { Project = "shop" }
  }
}

variable "image" {
  type = string
}

variable "step" {
  type    = number
  default = 1
}

locals {
  changed = var.step == 2
}

output "classic_port" {
  value = 18080
}

output "imports" {
  value = {
    "aws_elb.old"                               = "old"
    "aws_lb.network"                            = aws_lb.network.arn
    "aws_lb_target_group.tcp"                   = aws_lb_target_group.tcp.arn
    "aws_codedeploy_deployment_config.canary"   = aws_codedeploy_deployment_config.canary.id
    "aws_codedeploy_deployment_group.web"       = "shop:web"
    "aws_cloudwatch_dashboard.shop"             = "shop"
    "aws_cloudwatch_log_metric_filter.lines"    = "/ecs/shop:lines"
    "aws_cloudwatch_log_resource_policy.events" = "events"
  }
}

resource "aws_vpc" "shop" {
  cidr_block = "10.0.0.0/16"
}

resource "aws_subnet" "public" {
  count             = 2
  vpc_id            = aws_vpc.shop.id
  cidr_block        = cidrsubnet(aws_vpc.shop.cidr_block, 8, count.index)
  availability_zone = ["us-east-1a", "us-east-1b"][count.index]
}

resource "aws_security_group" "front" {
  name   = "front"
  vpc_id = aws_vpc.shop.id
  ingress {
    protocol    = "tcp"
    from_port   = 18080
    to_port     = 18089
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_acm_certificate" "shop" {
  certificate_body = file("cert.pem")
  private_key      = file("key.pem")
}

# A Classic Load Balancer with a service behind it.

resource "aws_elb" "old" {
  name                = "old"
  subnets             = local.changed ? [aws_subnet.public[1].id] : aws_subnet.public[*].id
  security_groups     = [aws_security_group.front.id]
  idle_timeout        = local.changed ? 120 : 60
  connection_draining = local.changed
  tags                = local.changed ? { Stage = "test" } : {}
  listener {
    lb_port           = 18080
    lb_protocol       = "http"
    instance_port     = 18090
    instance_protocol = "http"
  }
  listener {
    lb_port            = local.changed ? 18082 : 18081
    lb_protocol        = "https"
    instance_port      = 18090
    instance_protocol  = "http"
    ssl_certificate_id = aws_acm_certificate.shop.arn
  }
  health_check {
    target              = local.changed ? "TCP:18090" : "HTTP:18090/healthz"
    interval            = 10
    timeout             = 3
    healthy_threshold   = 2
    unhealthy_threshold = 5
  }
}

resource "aws_lb_cookie_stickiness_policy" "old" {
  name                     = "sticky"
  load_balancer            = aws_elb.old.id
  lb_port                  = 18080
  cookie_expiration_period = local.changed ? 60 : 600
}

resource "aws_ecs_task_definition" "old" {
  family = "old"
  container_definitions = jsonencode([{
    name         = "web"
    image        = var.image
    memory       = 32
    portMappings = [{ containerPort = 8080, hostPort = 18090 }]
    logConfiguration = {
      logDriver = "awslogs"
      options   = { awslogs-group = aws_cloudwatch_log_metric_filter.lines.log_group_name, awslogs-region = "us-east-1" }
    }
  }])
}

resource "aws_ecs_service" "old" {
  name                  = "old"
  task_definition       = aws_ecs_task_definition.old.arn
  desired_count         = 1
  wait_for_steady_state = true
  # The host port is fixed, so the old task stops first.
  deployment_minimum_healthy_percent = 0
  load_balancer {
    elb_name       = aws_elb.old.name
    container_name = "web"
    container_port = 8080
  }
}

# Two application load balancers on the same ports.

resource "aws_lb" "web" {
  for_each                   = toset(["staging", "production"])
  name                       = each.key
  subnets                    = aws_subnet.public[*].id
  security_groups            = [aws_security_group.front.id]
  drop_invalid_header_fields = true
  desync_mitigation_mode     = local.changed ? "monitor" : "defensive"
}

resource "aws_lb_target_group" "web" {
  for_each                          = toset(["blue", "green"])
  name                              = each.key
  vpc_id                            = aws_vpc.shop.id
  port                              = 80
  protocol                          = "HTTP"
  load_balancing_cross_zone_enabled = !local.changed
}

resource "aws_lb_listener" "http" {
  for_each          = aws_lb.web
  load_balancer_arn = each.value.arn
  port              = 18083
  default_action {
    type = "redirect"
    redirect {
      protocol    = "HTTPS"
      port        = "18084"
      status_code = "HTTP_301"
    }
  }
}

resource "aws_lb_listener" "https" {
  for_each          = aws_lb.web
  load_balancer_arn = each.value.arn
  port              = 18084
  protocol          = "HTTPS"
  ssl_policy        = local.changed ? "ELBSecurityPolicy-TLS13-1-3-2021-06" : "ELBSecurityPolicy-TLS13-1-2-2021-06"
  certificate_arn   = aws_acm_certificate.shop.arn
  mutual_authentication {
    mode = "off"
  }
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web["blue"].arn
  }
}

resource "aws_lb_listener_certificate" "default" {
  listener_arn    = aws_lb_listener.https["production"].arn
  certificate_arn = aws_acm_certificate.shop.arn
}

# A network load balancer.

resource "aws_eip" "network" {}

resource "aws_lb" "network" {
  name                                                         = "network"
  load_balancer_type                                           = "network"
  security_groups                                              = [aws_security_group.front.id]
  enable_cross_zone_load_balancing                             = local.changed
  enforce_security_group_inbound_rules_on_private_link_traffic = "off"
  subnet_mapping {
    subnet_id     = aws_subnet.public[0].id
    allocation_id = aws_eip.network.id
  }
}

resource "aws_lb_target_group" "tcp" {
  name                   = "tcp"
  vpc_id                 = aws_vpc.shop.id
  port                   = 80
  protocol               = "TCP"
  target_type            = "ip"
  preserve_client_ip     = true
  connection_termination = true
  target_health_state {
    enable_unhealthy_connection_termination = !local.changed
  }
}

resource "aws_lb_listener" "tls" {
  load_balancer_arn = aws_lb.network.arn
  port              = 18085
  protocol          = "TLS"
  certificate_arn   = aws_acm_certificate.shop.arn
  alpn_policy       = local.changed ? "HTTP2Preferred" : "None"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.tcp.arn
  }
}

# CodeDeploy.

resource "aws_ecs_task_definition" "web" {
  family                = "web"
  container_definitions = jsonencode([{ name = "web", image = var.image, memory = 32, portMappings = [{ containerPort = 8080 }] }])
}

resource "aws_ecs_service" "web" {
  name            = "web"
  task_definition = aws_ecs_task_definition.web.arn
  desired_count   = 1
  depends_on      = [aws_lb_listener.https]
  lifecycle {
    ignore_changes = [task_definition]
  }
  deployment_controller {
    type = "CODE_DEPLOY"
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web["blue"].arn
    container_name   = "web"
    container_port   = 8080
  }
}

resource "aws_codedeploy_app" "shop" {
  name             = "shop"
  compute_platform = "ECS"
}

resource "aws_codedeploy_deployment_config" "canary" {
  deployment_config_name = local.changed ? "half" : "quarter"
  compute_platform       = "ECS"
  traffic_routing_config {
    type = "TimeBasedCanary"
    time_based_canary {
      percentage = local.changed ? 50 : 25
      interval   = 5
    }
  }
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_codedeploy_deployment_group" "web" {
  app_name               = aws_codedeploy_app.shop.name
  deployment_group_name  = "web"
  deployment_config_name = aws_codedeploy_deployment_config.canary.id
  service_role_arn       = "arn:aws:iam::000000000000:role/deploy"
  deployment_style {
    deployment_option = "WITH_TRAFFIC_CONTROL"
    deployment_type   = "BLUE_GREEN"
  }
  ecs_service {
    cluster_name = "default"
    service_name = aws_ecs_service.web.name
  }
  load_balancer_info {
    target_group_pair_info {
      prod_traffic_route {
        listener_arns = [aws_lb_listener.https["production"].arn]
      }
      target_group {
        name = aws_lb_target_group.web["blue"].name
      }
      target_group {
        name = aws_lb_target_group.web["green"].name
      }
    }
  }
}

# Monitoring.

resource "aws_cloudwatch_log_group" "shop" {
  name = "/ecs/shop"
}

resource "aws_cloudwatch_log_metric_filter" "lines" {
  name           = "lines"
  log_group_name = aws_cloudwatch_log_group.shop.name
  pattern        = local.changed ? "ERROR" : ""
  metric_transformation {
    namespace     = "shop"
    name          = "Lines"
    value         = "1"
    default_value = "0"
  }
}

resource "aws_cloudwatch_log_resource_policy" "events" {
  policy_name = "events"
  policy_document = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "events.amazonaws.com" }
      Action    = local.changed ? ["logs:CreateLogStream", "logs:PutLogEvents"] : ["logs:PutLogEvents"]
      Resource  = "${aws_cloudwatch_log_group.shop.arn}:*"
    }]
  })
}

resource "aws_cloudwatch_metric_alarm" "latency" {
  alarm_name                            = "latency"
  namespace                             = "AWS/ELB"
  metric_name                           = "Latency"
  dimensions                            = { LoadBalancerName = aws_elb.old.name }
  extended_statistic                    = "p95"
  evaluate_low_sample_count_percentiles = "ignore"
  period                                = local.changed ? 30 : 60
  evaluation_periods                    = 2
  comparison_operator                   = "GreaterThanThreshold"
  threshold                             = 1
}

resource "aws_cloudwatch_dashboard" "shop" {
  dashboard_name = "shop"
  dashboard_body = jsonencode({
    widgets = [{
      type       = "metric"
      properties = { region = "us-east-1", metrics = [["shop", "Lines"]], period = local.changed ? 60 : 300 }
    }]
  })
}
