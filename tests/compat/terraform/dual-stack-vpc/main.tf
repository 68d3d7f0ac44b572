# A dual-stack VPC, and one that gets IPv6 in the second step.
variable "step" {
  default = 1
}

resource "aws_vpc" "main" {
  cidr_block                       = "10.60.0.0/16"
  assign_generated_ipv6_cidr_block = true
}

resource "aws_vpc_ipv6_cidr_block_association" "second" {
  vpc_id                           = aws_vpc.main.id
  assign_generated_ipv6_cidr_block = true
}

resource "aws_subnet" "private" {
  vpc_id                                         = aws_vpc.main.id
  cidr_block                                     = "10.60.1.0/24"
  ipv6_cidr_block                                = cidrsubnet(aws_vpc.main.ipv6_cidr_block, 8, var.step)
  assign_ipv6_address_on_creation                = true
  enable_dns64                                   = true
  enable_resource_name_dns_aaaa_record_on_launch = true
}

resource "aws_egress_only_internet_gateway" "out" {
  vpc_id = aws_vpc.main.id
  tags   = { Step = var.step }
}

resource "aws_route_table" "private" {
  vpc_id = aws_vpc.main.id
  route {
    ipv6_cidr_block        = "::/0"
    egress_only_gateway_id = aws_egress_only_internet_gateway.out.id
  }
}

resource "aws_route" "out" {
  route_table_id              = aws_vpc.main.main_route_table_id
  destination_ipv6_cidr_block = "::/0"
  egress_only_gateway_id      = aws_egress_only_internet_gateway.out.id
}

resource "aws_default_network_acl" "main" {
  default_network_acl_id = aws_vpc.main.default_network_acl_id
  subnet_ids             = [aws_subnet.private.id]
  egress {
    rule_no         = 101
    action          = "allow"
    protocol        = "-1"
    from_port       = 0
    to_port         = 0
    ipv6_cidr_block = "::/0"
  }
}

resource "aws_security_group" "ping" {
  vpc_id = aws_vpc.main.id
  egress = []
  ingress {
    protocol         = "icmpv6"
    from_port        = 128
    to_port          = -1
    ipv6_cidr_blocks = [aws_vpc.main.ipv6_cidr_block]
  }
}

resource "aws_vpc_security_group_ingress_rule" "by_number" {
  security_group_id = aws_vpc.main.default_security_group_id
  ip_protocol       = "58"
  from_port         = -1
  to_port           = -1
  cidr_ipv6         = "::/0"
}

resource "aws_vpc" "later" {
  cidr_block                       = "10.61.0.0/16"
  assign_generated_ipv6_cidr_block = var.step > 1
}

resource "aws_subnet" "later" {
  vpc_id          = aws_vpc.later.id
  cidr_block      = "10.61.1.0/24"
  ipv6_cidr_block = var.step > 1 ? cidrsubnet(aws_vpc.later.ipv6_cidr_block, 8, 1) : null
}

resource "aws_security_group" "only_ipv4" {
  vpc_id = aws_vpc.later.id
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

output "imports" {
  value = {
    "aws_egress_only_internet_gateway.out" = aws_egress_only_internet_gateway.out.id
    "aws_subnet.private"                   = aws_subnet.private.id
    "aws_vpc.later"                        = aws_vpc.later.id
  }
}
