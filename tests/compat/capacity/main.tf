# A service on an Auto Scaling group, through a capacity provider, as it is written for AWS.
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

variable "instance_type" {
  type    = string
  default = "t3.micro"
}

data "aws_subnets" "all" {}

data "aws_ssm_parameter" "ami" {
  name = "/aws/service/ecs/optimized-ami/amazon-linux-2023/recommended/image_id"
}

resource "aws_ecs_cluster" "shop" {
  name = "shop"
}

resource "aws_iam_role" "hosts" {
  name = "shop-hosts"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_instance_profile" "hosts" {
  name = "shop-hosts"
  role = aws_iam_role.hosts.name
}

resource "aws_launch_template" "hosts" {
  name          = "shop-hosts"
  image_id      = data.aws_ssm_parameter.ami.insecure_value
  instance_type = var.instance_type
  user_data     = base64encode("#!/bin/sh\necho ECS_CLUSTER=${aws_ecs_cluster.shop.name} >>/etc/ecs/ecs.config\n")
  iam_instance_profile {
    arn = aws_iam_instance_profile.hosts.arn
  }
  metadata_options {
    http_tokens = "required"
  }
  tag_specifications {
    resource_type = "instance"
    tags          = { Name = "shop" }
  }
}

resource "aws_autoscaling_group" "hosts" {
  name                    = "shop-hosts"
  min_size                = 1
  max_size                = 3
  vpc_zone_identifier     = data.aws_subnets.all.ids
  protect_from_scale_in   = true
  default_instance_warmup = 1
  enabled_metrics         = ["GroupDesiredCapacity", "GroupInServiceInstances"]
  launch_template {
    id      = aws_launch_template.hosts.id
    version = aws_launch_template.hosts.latest_version
  }
  instance_refresh {
    strategy = "Rolling"
    preferences {
      min_healthy_percentage       = 50
      scale_in_protected_instances = "Refresh"
    }
  }
  tag {
    key                 = "AmazonECSManaged"
    value               = "true"
    propagate_at_launch = true
  }
}

# Without instances: a mixed instances policy, a scaling policy and a schedule.
resource "aws_autoscaling_group" "batch" {
  name                 = "shop-batch"
  min_size             = 0
  max_size             = 2
  availability_zones   = ["a"]
  termination_policies = ["OldestInstance"]
  suspended_processes  = ["AZRebalance"]
  mixed_instances_policy {
    instances_distribution {
      on_demand_percentage_above_base_capacity = 50
      spot_allocation_strategy                 = "price-capacity-optimized"
    }
    launch_template {
      launch_template_specification {
        launch_template_id = aws_launch_template.hosts.id
      }
      override {
        instance_type = "t3.small"
      }
      override {
        instance_type = "t3.medium"
      }
    }
  }
}

resource "aws_autoscaling_policy" "cpu" {
  name                   = "cpu"
  autoscaling_group_name = aws_autoscaling_group.batch.name
  policy_type            = "TargetTrackingScaling"
  target_tracking_configuration {
    target_value = 60
    predefined_metric_specification {
      predefined_metric_type = "ASGAverageCPUUtilization"
    }
  }
}

resource "aws_autoscaling_schedule" "night" {
  scheduled_action_name  = "night"
  autoscaling_group_name = aws_autoscaling_group.batch.name
  recurrence             = "0 22 * * *"
  time_zone              = "Europe/Berlin"
  min_size               = 0
  max_size               = 2
  desired_capacity       = 0
}

resource "aws_ecs_capacity_provider" "hosts" {
  name = "shop-hosts"
  auto_scaling_group_provider {
    auto_scaling_group_arn         = aws_autoscaling_group.hosts.arn
    managed_termination_protection = "ENABLED"
    managed_scaling {
      status          = "ENABLED"
      target_capacity = 100
    }
  }
}

resource "aws_ecs_cluster_capacity_providers" "shop" {
  cluster_name       = aws_ecs_cluster.shop.name
  capacity_providers = [aws_ecs_capacity_provider.hosts.name]
  default_capacity_provider_strategy {
    capacity_provider = aws_ecs_capacity_provider.hosts.name
    weight            = 1
  }
}

resource "aws_ecs_task_definition" "web" {
  family                = "web"
  network_mode          = "bridge"
  container_definitions = jsonencode([{ name = "web", image = var.image, cpu = 128, memory = 64 }])
}

# One task for each host, so the group must grow beyond its minimum.
resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = aws_ecs_cluster.shop.id
  task_definition       = aws_ecs_task_definition.web.arn
  desired_count         = 2
  wait_for_steady_state = true
  capacity_provider_strategy {
    capacity_provider = aws_ecs_capacity_provider.hosts.name
    weight            = 1
  }
  placement_constraints {
    type = "distinctInstance"
  }
  depends_on = [aws_ecs_cluster_capacity_providers.shop]
}
