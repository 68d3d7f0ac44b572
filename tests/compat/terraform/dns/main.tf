# Hosted zones, records of each kind, and a certificate with DNS validation on an HTTPS listener.
provider "aws" {
  default_tags {
    tags = { Team = "shop" }
  }
}

variable "step" {
  default = 1
}

resource "aws_vpc" "main" {
  count      = 2
  cidr_block = "10.${count.index}.0.0/16"
}

resource "aws_subnet" "main" {
  count             = 2
  vpc_id            = aws_vpc.main[0].id
  cidr_block        = "10.0.${count.index}.0/24"
  availability_zone = ["us-east-1a", "us-east-1b"][count.index]
}

resource "aws_route53_zone" "public" {
  name          = "shop.test"
  comment       = "step ${var.step}"
  force_destroy = true
  tags          = { Step = var.step }
}

resource "aws_route53_zone" "private" {
  name = "internal.shop.test"
  dynamic "vpc" {
    for_each = slice(aws_vpc.main, 0, var.step)
    content {
      vpc_id = vpc.value.id
    }
  }
}

data "aws_route53_zone" "public" {
  name       = "shop.test."
  depends_on = [aws_route53_zone.public]
}

resource "aws_route53_record" "plain" {
  for_each = {
    A     = ["db", "192.0.2.1", "192.0.2.${var.step + 1}"]
    AAAA  = ["db", "2001:db8::1"]
    CAA   = ["", "0 issue \"letsencrypt.org\""]
    CNAME = ["*", "db.internal.shop.test"]
    MX    = ["", "10 mail.shop.test"]
    NS    = ["lab", "ns.lab.test."]
    SRV   = ["_sip._tcp", "1 2 5060 sip.shop.test"]
    TXT   = ["", "v=spf1 <&> -all", "first\"\"second"]
  }
  zone_id = aws_route53_zone.private.zone_id
  name    = each.value[0]
  type    = each.key
  ttl     = 60 * var.step
  records = slice(each.value, 1, length(each.value))
}

resource "aws_route53_record" "weighted" {
  for_each       = { blue = 2 - var.step, green = var.step }
  zone_id        = aws_route53_zone.public.zone_id
  name           = "api"
  type           = "CNAME"
  ttl            = 5
  set_identifier = each.key
  records        = ["${each.key}.shop.test"]
  weighted_routing_policy {
    weight = each.value
  }
}

resource "aws_route53_record" "apex" {
  zone_id = aws_route53_zone.public.zone_id
  name    = "shop.test"
  type    = "A"
  alias {
    name                   = aws_lb.main.dns_name
    zone_id                = aws_lb.main.zone_id
    evaluate_target_health = true
  }
}

resource "aws_acm_certificate" "main" {
  domain_name               = "shop.test"
  subject_alternative_names = ["*.shop.test"]
  validation_method         = "DNS"
  key_algorithm             = "RSA_2048"
  tags                      = { Step = var.step }
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_route53_record" "validation" {
  for_each        = { for option in aws_acm_certificate.main.domain_validation_options : option.domain_name => option if option.domain_name == "shop.test" }
  allow_overwrite = true
  zone_id         = aws_route53_zone.public.zone_id
  name            = each.value.resource_record_name
  type            = each.value.resource_record_type
  records         = [each.value.resource_record_value]
  ttl             = 60
}

resource "aws_acm_certificate_validation" "main" {
  certificate_arn         = aws_acm_certificate.main.arn
  validation_record_fqdns = [for record in aws_route53_record.validation : record.fqdn]
}

resource "aws_security_group" "https" {
  vpc_id = aws_vpc.main[0].id
  ingress {
    protocol    = "tcp"
    from_port   = 443
    to_port     = 443
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_lb" "main" {
  name            = "dns"
  subnets         = aws_subnet.main[*].id
  security_groups = [aws_security_group.https.id]
}

resource "aws_lb_listener" "https" {
  load_balancer_arn = aws_lb.main.arn
  port              = 443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate_validation.main.certificate_arn
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      message_body = "hello"
      status_code  = "200"
    }
  }
}

output "name_servers" {
  value = data.aws_route53_zone.public.name_servers
}
