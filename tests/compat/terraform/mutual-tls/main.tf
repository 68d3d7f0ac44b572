# A trust store with a revocation list, and two listeners that swap their modes.
variable "files" {
  type = map(string)
}

variable "step" {
  type    = number
  default = 1
}

output "imports" {
  value = { "aws_lb_listener.api[0]" = aws_lb_listener.api[0].arn }
}

resource "aws_s3_bucket" "pki" {
  bucket = "pki"
}

resource "aws_s3_object" "file" {
  for_each = var.files
  bucket   = aws_s3_bucket.pki.bucket
  key      = each.key
  content  = each.value
}

resource "aws_lb_trust_store" "clients" {
  name                             = "clients"
  ca_certificates_bundle_s3_bucket = aws_s3_bucket.pki.bucket
  ca_certificates_bundle_s3_key    = aws_s3_object.file[var.step == 1 ? "middle" : "root"].key
  tags                             = { Step = var.step }
}

data "aws_lb_trust_store" "clients" {
  name = aws_lb_trust_store.clients.name
}

resource "aws_lb_trust_store_revocation" "clients" {
  count                 = var.step
  trust_store_arn       = aws_lb_trust_store.clients.arn
  revocations_s3_bucket = aws_s3_bucket.pki.bucket
  revocations_s3_key    = aws_s3_object.file["revoked"].key
}

resource "aws_acm_certificate" "api" {
  private_key      = file("key.pem")
  certificate_body = file("cert.pem")
}

data "aws_subnets" "all" {}

resource "aws_lb" "api" {
  name    = "api"
  subnets = data.aws_subnets.all.ids
}

resource "aws_lb_listener" "api" {
  count             = 2
  load_balancer_arn = aws_lb.api.arn
  port              = 18443 + count.index
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate.api.arn
  mutual_authentication {
    mode            = count.index + 1 == var.step ? "passthrough" : "verify"
    trust_store_arn = count.index + 1 == var.step ? null : aws_lb_trust_store.clients.arn
  }
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "200"
    }
  }
}
