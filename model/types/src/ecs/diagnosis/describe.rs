//! The words for a diagnosis. The API, conditions, releases and events all use these.

use super::{Cause, Diagnosis};

// === impl Diagnosis ===

impl Diagnosis {
    /// Returns the cause as a clause, such as "container web exited with 1".
    pub fn summary(&self) -> String {
        let subject = match self.container.as_str() {
            "" => "its task".to_owned(),
            name => format!("container {name}"),
        };
        match &self.cause {
            Cause::Exited { code: 137 } => format!("{subject} was killed, and exited with 137"),
            Cause::Exited { code } => format!("{subject} exited with {code}"),
            Cause::OutOfMemory { limit_mib: Some(limit) } => {
                format!("{subject} ran out of memory, and was killed at its limit of {limit} MiB")
            }
            Cause::OutOfMemory { limit_mib: None } => {
                format!("{subject} was killed, because its host ran out of memory")
            }
            Cause::FailedToStart { reason } => {
                format!("{subject} failed to start: {}", reason.trim_end_matches('.'))
            }
            Cause::WrongArchitecture { image, host } => {
                format!("its image is built for {image}, and cannot run on {host} hosts")
            }
            Cause::LoopbackAddress { address } => {
                format!("{subject} listens on {address}, so other hosts cannot reach it")
            }
            Cause::OtherPort { port, listeners } => {
                let open = Vec::from_iter(listeners.iter().map(ToString::to_string));
                format!("{subject} listens on {}, but requests go to port {port}", open.join(" and "))
            }
            Cause::NotListening { port } => format!("{subject} accepts no connections on port {port} yet"),
            Cause::HealthCheckCannotRun { .. } => {
                format!(
                    "the health check of {subject} cannot run: its command is not in the image, or is not executable"
                )
            }
            Cause::HealthCheckFails { exit_code, is_inherited } => {
                let check = if *is_inherited { "its image's HEALTHCHECK" } else { "its health check" };
                match exit_code {
                    Some(code) => format!("{subject} fails {check}, which exits with {code}"),
                    None => format!("{subject} fails {check}"),
                }
            }
            Cause::LoadBalancerCheckFails { port, path, status: Some(status), .. } => {
                format!("{subject} answers the health check of {path} on port {port} with status {status}")
            }
            Cause::LoadBalancerCheckFails { port, status: None, error, .. } => {
                format!("{subject} fails the health check of port {port} ({error})")
            }
            Cause::ServerErrors { errors, responses } => {
                format!("it answered {errors} of {responses} requests with status 500, 502 or 504")
            }
        }
    }

    /// Returns what to change, with the settings of Compose, `berth up` and task definitions where they differ.
    pub fn cure(&self) -> String {
        match self.task {
            Some(task) => self.cure_with(&format!("`berth logs {task}`")),
            None => self.cure_with("its log"),
        }
    }

    /// Like [`Self::cure`], with a text that stays the same from one crash to the next.
    pub fn lasting_cure(&self, service: &str) -> String {
        self.cure_with(&format!("`berth logs service/{service}`"))
    }

    fn cure_with(&self, logs: &str) -> String {
        match &self.cause {
            Cause::Exited { code: 0 } => {
                "keep its command in the foreground. A job that should run once needs `restart: \"no\"`".to_owned()
            }
            Cause::Exited { code: 126 | 127 } => {
                "correct its command, which is not in the image or is not executable".to_owned()
            }
            Cause::Exited { .. } | Cause::ServerErrors { .. } => format!("correct the error that {logs} shows"),
            Cause::OutOfMemory { limit_mib: Some(_) } => {
                "raise the limit: `mem_limit` in Compose, `--memory` of berth up, or `memory` in a task definition"
                    .to_owned()
            }
            Cause::OutOfMemory { limit_mib: None } => {
                "reserve what it needs: `mem_reservation` in Compose, or `memoryReservation` in a task definition"
                    .to_owned()
            }
            Cause::FailedToStart { .. } => "correct the image, command or secret that the error names".to_owned(),
            Cause::WrongArchitecture { host, .. } => {
                let platform = if host == "x86_64" { "amd64" } else { host };
                format!("build the image for linux/{platform}: `platform` in Compose, or `--platform` of docker build")
            }
            Cause::LoopbackAddress { address } => {
                format!("make the application listen on 0.0.0.0:{}", address.port())
            }
            Cause::OtherPort { port, .. } => format!(
                "make the application listen on 0.0.0.0:{port}, or change the port: `ports` or `expose` in Compose, `--port` of berth up, or `containerPort`"
            ),
            Cause::NotListening { port } => {
                format!("if it is not just slow to start, make it listen on 0.0.0.0:{port}; see {logs}")
            }
            Cause::HealthCheckCannotRun { .. } => {
                "install the command in the image, or change the health check".to_owned()
            }
            Cause::HealthCheckFails { is_inherited: true, .. } => {
                "correct the application or the HEALTHCHECK. `healthcheck: {disable: true}` in Compose or `--image-health-check false` of berth up turns it off"
                    .to_owned()
            }
            Cause::HealthCheckFails { is_inherited: false, .. } => {
                "correct the application or the check's command. A slow start needs a longer `start_period`".to_owned()
            }
            Cause::LoadBalancerCheckFails { status: Some(..500), .. } => {
                "name a path that answers with 200: `--health-check` of berth up, or the load balancer's health check path"
                    .to_owned()
            }
            Cause::LoadBalancerCheckFails { .. } => format!("correct the error that {logs} shows"),
        }
    }
}
