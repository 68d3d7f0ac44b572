# Settings that only tune cost or timing must read back unchanged.
provider "aws" {}

resource "aws_launch_template" "hosts" {
  instance_type = "t3.small"
}

resource "aws_autoscaling_group" "hosts" {
  availability_zones = ["us-east-1a"]
  min_size           = 0
  max_size           = 2
  launch_template {
    id = aws_launch_template.hosts.id
  }
  warm_pool {
    min_size = 1
  }
  capacity_reservation_specification {
    capacity_reservation_preference = "capacity-reservations-first"
  }
}

resource "aws_autoscaling_policy" "ahead" {
  name                   = "ahead"
  autoscaling_group_name = aws_autoscaling_group.hosts.name
  policy_type            = "PredictiveScaling"
  predictive_scaling_configuration {
    metric_specification {
      target_value = 50
      predefined_metric_pair_specification {
        predefined_metric_type = "ASGCPUUtilization"
      }
    }
  }
}

resource "aws_autoscaling_group" "any" {
  availability_zones = ["us-east-1a"]
  min_size           = 0
  max_size           = 2
  mixed_instances_policy {
    launch_template {
      launch_template_specification {
        launch_template_id = aws_launch_template.hosts.id
      }
      override {
        instance_requirements {
          vcpu_count {
            min = 1
          }
          memory_mib {
            min = 128
          }
        }
      }
    }
  }
}
