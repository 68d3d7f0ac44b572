# The settings that all Nomad agents of the benchmark share. nomad.rs adds each host's addresses and paths.
# Nomad must contact nothing but the other two hosts and its own Docker engine.

disable_update_check        = true
disable_anonymous_signature = true

server {
  enabled          = true
  bootstrap_expect = 3

  # As Berth and Swarm place a service's tasks. The default is binpack.
  default_scheduler_config {
    scheduler_algorithm = "spread"
  }
}

client {
  enabled           = true
  network_interface = "eth0"

  # Virtual machines often report no clock speed.
  cpu_total_compute = 8000

  # The results must not depend on how full this machine's disk is.
  gc_disk_usage_threshold  = 100
  gc_inode_usage_threshold = 100

  options = {
    # The cloud fingerprinters query the metadata address. The allowlist also excludes those of later versions.
    "fingerprint.allowlist" = "arch,cgroup,cpu,host,memory,network,nomad,signal,storage"
    "fingerprint.denylist"  = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist"      = "docker"
  }
}

vault {
  enabled = false
}
