//! The setup that the tests of Runtime Monitoring share: a detector, tasks that run a script, and their findings.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::process::Command;

use super::fleet::{Fleet, Member};
use super::requirement::{require, require_hosts, require_shell_image};
use super::wait::until;

pub const NEW_BINARY: &str = "Execution:Runtime/NewBinaryExecuted";
/// A script for `berth-shell:1` that raises [`NEW_BINARY`].
pub const RUN_COPY: &str = "cp /bin/busybox /tmp/true && /tmp/true";

const DEADLINE: Duration = Duration::from_secs(120);

/// Returns whether agents can run their sensor here, and the image with a shell exists.
pub fn require_sensor() -> bool {
    require_hosts()
        && require_shell_image()
        && require("a kernel with BTF", || Path::new("/sys/kernel/btf/vmlinux").exists())
}

/// Returns the body of `CreateDetector` or `UpdateDetector`. Each status is `ENABLED` or `DISABLED`.
#[must_use]
pub fn detector_settings(feature: &str, management: &str) -> Value {
    let management = json!({"name": "ECS_FARGATE_AGENT_MANAGEMENT", "status": management});
    let feature =
        json!({"name": "RUNTIME_MONITORING", "status": feature, "additionalConfiguration": [management]});
    json!({"enable": true, "features": [feature]})
}

/// Returns Berth's own facts about a finding.
#[must_use]
pub fn facts(finding: &Value) -> Value {
    serde_json::from_str(finding["service"]["additionalInfo"]["value"].as_str().unwrap_or_default())
        .unwrap_or_default()
}

/// Returns whether a finding is about a task of this task definition family.
#[must_use]
pub fn is_of(finding: &Value, family: &str) -> bool {
    facts(finding)["taskDefinition"].as_str().is_some_and(|name| name.starts_with(&format!("{family}:")))
}

// === impl Fleet ===

impl Fleet {
    /// Calls GuardDuty's REST API as the administrator. A `body` of null is left out.
    pub async fn guardduty(&self, method: &str, path: &str, body: Value) -> Result<Value> {
        let key = self.admin_key();
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "60", "-X", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:guardduty", "-H", "content-type: application/json"]);
        let config = tempfile::NamedTempFile::new()?;
        std::fs::write(&config, format!("user = \"{}:{}\"", key.access_key_id, key.secret_access_key))?;
        curl.arg("--config").arg(config.path());
        if !body.is_null() {
            curl.args(["--data-raw", &body.to_string()]);
        }
        let output =
            curl.arg(format!("http://{}{path}", self.aws_address())).kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{method} {path}: {output:?}");
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Posts to a path below the region's detector.
    pub async fn post_to_detector(&self, path: &str, body: Value) -> Result<Value> {
        let listed = self.guardduty("GET", "/detector", Value::Null).await?;
        let id = listed["detectorIds"][0].as_str().context("there is no detector")?;
        self.guardduty("POST", &format!("/detector/{id}{path}"), body).await
    }

    /// Creates a detector that monitors all clusters, waits for the sensors of the running agents, and returns its id.
    ///
    /// # Panics
    /// If a sensor does not start.
    pub async fn enable_monitoring(&self) -> String {
        let created = self.guardduty("POST", "/detector", detector_settings("ENABLED", "ENABLED")).await;
        let created = created.expect("the detector is created");
        for agent in (0..self.agents()).filter(|agent| self.is_running(Member::Agent(*agent))) {
            self.wait_for_sensor(agent, 1).await;
        }
        created["detectorId"].as_str().unwrap_or_default().to_owned()
    }

    /// Waits until an agent's sensor has started this many times, and watches the running containers.
    pub async fn wait_for_sensor(&self, agent: usize, starts: usize) {
        until("the sensor runs", DEADLINE, async || {
            let log = self.log(Member::Agent(agent));
            ensure!(log.matches("the runtime sensor is running").count() >= starts, "{log}");
            Ok(())
        })
        .await;
    }

    /// Returns the 50 newest findings.
    pub async fn findings(&self) -> Result<Vec<Value>> {
        let ids = self.post_to_detector("/findings", json!({})).await?["findingIds"].take();
        if ids[0].is_null() {
            return Ok(Vec::new());
        }
        let mut found = self.post_to_detector("/findings/get", json!({"findingIds": ids})).await?;
        Ok(serde_json::from_value(found["findings"].take())?)
    }

    /// Waits for a finding of this type about a task definition family.
    pub async fn finding(&self, finding_type: &str, family: &str) -> Value {
        until(&format!("{family} has a finding {finding_type}"), DEADLINE, async || {
            let findings = self.findings().await?;
            let found = findings.iter().find(|it| it["type"] == finding_type && is_of(it, family));
            found.cloned().with_context(|| json!(findings))
        })
        .await
    }

    /// Compiles `tests/app/act.c` as a static program, and returns its path.
    pub fn actions(&self) -> Result<PathBuf> {
        let program = self.scratch("act");
        if !program.exists() {
            std::fs::rename(self.build_client("app/act.c")?, &program)?;
        }
        Ok(program)
    }

    /// Registers a revision whose container `app` runs a script, and has [`Self::actions`] at `/act` and a volume at
    /// `/volume`. The members of `extra` replace those of the container definition.
    pub async fn register_script(&self, family: &str, script: &str, extra: Value) -> Result<()> {
        let mut container = json!({
            "name": "app", "image": "berth-shell:1", "memory": 64, "stopTimeout": 2, "command": ["sh", "-c", script],
            "mountPoints": [
                {"sourceVolume": "act", "containerPath": "/act", "readOnly": true},
                {"sourceVolume": "scratch", "containerPath": "/volume"},
            ],
        });
        for (name, value) in extra.as_object().into_iter().flatten() {
            container[name] = value.clone();
        }
        let volumes = json!([{"name": "act", "host": {"sourcePath": self.actions()?}}, {"name": "scratch"}]);
        let definition = json!({"family": family, "containerDefinitions": [container], "volumes": volumes});
        let file = self.scratch(&format!("{family}.json"));
        std::fs::write(&file, definition.to_string())?;
        self.berth(&["td", "register", "-f", &file.to_string_lossy()]).await.map(drop)
    }
}
