//! Docker images of real software, which `tools/software-images.sh` builds from Debian's packages. Each image also has
//! a shell.

use anyhow::Result;

use super::fleet::Fleet;
use super::hosts::copy_images;
use super::requirement::{require, require_docker, script};

/// PostgreSQL on port 5432. Needs `POSTGRES_PASSWORD`, and keeps its data in `/var/lib/postgresql/data`.
pub const POSTGRES: &str = "berth-postgres:1";
/// Redis on port 6379, with its data in `/data`.
pub const REDIS: &str = "berth-redis:1";
/// nginx on port 80, with Debian's configuration.
pub const NGINX: &str = "berth-nginx:1";
/// The Python application of `deploy/examples/shop`. Listens on port 8000 after `START_SECONDS`, by default 20.
/// `GET /` needs no database.
pub const SHOP: &str = "berth-shop:1";
/// gunicorn and Flask, without an application. It starts in `/app`.
pub const GUNICORN: &str = "berth-gunicorn:1";
/// PostgreSQL, Patroni, etcd and HAProxy, for `deploy/examples/patroni`.
pub const PATRONI: &str = "berth-patroni:1";

/// Returns whether the machine's Docker daemon has these images. Builds them if they are missing or out of date.
pub fn require_software(images: &[&str]) -> bool {
    let names: Vec<&str> =
        images.iter().map(|image| image.trim_start_matches("berth-").trim_end_matches(":1")).collect();
    require_docker()
        && require("images from Debian's packages (`tools/software-images.sh`)", || {
            script("software-images.sh", &names).is_some()
        })
}

// === impl Fleet ===

impl Fleet {
    /// Copies images from the machine's Docker daemon to the Docker daemon of every agent.
    pub fn load_images(&self, images: &[&str]) -> Result<()> {
        (0..self.agents()).try_for_each(|agent| copy_images(images, &self.engine(agent)))
    }
}
