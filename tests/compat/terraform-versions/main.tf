# A service and a resource of each common AWS service, in arguments that versions 4, 5 and 6 of the provider share.
terraform {
  backend "s3" {
    bucket         = "state"
    key            = "shop.tfstate"
    profile        = "production"
    dynamodb_table = "locks"
  }
}

variable "profile" {
  type    = string
  default = null
}

provider "aws" {
  region  = "us-east-1"
  profile = var.profile
  default_tags {
    tags = { Project = "shop" }
  }
}

data "aws_availability_zones" "all" {}

resource "aws_vpc" "main" {
  cidr_block = "10.0.0.0/16"
}

resource "aws_subnet" "public" {
  count             = 2
  vpc_id            = aws_vpc.main.id
  cidr_block        = "10.0.${count.index}.0/24"
  availability_zone = data.aws_availability_zones.all.names[count.index]
}

resource "aws_security_group" "web" {
  vpc_id = aws_vpc.main.id
  ingress {
    protocol    = "tcp"
    from_port   = 80
    to_port     = 80
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_lb" "main" {
  subnets = aws_subnet.public[*].id
}

resource "aws_lb_target_group" "web" {
  vpc_id               = aws_vpc.main.id
  protocol             = "HTTP"
  port                 = 80
  target_type          = "ip"
  deregistration_delay = 1
}

resource "aws_lb_listener" "http" {
  load_balancer_arn = aws_lb.main.arn
  port              = 80
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web.arn
  }
}

resource "aws_iam_role" "task" {
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ecs-tasks.amazonaws.com" } }]
  })
}

resource "aws_service_discovery_private_dns_namespace" "main" {
  name = "shop.internal"
  vpc  = aws_vpc.main.id
}

resource "aws_service_discovery_service" "web" {
  name = "web"
  dns_config {
    namespace_id = aws_service_discovery_private_dns_namespace.main.id
    dns_records {
      type = "A"
      ttl  = 1
    }
  }
}

resource "aws_ecs_cluster" "main" {
  name = "shop"
}

resource "aws_ecs_task_definition" "web" {
  family                   = "web"
  network_mode             = "awsvpc"
  requires_compatibilities = ["FARGATE"]
  cpu                      = 256
  memory                   = 512
  task_role_arn            = aws_iam_role.task.arn
  container_definitions    = jsonencode([{ name = "web", image = "web:1", portMappings = [{ containerPort = 80 }] }])
}

resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = aws_ecs_cluster.main.id
  task_definition       = aws_ecs_task_definition.web.arn
  launch_type           = "FARGATE"
  desired_count         = 1
  wait_for_steady_state = true
  depends_on            = [aws_lb_listener.http]
  network_configuration {
    subnets         = aws_subnet.public[*].id
    security_groups = [aws_security_group.web.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web.arn
    container_name   = "web"
    container_port   = 80
  }
  service_registries {
    registry_arn   = aws_service_discovery_service.web.arn
    container_name = "web"
  }
}

resource "aws_appautoscaling_target" "web" {
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = "service/shop/${aws_ecs_service.web.name}"
  min_capacity       = 1
  max_capacity       = 2
}

resource "aws_cloudwatch_metric_alarm" "busy" {
  alarm_name          = "busy"
  namespace           = "AWS/ECS"
  metric_name         = "CPUUtilization"
  statistic           = "Average"
  period              = 60
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 80
  alarm_actions       = [aws_sns_topic.alerts.arn]
}

resource "aws_cloudwatch_event_rule" "daily" {
  schedule_expression = "rate(1 day)"
}

resource "aws_ecr_repository" "web" {
  name = "web"
}

resource "aws_ssm_parameter" "colour" {
  name  = "colour"
  type  = "SecureString"
  value = "blue"
}

resource "aws_route53_zone" "main" {
  name = "shop.test"
}

resource "aws_cloudwatch_log_group" "web" {}
resource "aws_eip" "nat" {}
resource "aws_s3_bucket" "files" {}
resource "aws_secretsmanager_secret" "password" {}
resource "aws_sns_topic" "alerts" {}

resource "aws_s3_bucket_lifecycle_configuration" "logs" {
  bucket = aws_s3_bucket.files.id
  rule {
    id     = "all"
    status = "Enabled"
    filter {}
    transition {
      days          = 30
      storage_class = "STANDARD_IA"
    }
    noncurrent_version_transition {
      noncurrent_days = 30
      storage_class   = "GLACIER"
    }
  }
  rule {
    id     = "tagged"
    status = "Enabled"
    filter {
      and {
        prefix = "log/"
        tags   = { rule = "log", clean = "true" }
      }
    }
    expiration {
      date = "2100-01-01T00:00:00Z"
    }
  }
}
