# A listener and a rule with logins, whose secret and settings change. Nothing contacts the provider.
variable "step" {
  type    = number
  default = 1
}

locals {
  issuer = "https://id.invalid"
}

resource "aws_acm_certificate" "app" {
  private_key      = file("key.pem")
  certificate_body = file("cert.pem")
}

data "aws_subnets" "all" {}

resource "aws_lb" "app" {
  name    = "app"
  subnets = data.aws_subnets.all.ids
}

resource "aws_lb_listener" "app" {
  load_balancer_arn = aws_lb.app.arn
  port              = 18443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate.app.arn
  default_action {
    type = "authenticate-oidc"
    authenticate_oidc {
      issuer                 = local.issuer
      authorization_endpoint = "${local.issuer}/auth"
      token_endpoint         = "${local.issuer}/token"
      user_info_endpoint     = "${local.issuer}/me"
      client_id              = "app"
      client_secret          = "secret-${var.step}"
    }
  }
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "200"
    }
  }
}

resource "aws_lb_listener_rule" "app" {
  listener_arn = aws_lb_listener.app.arn
  condition {
    path_pattern {
      values = ["/api/*"]
    }
  }
  action {
    type = "authenticate-oidc"
    authenticate_oidc {
      issuer                 = local.issuer
      authorization_endpoint = "${local.issuer}/auth"
      token_endpoint         = "${local.issuer}/token"
      user_info_endpoint     = "${local.issuer}/me"
      client_id              = "app"
      client_secret          = "secret-${var.step}"

      on_unauthenticated_request          = "deny"
      session_timeout                     = 3600 * var.step
      authentication_request_extra_params = { prompt = "consent" }
    }
  }
  action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "200"
    }
  }
}
