//! Hosts that join with a token, and the restarts that a key rotation needs.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::identity::AdminIdentity;

use super::{Fleet, Member};
use crate::harness::binary;
use crate::harness::daemon::{Daemon, Place};
use crate::harness::wait::until;

const READY_WITHIN: Duration = Duration::from_secs(60);

// === impl Fleet ===

impl Fleet {
    /// Creates a join token and returns the arguments of the printed command.
    ///
    /// # Errors
    /// When it is rejected.
    pub async fn join_token(&self, flags: &[&str]) -> Result<Vec<String>> {
        let line = self.berth(&[&["join-token", "create"], flags].concat()).await?;
        Ok(line.split_whitespace().skip(1).map(str::to_owned).collect())
    }

    /// Runs a printed `berth join` command for the host `name`, whose files are in `scratch(name)`.
    ///
    /// # Errors
    /// When it fails.
    pub async fn join_host(&self, command: &[String], name: &str, flags: &[&str]) -> Result<String> {
        let dir = self.scratch(name).display().to_string();
        let own = ["--host-name", name, "--config-dir", &dir, "--state-dir", &dir, "--output", "name"];
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        Ok(self.berth(&[&command, &own[..], flags].concat()).await?.trim().to_owned())
    }

    /// Gives an agent its own credential and restarts it. Its host is named `host-N`.
    ///
    /// # Errors
    /// When the join fails.
    pub async fn move_to_own_credential(&mut self, agent: usize) -> Result<()> {
        let name = format!("host-{agent}");
        self.join_host(&self.join_token(&[]).await?, &name, &["--start", "none"]).await?;
        let identity = self.scratch(&name).join("agent.json").display().to_string();
        self.stop(Member::Agent(agent)).await;
        self.daemon_mut(Member::Agent(agent)).set_flag("--identity", &identity);
        self.start(Member::Agent(agent)).await;
        Ok(())
    }

    /// Starts the first spare agent, in a fleet without others, as the host `name` that has joined `cluster`.
    ///
    /// # Errors
    /// When it does not register.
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

    /// Starts the proxy of a host that has joined, beside an agent or on this machine.
    ///
    /// # Errors
    /// When it does not start.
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
        proxy.spawn(&beside.map_or(Ok(Place::Here), |agent| self.place(Member::Agent(agent)))?)?;
        proxy.ready().await?;
        Ok(proxy)
    }

    /// Restarts the controllers one at a time, so that they read `controller.json` again. The API then uses `admin.json` as it is now.
    ///
    /// # Panics
    /// When one does not come back.
    pub async fn restart_controllers(&mut self) {
        self.identity = AdminIdentity::load(&self.dir.join("identity/admin.json")).expect("the CLI wrote it");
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
