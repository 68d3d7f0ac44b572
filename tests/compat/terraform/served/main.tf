# Most types that Berth has, with the arguments that people use. `step` changes nearly all of them.
provider "aws" {
  region = "us-east-1"
  default_tags {
    tags = {
      Team = "shop"
      Step = var.step
    }
  }
}

variable "step" {
  type    = number
  default = 1
}

variable "image" {
  type = string
}

data "aws_vpcs" "all" {}

data "aws_subnets" "all" {}

data "aws_iam_policy_document" "trust" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ecs-tasks.amazonaws.com"]
    }
  }
}

locals {
  vpc     = data.aws_vpcs.all.ids[0]
  subnets = data.aws_subnets.all.ids
  two     = var.step == 2
  role    = "arn:aws:iam::000000000000:role/any"
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = ["logs:PutLogEvents"]
      Resource = local.two ? "arn:aws:logs:*:*:*" : "*"
    }]
  })
}

resource "aws_iam_role" "task" {
  name                 = "task"
  assume_role_policy   = data.aws_iam_policy_document.trust.json
  max_session_duration = 3600 * var.step
}

resource "aws_iam_role" "described" {
  name_prefix           = "described-"
  path                  = "/shop/"
  description           = "step ${var.step}"
  force_detach_policies = true
  assume_role_policy    = data.aws_iam_policy_document.trust.json
}

resource "aws_iam_role_policy" "task" {
  role   = aws_iam_role.task.id
  policy = local.policy
}

resource "aws_iam_role_policy" "secrets" {
  role = aws_iam_role.task.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = ["secretsmanager:GetSecretValue", "ssm:GetParameters"]
      Resource = [aws_secretsmanager_secret.db.arn, aws_ssm_parameter.plain.arn]
    }]
  })
}

resource "aws_iam_role_policy_attachment" "task" {
  role       = aws_iam_role.task.name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy"
}

resource "aws_iam_openid_connect_provider" "ci" {
  url            = "https://tokens.example.com"
  client_id_list = local.two ? ["a", "b"] : ["a"]
}

resource "aws_cloudwatch_log_group" "app" {
  name              = "/ecs/app"
  retention_in_days = 7 * var.step
}

resource "aws_cloudwatch_log_group" "classed" {
  name            = "/ecs/classed"
  log_group_class = "INFREQUENT_ACCESS"
}

resource "aws_cloudwatch_log_group" "keyed" {
  name       = "/ecs/keyed"
  kms_key_id = "arn:aws:kms:us-east-1:000000000000:key/11111111-2222-3333-4444-555555555555"
}

resource "aws_cloudwatch_log_stream" "app" {
  name           = "s"
  log_group_name = aws_cloudwatch_log_group.app.name
}

resource "aws_ssm_parameter" "plain" {
  name        = "/shop/plain"
  type        = "String"
  value       = "v${var.step}"
  description = "step ${var.step}"
}

resource "aws_ssm_parameter" "secure" {
  name   = "/shop/secure"
  type   = "SecureString"
  value  = "v${var.step}"
  tier   = "Advanced"
  key_id = "alias/shop"
}

resource "aws_secretsmanager_secret" "db" {
  name                    = "shop/db"
  description             = "step ${var.step}"
  recovery_window_in_days = 0
}

resource "aws_secretsmanager_secret" "kept" {
  name_prefix = "kept"
  kms_key_id  = "alias/shop"
}

resource "aws_secretsmanager_secret_version" "db" {
  secret_id = aws_secretsmanager_secret.db.id
  secret_string = jsonencode({
    password = "p${var.step}"
  })
}

resource "aws_security_group" "lb" {
  name   = "lb"
  vpc_id = local.vpc
  ingress {
    from_port        = 80
    to_port          = local.two ? 9000 : 8999
    protocol         = "tcp"
    cidr_blocks      = ["0.0.0.0/0"]
    ipv6_cidr_blocks = ["::/0"]
    description      = "web"
  }
  egress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_security_group" "task" {
  name_prefix            = "task-"
  vpc_id                 = local.vpc
  revoke_rules_on_delete = true
  ingress {
    from_port       = 8080
    to_port         = 8080
    protocol        = "tcp"
    security_groups = [aws_security_group.lb.id]
  }
  ingress {
    from_port = 0
    to_port   = 0
    protocol  = "-1"
    self      = true
  }
  egress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_security_group" "old" {
  name = "old style"
}

resource "aws_security_group_rule" "cidr" {
  type              = "ingress"
  security_group_id = aws_security_group.old.id
  from_port         = 22
  to_port           = 22
  protocol          = "tcp"
  cidr_blocks       = ["10.0.0.0/8", "192.168.0.0/16"]
  description       = "step ${var.step}"
}

resource "aws_security_group_rule" "peer" {
  type                     = "ingress"
  security_group_id        = aws_security_group.old.id
  from_port                = 0
  to_port                  = 65535
  protocol                 = "tcp"
  source_security_group_id = aws_security_group.lb.id
}

resource "aws_security_group_rule" "out" {
  type              = "egress"
  security_group_id = aws_security_group.old.id
  from_port         = 0
  to_port           = 0
  protocol          = "-1"
  cidr_blocks       = ["0.0.0.0/0"]
}

resource "aws_security_group" "new" {
  name   = "new"
  vpc_id = local.vpc
}

resource "aws_vpc_security_group_ingress_rule" "cidr" {
  security_group_id = aws_security_group.new.id
  from_port         = 80
  to_port           = 79 + var.step
  ip_protocol       = "tcp"
  cidr_ipv4         = "10.0.0.0/8"
}

resource "aws_vpc_security_group_ingress_rule" "peer" {
  security_group_id            = aws_security_group.new.id
  from_port                    = 81
  to_port                      = 81
  ip_protocol                  = "tcp"
  referenced_security_group_id = aws_security_group.lb.id
}

resource "aws_vpc_security_group_egress_rule" "out" {
  security_group_id = aws_security_group.new.id
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}

resource "aws_acm_certificate" "imported" {
  private_key      = file("key.pem")
  certificate_body = file("cert.pem")
}

resource "aws_lb" "web" {
  name            = "web"
  subnets         = local.subnets
  security_groups = [aws_security_group.lb.id]
  idle_timeout    = 60 * var.step
  ip_address_type = var.step == 1 ? "ipv4" : "dualstack"
}

resource "aws_lb" "strict" {
  name                             = "strict"
  internal                         = true
  subnets                          = local.subnets
  drop_invalid_header_fields       = true
  enable_cross_zone_load_balancing = true
  preserve_host_header             = true
}

resource "aws_lb" "net" {
  name                             = "net"
  load_balancer_type               = "network"
  ip_address_type                  = "dualstack"
  enable_cross_zone_load_balancing = true
  subnets                          = local.subnets
}

resource "aws_lb_target_group" "web" {
  for_each             = toset(["web", "blue", "green", "cd1", "cd2"])
  name                 = each.key
  port                 = 8080
  protocol             = "HTTP"
  target_type          = "ip"
  vpc_id               = local.vpc
  deregistration_delay = var.step
  health_check {
    path              = "/healthz"
    interval          = 4 + var.step
    timeout           = 2
    healthy_threshold = 2
    matcher           = "200-299"
  }
}

resource "aws_lb_target_group" "plain" {
  name_prefix = "plain"
  port        = 80
  protocol    = "HTTP"
  vpc_id      = local.vpc
}

resource "aws_lb_target_group" "sticky" {
  name        = "sticky"
  port        = 80
  protocol    = "HTTP"
  target_type = "ip"
  vpc_id      = local.vpc
  slow_start  = 30
  stickiness {
    type            = "lb_cookie"
    cookie_duration = 600 * var.step
  }
}

resource "aws_lb_target_group" "tcp" {
  name        = "tcp"
  port        = 8080
  protocol    = "TCP"
  target_type = "ip"
  vpc_id      = local.vpc
}

resource "aws_lb_target_group_attachment" "manual" {
  target_group_arn = aws_lb_target_group.sticky.arn
  target_id        = "100.64.9.9"
  port             = 80
}

resource "aws_lb_listener" "http" {
  load_balancer_arn = aws_lb.web.arn
  port              = 80
  protocol          = "HTTP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web["web"].arn
  }
}

resource "aws_lb_listener" "redirect" {
  load_balancer_arn = aws_lb.web.arn
  port              = 80 + var.step
  protocol          = "HTTP"
  default_action {
    type = "redirect"
    redirect {
      port        = "443"
      protocol    = "HTTPS"
      status_code = "HTTP_301"
    }
  }
}

resource "aws_lb_listener" "https" {
  load_balancer_arn = aws_lb.web.arn
  port              = 443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate.imported.arn
  ssl_policy        = local.two ? "ELBSecurityPolicy-TLS13-1-2-2021-06" : "ELBSecurityPolicy-2016-08"
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "404"
    }
  }
}

resource "aws_lb_listener" "cd" {
  load_balancer_arn = aws_lb.web.arn
  port              = 8088
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web["cd1"].arn
  }
}

resource "aws_lb_listener" "tcp" {
  load_balancer_arn = aws_lb.net.arn
  port              = 7000
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.tcp.arn
  }
}

resource "aws_lb_listener_rule" "path" {
  listener_arn = aws_lb_listener.http.arn
  priority     = 10 * var.step
  action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.plain.arn
  }
  condition {
    path_pattern {
      values = ["/v${var.step}/*"]
    }
  }
  condition {
    host_header {
      values = ["shop.example.com"]
    }
  }
}

resource "aws_lb_listener_rule" "shift" {
  listener_arn = aws_lb_listener.http.arn
  priority     = 100
  action {
    type = "forward"
    forward {
      target_group {
        arn    = aws_lb_target_group.web["blue"].arn
        weight = 100
      }
      target_group {
        arn    = aws_lb_target_group.web["green"].arn
        weight = 0
      }
    }
  }
  condition {
    http_header {
      http_header_name = "x-app"
      values           = ["shift"]
    }
  }
  lifecycle {
    ignore_changes = [action]
  }
}

resource "aws_service_discovery_http_namespace" "mesh" {
  name = "mesh"
}

resource "aws_service_discovery_private_dns_namespace" "local" {
  name        = "shop.local"
  vpc         = local.vpc
  description = "step ${var.step}"
}

resource "aws_service_discovery_service" "api" {
  name = "api"
  dns_config {
    namespace_id   = aws_service_discovery_private_dns_namespace.local.id
    routing_policy = "MULTIVALUE"
    dns_records {
      ttl  = 10 * var.step
      type = "A"
    }
  }
  health_check_custom_config {
    failure_threshold = 1
  }
}

resource "aws_service_discovery_service" "manual" {
  name         = "manual"
  namespace_id = aws_service_discovery_http_namespace.mesh.id
}

resource "aws_service_discovery_instance" "manual" {
  instance_id = "one"
  service_id  = aws_service_discovery_service.manual.id
  attributes = {
    AWS_INSTANCE_IPV4 = "100.64.9.${var.step}"
  }
}

resource "aws_ecs_cluster" "main" {
  name = "main"
  setting {
    name  = "containerInsights"
    value = local.two ? "enhanced" : "enabled"
  }
  service_connect_defaults {
    namespace = aws_service_discovery_http_namespace.mesh.arn
  }
  configuration {
    execute_command_configuration {
      logging = "OVERRIDE"
      log_configuration {
        cloud_watch_log_group_name = aws_cloudwatch_log_group.app.name
      }
    }
  }
}

resource "aws_ecs_cluster_capacity_providers" "main" {
  cluster_name       = aws_ecs_cluster.main.name
  capacity_providers = ["FARGATE", "FARGATE_SPOT"]
  default_capacity_provider_strategy {
    capacity_provider = "FARGATE"
    base              = 1
    weight            = var.step
  }
}

resource "aws_ecs_capacity_provider" "group" {
  name = "group"
  auto_scaling_group_provider {
    auto_scaling_group_arn = "arn:aws:autoscaling:us-east-1:000000000000:autoScalingGroup:11111111-2222-3333-4444-555555555555:autoScalingGroupName/hosts"
    managed_scaling {
      status          = "ENABLED"
      target_capacity = 50 * var.step
    }
  }
}

resource "aws_ecs_account_setting_default" "insights" {
  name  = "containerInsights"
  value = "enabled"
}

resource "aws_ecs_task_definition" "app" {
  depends_on               = [aws_iam_role_policy.secrets, aws_iam_role_policy_attachment.task]
  family                   = "app"
  network_mode             = "awsvpc"
  requires_compatibilities = ["FARGATE"]
  cpu                      = 256
  memory                   = 512
  execution_role_arn       = aws_iam_role.task.arn
  task_role_arn            = aws_iam_role.task.arn
  runtime_platform {
    operating_system_family = "LINUX"
    cpu_architecture        = "X86_64"
  }
  volume {
    name = "tmp"
  }
  container_definitions = jsonencode([{
    name  = "app"
    image = var.image
    portMappings = [{
      name          = "http"
      containerPort = 8080
      appProtocol   = "http"
    }]
    environment = [{
      name  = "B"
      value = "1"
      }, {
      name  = "A"
      value = ""
    }]
    secrets = [{
      name      = "DB"
      valueFrom = "${aws_secretsmanager_secret_version.db.secret_id}:password::"
      }, {
      name      = "P"
      valueFrom = aws_ssm_parameter.plain.arn
    }]
    mountPoints = [{
      sourceVolume  = "tmp"
      containerPath = "/tmp"
    }]
    logConfiguration = {
      logDriver = "awslogs"
      options = {
        awslogs-group         = aws_cloudwatch_log_group.app.name
        awslogs-region        = "us-east-1"
        awslogs-stream-prefix = "app"
      }
    }
  }])
}

resource "aws_ecs_task_definition" "bridge" {
  family = "bridge"
  container_definitions = jsonencode([{
    name   = "app"
    image  = var.image
    memory = 32
    portMappings = [{
      containerPort = 8080
    }]
  }])
}

resource "aws_ecs_task_definition" "rich" {
  family                   = "rich"
  network_mode             = "awsvpc"
  requires_compatibilities = ["FARGATE"]
  cpu                      = 512
  memory                   = 1024
  ephemeral_storage {
    size_in_gib = 30
  }
  volume {
    name = "data"
    efs_volume_configuration {
      file_system_id     = "fs-12345678"
      transit_encryption = "ENABLED"
    }
  }
  container_definitions = jsonencode([{
    name  = "app"
    image = "app"
    healthCheck = {
      command = ["CMD-SHELL", "true"]
    }
    linuxParameters = {
      initProcessEnabled = true
      capabilities = {
        drop = ["ALL"]
      }
    }
    ulimits = [{
      name      = "nofile"
      softLimit = 1024
      hardLimit = 4096
    }]
    readonlyRootFilesystem = false
    privileged             = false
    command                = []
    restartPolicy = {
      enabled = true
    }
    dependsOn = [{
      containerName = "log"
      condition     = "START"
    }]
    logConfiguration = {
      logDriver = "awsfirelens"
    }
    }, {
    name  = "log"
    image = "log"
    user  = "0"
    firelensConfiguration = {
      type = "fluentbit"
    }
  }])
}

resource "aws_ecs_service" "web" {
  name                              = "web"
  cluster                           = aws_ecs_cluster.main.id
  task_definition                   = aws_ecs_task_definition.app.arn
  desired_count                     = 1
  launch_type                       = "FARGATE"
  wait_for_steady_state             = true
  health_check_grace_period_seconds = 30
  propagate_tags                    = "SERVICE"
  enable_execute_command            = true
  deployment_circuit_breaker {
    enable   = true
    rollback = true
  }
  network_configuration {
    subnets          = local.subnets
    security_groups  = [aws_security_group.task.id]
    assign_public_ip = true
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web["web"].arn
    container_name   = "app"
    container_port   = 8080
  }
  depends_on = [aws_lb_listener.http]
  timeouts {
    create = "3m"
    update = "3m"
    delete = "3m"
  }
}

resource "aws_ecs_service" "connect" {
  name                  = "connect"
  cluster               = aws_ecs_cluster_capacity_providers.main.cluster_name
  task_definition       = aws_ecs_task_definition.app.arn
  desired_count         = 1
  wait_for_steady_state = true
  capacity_provider_strategy {
    capacity_provider = "FARGATE_SPOT"
    weight            = 1
  }
  network_configuration {
    subnets = local.subnets
  }
  service_registries {
    registry_arn = aws_service_discovery_service.api.arn
  }
  alarms {
    alarm_names = [aws_cloudwatch_metric_alarm.math.alarm_name]
    enable      = true
    rollback    = true
  }
  service_connect_configuration {
    enabled   = true
    namespace = aws_service_discovery_http_namespace.mesh.arn
    service {
      port_name      = "http"
      discovery_name = "connect"
      client_alias {
        port     = 80
        dns_name = "connect"
      }
    }
  }
  timeouts {
    create = "3m"
    update = "3m"
    delete = "3m"
  }
}

resource "aws_ecs_service" "shift" {
  name                  = "shift"
  cluster               = aws_ecs_cluster.main.id
  task_definition       = aws_ecs_task_definition.app.arn
  desired_count         = 1
  launch_type           = "FARGATE"
  wait_for_steady_state = true
  sigint_rollback       = true
  deployment_configuration {
    strategy             = "BLUE_GREEN"
    bake_time_in_minutes = 0
  }
  network_configuration {
    subnets         = local.subnets
    security_groups = [aws_security_group.task.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web["blue"].arn
    container_name   = "app"
    container_port   = 8080
    advanced_configuration {
      alternate_target_group_arn = aws_lb_target_group.web["green"].arn
      production_listener_rule   = aws_lb_listener_rule.shift.arn
      role_arn                   = local.role
    }
  }
  timeouts {
    create = "3m"
    update = "3m"
    delete = "3m"
  }
}

resource "aws_ecs_service" "cd" {
  name            = "cd"
  cluster         = aws_ecs_cluster.main.id
  task_definition = aws_ecs_task_definition.app.arn
  desired_count   = var.step - 1
  launch_type     = "FARGATE"
  deployment_controller {
    type = "CODE_DEPLOY"
  }
  network_configuration {
    subnets         = local.subnets
    security_groups = [aws_security_group.task.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web["cd1"].arn
    container_name   = "app"
    container_port   = 8080
  }
  depends_on = [aws_lb_listener.cd]
  lifecycle {
    ignore_changes = [task_definition]
  }
  timeouts {
    delete = "3m"
  }
}

resource "aws_ecs_service" "bridge" {
  name            = "bridge"
  cluster         = "default"
  task_definition = aws_ecs_task_definition.bridge.arn
  desired_count   = 1
  ordered_placement_strategy {
    type  = "binpack"
    field = "memory"
  }
  placement_constraints {
    type = "distinctInstance"
  }
  timeouts {
    delete = "3m"
  }
}

resource "aws_ecs_service" "daemon" {
  name                = "daemon"
  cluster             = "default"
  task_definition     = aws_ecs_task_definition.bridge.arn
  scheduling_strategy = "DAEMON"
  timeouts {
    delete = "3m"
  }
}

resource "aws_codedeploy_app" "shop" {
  name             = "shop"
  compute_platform = "ECS"
}

resource "aws_codedeploy_deployment_group" "shop" {
  app_name               = aws_codedeploy_app.shop.name
  deployment_group_name  = "shop"
  service_role_arn       = local.role
  deployment_config_name = "CodeDeployDefault.ECSAllAtOnce"
  auto_rollback_configuration {
    enabled = true
    events  = ["DEPLOYMENT_FAILURE"]
  }
  blue_green_deployment_config {
    deployment_ready_option {
      action_on_timeout = "CONTINUE_DEPLOYMENT"
    }
    terminate_blue_instances_on_deployment_success {
      action                           = "TERMINATE"
      termination_wait_time_in_minutes = var.step
    }
  }
  deployment_style {
    deployment_option = "WITH_TRAFFIC_CONTROL"
    deployment_type   = "BLUE_GREEN"
  }
  ecs_service {
    cluster_name = aws_ecs_cluster.main.name
    service_name = aws_ecs_service.cd.name
  }
  load_balancer_info {
    target_group_pair_info {
      prod_traffic_route {
        listener_arns = [aws_lb_listener.cd.arn]
      }
      target_group {
        name = aws_lb_target_group.web["cd1"].name
      }
      target_group {
        name = aws_lb_target_group.web["cd2"].name
      }
    }
  }
}

resource "aws_appautoscaling_target" "bridge" {
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = "service/default/${aws_ecs_service.bridge.name}"
  min_capacity       = 1
  max_capacity       = var.step
}

resource "aws_appautoscaling_policy" "cpu" {
  name               = "cpu"
  policy_type        = "TargetTrackingScaling"
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = aws_appautoscaling_target.bridge.resource_id
  target_tracking_scaling_policy_configuration {
    target_value = 60 + var.step
    predefined_metric_specification {
      predefined_metric_type = "ECSServiceAverageMemoryUtilization"
    }
  }
}

resource "aws_appautoscaling_policy" "step" {
  name               = "step"
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = aws_appautoscaling_target.bridge.resource_id
  step_scaling_policy_configuration {
    adjustment_type         = "ChangeInCapacity"
    cooldown                = 60 * var.step
    metric_aggregation_type = "Maximum"
    step_adjustment {
      metric_interval_lower_bound = 0
      scaling_adjustment          = 1
    }
  }
}

resource "aws_appautoscaling_scheduled_action" "night" {
  name               = "night"
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = aws_appautoscaling_target.bridge.resource_id
  schedule           = "cron(0 ${var.step} 1 1 ? *)"
  scalable_target_action {
    min_capacity = 0
    max_capacity = 0
  }
}

resource "aws_cloudwatch_metric_alarm" "cpu" {
  alarm_name          = "cpu"
  namespace           = "AWS/ECS"
  metric_name         = "CPUUtilization"
  statistic           = "Average"
  period              = 60
  evaluation_periods  = 2
  threshold           = 80 + var.step
  comparison_operator = "GreaterThanThreshold"
  dimensions = {
    ClusterName = "default"
    ServiceName = "bridge"
  }
  alarm_actions = [aws_appautoscaling_policy.step.arn, "arn:aws:sns:us-east-1:000000000000:ops"]
}

resource "aws_cloudwatch_metric_alarm" "math" {
  alarm_name          = "math"
  evaluation_periods  = 1
  threshold           = var.step
  comparison_operator = "GreaterThanThreshold"
  treat_missing_data  = "notBreaching"
  metric_query {
    id          = "e"
    expression  = "m*2"
    return_data = true
  }
  metric_query {
    id = "m"
    metric {
      namespace   = "shop"
      metric_name = "Errors"
      period      = 60
      stat        = "Sum"
    }
  }
}

resource "aws_cloudwatch_composite_alarm" "any" {
  alarm_name = "any"
  alarm_rule = "ALARM(${aws_cloudwatch_metric_alarm.math.alarm_name})"
}

output "url" {
  value = "http://${aws_lb.web.dns_name}"
}
