# A worker on Berth, with a queue and a database on AWS. See docs/aws/terraform.md.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.0" }
  }
}

variable "image" {
  type = string
}

variable "issuer" {
  description = "The issuer of `berth federation describe`"
  type        = string
}

variable "hosts_cidr" {
  description = "The addresses of Berth's hosts, as the database sees them"
  type        = string
}

variable "aws_region" {
  default = "eu-west-1"
}

variable "aws_endpoint" {
  description = "The URL of a mock of AWS"
  type        = string
  default     = null
}

# Berth, from `berth env --services`.
provider "aws" {}

# AWS. The environment sends every service that Berth also has to Berth, so those need an endpoint here.
provider "aws" {
  alias   = "cloud"
  profile = "aws"
  region  = var.aws_region
  endpoints {
    ec2 = coalesce(var.aws_endpoint, "https://ec2.${var.aws_region}.amazonaws.com")
    sts = coalesce(var.aws_endpoint, "https://sts.${var.aws_region}.amazonaws.com")
  }
}

# Requests to an explicit endpoint are signed for the block's region, and that of IAM is us-east-1.
provider "aws" {
  alias   = "global"
  profile = "aws"
  region  = "us-east-1"
  endpoints {
    iam = coalesce(var.aws_endpoint, "https://iam.amazonaws.com")
    sts = coalesce(var.aws_endpoint, "https://sts.us-east-1.amazonaws.com")
  }
}

data "aws_caller_identity" "berth" {}

module "aws" {
  source     = "./aws"
  providers  = { aws = aws.cloud, aws.global = aws.global }
  issuer     = var.issuer
  hosts_cidr = var.hosts_cidr
  # Each role names the other, so one ARN cannot be a reference.
  task_role_arn = "arn:aws:iam::${data.aws_caller_identity.berth.account_id}:role/worker"
}

resource "aws_iam_role" "worker" {
  name = "worker"
  tags = { "berth:aws-role" = module.aws.role_arn }
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ecs-tasks.amazonaws.com" } }]
  })
}

# The worker needs nothing of Berth's API.
resource "aws_iam_role_policy_attachment" "worker" {
  role       = aws_iam_role.worker.name
  policy_arn = "arn:aws:iam::aws:policy/AWSDenyAll"
}

resource "aws_ecs_task_definition" "worker" {
  family        = "worker"
  task_role_arn = aws_iam_role.worker.arn
  depends_on    = [aws_iam_role_policy_attachment.worker]
  container_definitions = jsonencode([{
    name   = "worker"
    image  = var.image
    memory = 256
    environment = [
      { name = "AWS_DEFAULT_REGION", value = var.aws_region },
      { name = "AWS_REGION", value = var.aws_region },
      { name = "DATABASE_HOST", value = module.aws.database_host },
      { name = "DATABASE_SECRET_ARN", value = module.aws.database_secret_arn },
      { name = "QUEUE_URL", value = module.aws.queue_url },
    ]
  }])
}

resource "aws_ecs_service" "worker" {
  name            = "worker"
  cluster         = "default"
  task_definition = aws_ecs_task_definition.worker.arn
  desired_count   = 1
}
