//! Support for testing hosts that join with a token, and for the restarts that a key rotation needs.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::identity::AdminIdentity;

use super::{Fleet, Member};
use crate::harness::binary;
use crate::harness::daemon::{Daemon, Namespaces};
use crate::harness::wait::until;

const READY_WITHIN: Duration = Duration::from_secs(60);

// === impl Fleet ===

impl Fleet {
    /// Creates a join token, and returns the arguments of the `berth join` command that the CLI prints for it.
    pub async fn join_token(&self, flags: &[&str]) -> Result<Vec<String>> {
        let line = self.berth(&[&["join-token", "create"], flags].concat()).await?;
        Ok(line.split_whitespace().skip(1).map(str::to_owned).collect())
    }

    /// Runs a `berth join` command from [`Self::join_token`] for the host `name`, whose files are written to
    /// `scratch(name)`.
    pub async fn join_host(&self, command: &[String], name: &str, flags: &[&str]) -> Result<String> {
        let dir = self.scratch(name).display().to_string();
        let own = ["--host-name", name, "--config-dir", &dir, "--state-dir", &dir, "--output", "name"];
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        Ok(self.berth(&[&command, &own[..], flags].concat()).await?.trim().to_owned())
    }

    /// Replaces an agent's shared key with a per-host credential, and restarts the agent. Its host is named `host-N`.
    pub async fn move_to_own_credential(&mut self, agent: usize) -> Result<()> {
        let name = format!("host-{agent}");
        self.join_host(&self.join_token(&[]).await?, &name, &["--start", "none"]).await?;
        let identity = self.scratch(&name).join("agent.json").display().to_string();
        self.stop(Member::Agent(agent)).await;
        self.daemon_mut(Member::Agent(agent)).set_flag("--identity", &identity);
        self.start(Member::Agent(agent)).await;
        Ok(())
    }

    /// Starts agent 0 with the credential of the joined host `name`, and waits until it registers in `cluster`. The
    /// fleet must have only spare agents.
    pub async fn start_joined_agent(&mut self, name: &str, cluster: &str) -> Result<()> {
        let identity = self.scratch(name).join("agent.json").display().to_string();
        self.daemon_mut(Member::Agent(0)).set_flag("--identity", &identity);
        self.start_with(Member::Agent(0), &["--cluster", cluster]).await;
        let instance = crate::harness::wait::try_until(std::time::Duration::from_secs(60), async || {
            let listed = self.berth(&["instance", "list", "--cluster", cluster, "--output", "name"]).await?;
            listed.split_whitespace().next().map(str::to_owned).ok_or_else(|| anyhow::anyhow!("no instance"))
        })
        .await?;
        self.slot.remember_instances(&[instance])?;
        Ok(())
    }

    /// Starts the proxy of the joined host `name`, on the host of the agent `beside` or, with `None`, on the test
    /// machine.
    pub async fn start_joined_proxy(&self, name: &str, beside: Option<usize>) -> Result<Daemon> {
        let dir = self.scratch(name);
        let path = |path: PathBuf| path.display().to_string();
        let controllers: Vec<&str> = self.controllers.iter().map(|seat| seat.address.as_str()).collect();
        let flags = [
            ("--identity", path(dir.join("proxy.json"))),
            ("--controllers", controllers.join(",")),
            ("--data-dir", path(dir.join("berth-proxy"))),
            ("--ops-listen", "127.0.0.1:0".to_owned()),
        ];
        let arguments = flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        let mut proxy = Daemon::new(name, binary::path("berth-proxy")?, arguments, &dir);
        proxy
            .spawn(&beside.map_or(Ok(Namespaces::Current), |agent| self.namespaces(Member::Agent(agent)))?)?;
        proxy.ready().await?;
        Ok(proxy)
    }

    /// Restarts the controllers one at a time, so that they reload `controller.json`. Also reloads `admin.json` for the
    /// fleet's API clients.
    ///
    /// # Panics
    /// If a controller does not restart and catch up.
    pub async fn restart_controllers(&mut self) {
        self.identity =
            AdminIdentity::load(&self.dir.join("identity/admin.json")).expect("the CLI wrote admin.json");
        for seat in &mut self.controllers {
            seat.api.take();
        }
        for number in 0..self.controllers.len() {
            self.stop(Member::Controller(number)).await;
            self.start(Member::Controller(number)).await;
            until("the controller has caught up", READY_WITHIN, async || {
                self.api_of(number).cluster().await?;
                let members = self.api_of(number).controllers().await?;
                ensure!(members.iter().all(|member| member.reachable), "{members:?}");
                Ok(())
            })
            .await;
        }
    }
}
