# The part on AWS: a queue, a database in a VPC of its own, and the role that the worker assumes.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", configuration_aliases = [aws.global] }
  }
}

variable "issuer" { type = string }
variable "hosts_cidr" { type = string }
variable "task_role_arn" { type = string }

resource "aws_sqs_queue" "orders" {
  name = "orders"
}

# Connect this VPC to the network of Berth's hosts, for example with a VPN.
resource "aws_vpc" "database" {
  cidr_block = "10.200.0.0/16"
}

data "aws_availability_zones" "all" {}

resource "aws_subnet" "database" {
  count             = 2
  vpc_id            = aws_vpc.database.id
  cidr_block        = cidrsubnet(aws_vpc.database.cidr_block, 8, count.index)
  availability_zone = data.aws_availability_zones.all.names[count.index]
}

resource "aws_db_subnet_group" "orders" {
  name       = "orders"
  subnet_ids = aws_subnet.database[*].id
}

resource "aws_security_group" "database" {
  name   = "database"
  vpc_id = aws_vpc.database.id
  ingress {
    protocol    = "tcp"
    from_port   = 5432
    to_port     = 5432
    cidr_blocks = [var.hosts_cidr]
  }
}

resource "aws_db_instance" "orders" {
  identifier                  = "orders"
  engine                      = "postgres"
  instance_class              = "db.t4g.micro"
  allocated_storage           = 20
  username                    = "orders"
  manage_master_user_password = true
  db_subnet_group_name        = aws_db_subnet_group.orders.name
  vpc_security_group_ids      = [aws_security_group.database.id]
  final_snapshot_identifier   = "orders-final"
}

resource "aws_iam_openid_connect_provider" "berth" {
  provider       = aws.global
  url            = var.issuer
  client_id_list = ["sts.amazonaws.com"]
}

resource "aws_iam_role" "worker" {
  provider = aws.global
  name     = "berth-worker"
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRoleWithWebIdentity"
      Principal = { Federated = aws_iam_openid_connect_provider.berth.arn }
      Condition = {
        StringEquals = {
          "${trimprefix(var.issuer, "https://")}:aud" = "sts.amazonaws.com"
          "${trimprefix(var.issuer, "https://")}:sub" = var.task_role_arn
        }
      }
    }]
  })
}

resource "aws_iam_role_policy" "worker" {
  provider = aws.global
  role     = aws_iam_role.worker.name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = ["sqs:ReceiveMessage", "sqs:DeleteMessage"], Resource = aws_sqs_queue.orders.arn },
      { Effect = "Allow", Action = "secretsmanager:GetSecretValue", Resource = aws_db_instance.orders.master_user_secret[0].secret_arn },
    ]
  })
}

output "role_arn" { value = aws_iam_role.worker.arn }
output "queue_url" { value = aws_sqs_queue.orders.url }
output "database_host" { value = aws_db_instance.orders.address }
output "database_secret_arn" { value = aws_db_instance.orders.master_user_secret[0].secret_arn }
