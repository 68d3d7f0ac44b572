# What public stacks put around a service: a domain with a certificate, a user for a pipeline, a bucket, and lookups.
provider "aws" {
  default_tags {
    tags = { Step = var.step }
  }
}

variable "step" {
  default = 1
}

data "aws_availability_zones" "all" {
  state = "available"
}

resource "aws_vpc" "main" {
  cidr_block           = "10.0.0.0/16"
  enable_dns_hostnames = true
}

resource "aws_subnet" "public" {
  count             = 3
  vpc_id            = aws_vpc.main.id
  cidr_block        = cidrsubnet(aws_vpc.main.cidr_block, 8, count.index)
  availability_zone = data.aws_availability_zones.all.names[count.index]
}

resource "aws_internet_gateway" "main" {
  vpc_id = aws_vpc.main.id
}

data "aws_vpc_endpoint_service" "s3" {
  service      = "s3"
  service_type = "Gateway"
}

resource "aws_vpc_endpoint" "s3" {
  vpc_id       = aws_vpc.main.id
  service_name = data.aws_vpc_endpoint_service.s3.service_name
}

resource "aws_vpc_endpoint_route_table_association" "s3" {
  vpc_endpoint_id = aws_vpc_endpoint.s3.id
  route_table_id  = aws_vpc.main.main_route_table_id
}

resource "aws_vpc_endpoint" "registry" {
  vpc_id              = aws_vpc.main.id
  service_name        = "com.amazonaws.us-east-1.ecr.dkr"
  vpc_endpoint_type   = "Interface"
  private_dns_enabled = true
  subnet_ids          = aws_subnet.public[*].id
}

resource "aws_route53_zone" "main" {
  name = "example.com"
}

data "aws_route53_zone" "main" {
  name       = "example.com."
  depends_on = [aws_route53_zone.main]
}

resource "aws_acm_certificate" "main" {
  domain_name               = "shop.example.com"
  subject_alternative_names = ["*.shop.example.com"]
  validation_method         = "DNS"
}

resource "aws_route53_record" "validation" {
  for_each        = { for option in aws_acm_certificate.main.domain_validation_options : option.domain_name => option }
  zone_id         = aws_route53_zone.main.zone_id
  allow_overwrite = true
  name            = each.value.resource_record_name
  type            = each.value.resource_record_type
  records         = [each.value.resource_record_value]
  ttl             = 60
}

resource "aws_acm_certificate_validation" "main" {
  certificate_arn         = aws_acm_certificate.main.arn
  validation_record_fqdns = [for record in aws_route53_record.validation : record.fqdn]
  timeouts {
    create = "2m"
  }
}

resource "aws_alb" "main" {
  name    = "surroundings"
  subnets = aws_subnet.public[*].id
  access_logs {
    bucket  = aws_s3_bucket.logs.id
    enabled = true
  }
}

resource "aws_alb_listener" "https" {
  load_balancer_arn = aws_alb.main.arn
  port              = 443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate_validation.main.certificate_arn
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "200"
    }
  }
}

resource "aws_route53_record" "shop" {
  zone_id = aws_route53_zone.main.zone_id
  name    = "shop"
  type    = "A"
  alias {
    name                   = aws_alb.main.dns_name
    zone_id                = aws_alb.main.zone_id
    evaluate_target_health = var.step == 1
  }
}

data "aws_elb_service_account" "main" {}

resource "aws_s3_bucket" "logs" {
  bucket_prefix = "logs-"
  force_destroy = true
}

resource "aws_s3_bucket_policy" "logs" {
  bucket = aws_s3_bucket.logs.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { AWS = data.aws_elb_service_account.main.arn }
      Action    = "s3:PutObject"
      Resource  = "${aws_s3_bucket.logs.arn}/*"
    }]
  })
}

resource "aws_s3_bucket_public_access_block" "logs" {
  bucket              = aws_s3_bucket.logs.id
  block_public_policy = true
}

resource "aws_s3_object" "environment" {
  bucket  = aws_s3_bucket.logs.id
  key     = "app.env"
  content = "STEP=${var.step}"
}

resource "aws_iam_user" "pipeline" {
  name          = "pipeline"
  force_destroy = true
}

resource "aws_iam_access_key" "pipeline" {
  user = aws_iam_user.pipeline.name
}

resource "aws_iam_policy_attachment" "pipeline" {
  name       = "pipeline"
  users      = [aws_iam_user.pipeline.name]
  policy_arn = "arn:aws:iam::aws:policy/AmazonSQSFullAccess"
}

resource "aws_sns_topic" "alerts" {
  name = "alerts"
}

resource "aws_sns_topic_subscription" "mail" {
  topic_arn = aws_sns_topic.alerts.arn
  protocol  = "email"
  endpoint  = "ops@example.com"
}

resource "aws_cloudformation_stack" "settings" {
  name = "settings"
  template_body = jsonencode({
    Resources = { Step = { Type = "AWS::SSM::Parameter", Properties = { Type = "String", Value = tostring(var.step) } } }
  })
}

data "aws_lb" "main" {
  arn = aws_alb.main.arn
}

data "aws_lb_listener" "https" {
  arn = aws_alb_listener.https.arn
}

data "aws_subnet" "first" {
  id = aws_subnet.public[0].id
}

data "aws_acm_certificate" "main" {
  domain     = "shop.example.com"
  depends_on = [aws_acm_certificate_validation.main]
}

data "aws_canonical_user_id" "own" {}
