//! Removes the containers of a dev cluster with the `docker` command. Other containers are not touched.

use std::process::{Command, Output};

use crate::failure::Failure;
use crate::names::short;

/// The Docker label with which an agent marks its containers.
const LABEL: &str = "berth.container-instance";

/// Removes every container of these container instances, together with its volumes. Returns the number of containers.
pub(super) fn remove(instance_ids: &[String], docker_host: Option<&str>) -> Result<usize, Failure> {
    let mut all = Vec::new();
    for id in instance_ids {
        let listed = docker(
            docker_host,
            &["ps", "-aq", "--no-trunc", "--filter", &format!("label={LABEL}={}", short(id))],
        )?;
        all.extend(String::from_utf8_lossy(&listed.stdout).lines().map(str::to_owned));
    }
    // Remove the containers in batches, because the length of a command line is limited.
    for some in all.chunks(100) {
        let mut arguments = vec!["rm", "--force", "--volumes"];
        arguments.extend(some.iter().map(String::as_str));
        docker(docker_host, &arguments)?;
    }
    for id in instance_ids {
        let filter = format!("label={LABEL}={}", short(id));
        let volumes = docker(docker_host, &["volume", "ls", "--quiet", "--filter", &filter])?;
        let volumes = String::from_utf8_lossy(&volumes.stdout).into_owned();
        for some in volumes.lines().collect::<Vec<_>>().chunks(100) {
            docker(docker_host, &[&["volume", "rm", "--force"], some].concat())?;
        }
    }
    Ok(all.len())
}

fn docker(host: Option<&str>, arguments: &[&str]) -> Result<Output, Failure> {
    let mut command = Command::new("docker");
    if let Some(host) = host {
        command.args(["--host", host]);
    }
    let failed = |why: String| {
        Failure::rejected(format!(
            "`docker {}` failed: {why}",
            arguments.first().copied().unwrap_or_default()
        ))
        .hint(format!(
            "remove the remaining containers with `docker rm -f $(docker ps -aq --filter label={LABEL})`"
        ))
    };
    let output = command.args(arguments).output().map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(output)
}
