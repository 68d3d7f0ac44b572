# Arguments that are less common.
resource "aws_ecs_service" "external" {
  name = "external"
  deployment_controller {
    type = "EXTERNAL"
  }
}

resource "aws_security_group" "ping" {
  name = "ping"
  ingress {
    protocol    = "icmp"
    from_port   = 8
    to_port     = 0
    cidr_blocks = ["10.0.0.0/8"]
  }
}

resource "aws_ssm_parameter" "pattern" {
  name            = "/shop/port"
  type            = "String"
  value           = "80"
  allowed_pattern = "^[0-9]+$"
}

data "aws_iam_policy_document" "trust" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ecs-tasks.amazonaws.com"]
    }
  }
}

resource "aws_iam_role" "bounded" {
  name                 = "bounded"
  permissions_boundary = "arn:aws:iam::aws:policy/PowerUserAccess"
  assume_role_policy   = data.aws_iam_policy_document.trust.json
}

variable "step" {
  default = 1
}

resource "aws_ecs_task_definition" "external" {
  family                = "external"
  container_definitions = jsonencode([{ name = "app", image = "berth-app:1", memory = 32 }])
}

resource "aws_ecs_task_set" "external" {
  service         = aws_ecs_service.external.id
  cluster         = aws_ecs_service.external.cluster
  task_definition = aws_ecs_task_definition.external.arn
  force_delete    = true
  scale {
    value = 50 * var.step
  }
}

resource "aws_iam_openid_connect_provider" "ci" {
  url             = "https://ci.example.com"
  client_id_list  = ["step-${var.step}"]
  thumbprint_list = ["${var.step}111111111111111111111111111111111111111"]
  tags            = { "step-${var.step}" = "yes" }
}

resource "aws_iam_service_linked_role" "ecs" {
  aws_service_name = "ecs.amazonaws.com"
  description      = "step ${var.step}"
}

data "aws_ssm_parameter" "fluent_bit" {
  name = "/aws/service/aws-for-fluent-bit/stable"
}

data "aws_vpc" "default" {
  default = true
}

resource "aws_lb_target_group" "hosts" {
  name     = "hosts"
  port     = 80
  protocol = "HTTP"
  vpc_id   = data.aws_vpc.default.id
}

resource "aws_key_pair" "hosts" {
  key_name   = "hosts"
  public_key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA example"
  tags       = { Step = var.step }
}

resource "aws_launch_configuration" "hosts" {
  key_name      = aws_key_pair.hosts.key_name
  name_prefix   = "hosts-"
  image_id      = "ami-0123456789abcdef0"
  instance_type = var.step == 1 ? "t3.micro" : "t3.small"
  user_data     = "#!/bin/sh\necho ECS_CLUSTER=default >>/etc/ecs/ecs.config\n"
  root_block_device {
    volume_size = 30
  }
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_autoscaling_group" "hosts" {
  name                 = "hosts"
  launch_configuration = aws_launch_configuration.hosts.name
  availability_zones   = ["us-east-1a"]
  min_size             = 0
  max_size             = 1
  target_group_arns    = var.step == 1 ? [aws_lb_target_group.hosts.arn] : []
}
