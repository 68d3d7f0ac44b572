# Empty values and ICMP wildcards, which must read back as given or no plan is ever empty.
locals {
  empty = {
    labels = {
      dockerLabels = {}
    }
    secret-options = {
      logConfiguration = {
        logDriver     = "json-file"
        secretOptions = []
      }
    }
    log-options = {
      logConfiguration = {
        logDriver = "json-file"
        options   = {}
      }
    }
    capabilities = {
      linuxParameters = {
        capabilities = {
          add  = []
          drop = ["ALL"]
        }
      }
    }
    tmpfs = {
      linuxParameters = {
        initProcessEnabled = true
        tmpfs              = []
      }
    }
  }
}

resource "aws_ecs_task_definition" "empty" {
  for_each = local.empty
  family   = each.key
  container_definitions = jsonencode([merge({
    name   = "app"
    image  = "app"
    memory = 32
  }, each.value)])
}

resource "aws_security_group" "icmp_any" {
  name = "icmp-any"
  ingress {
    protocol    = "icmp"
    from_port   = -1
    to_port     = -1
    cidr_blocks = ["10.0.0.0/8"]
  }
}
