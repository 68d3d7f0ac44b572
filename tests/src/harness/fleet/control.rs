//! Fault injection and process control for a fleet: starting and killing processes, partitioning hosts and cutting
//! their power.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Fleet, Member, TERMINATE_DEADLINE};
use crate::harness::hosts::Hosts;
use crate::harness::wait::until;

const LEADER_DEADLINE: Duration = Duration::from_secs(60);

// === impl Fleet ===

impl Fleet {
    /// Starts a stopped member with its existing data, and waits until it is ready.
    ///
    /// # Panics
    /// If the member does not become ready.
    pub async fn start(&mut self, member: Member) {
        if let Err(error) = self.try_start(member).await {
            panic!("{member:?} does not start: {error:#}");
        }
    }

    /// Like [`Self::start`], with extra flags for this run only.
    ///
    /// # Panics
    /// If the member does not become ready.
    pub async fn start_with(&mut self, member: Member, flags: &[&str]) {
        if let Err(error) = self.try_start_with(member, flags).await {
            panic!("{member:?} does not start: {error:#}");
        }
    }

    pub(super) async fn try_start(&mut self, member: Member) -> Result<()> {
        self.try_start_with(member, &[]).await
    }

    async fn try_start_with(&mut self, member: Member, flags: &[&str]) -> Result<()> {
        let place = self.namespaces(member)?;
        let daemon = &mut self.member_state_mut(member).daemon;
        daemon.spawn_with(&place, flags)?;
        daemon.ready().await.map(drop)
    }

    /// Simulates the loss of a stopped member's disk by deleting its data directory.
    ///
    /// # Panics
    /// If the directory cannot be removed.
    pub fn lose_disk(&self, member: Member) {
        std::fs::remove_dir_all(self.data_dir(member)).expect("the member's data directory is removed");
    }

    /// Returns whether a member's process is alive.
    #[must_use]
    pub fn is_running(&self, member: Member) -> bool {
        self.member_state(member).daemon.is_running()
    }

    pub fn daemon_mut(&mut self, member: Member) -> &mut crate::harness::daemon::Daemon {
        &mut self.member_state_mut(member).daemon
    }

    /// Kills a member's process with SIGKILL.
    pub fn kill(&mut self, member: Member) {
        self.member_state_mut(member).daemon.kill();
    }

    /// Sends a signal, such as `STOP` or `CONT`, to a member's process.
    pub fn signal(&mut self, member: Member, name: &str) {
        self.member_state_mut(member).daemon.signal(name);
    }

    /// Sends SIGTERM to a member's process, and waits for it to exit.
    ///
    /// # Panics
    /// If the process does not exit with 0 in time.
    pub async fn stop(&mut self, member: Member) {
        match self.member_state_mut(member).daemon.terminate(TERMINATE_DEADLINE).await {
            Ok(status) => assert!(status.success(), "{member:?} ended with {status}"),
            Err(error) => panic!("{member:?}: {error:#}"),
        }
    }

    /// Partitions a member's host: all packets to and from it are dropped.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    pub fn partition(&mut self, member: Member) {
        let (hosts, host) = self.host(member);
        hosts.partition(host).expect("the host is partitioned");
        self.member_state_mut(member).is_partitioned = true;
    }

    /// Ends the network partition that [`Self::partition`] created.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    pub fn heal(&mut self, member: Member) {
        let (hosts, host) = self.host(member);
        hosts.heal(host).expect("the host is reconnected");
        self.member_state_mut(member).is_partitioned = false;
    }

    /// Simulates a power cut on a member's host: the member, Docker and all containers are killed at once.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    pub fn power_off(&mut self, member: Member) {
        let (hosts, host) = self.host(member);
        hosts.power_off(host);
        self.member_state_mut(member).daemon.kill();
    }

    /// Boots a member's host after [`Self::power_off`], and then starts the member.
    ///
    /// # Panics
    /// If the host or the member does not start.
    pub async fn power_on(&mut self, member: Member) {
        let (hosts, host) = self.host(member);
        hosts.power_on(host).await.expect("the host boots");
        hosts.wait_for_engines().await.expect("the host's Docker daemon starts");
        self.start(member).await;
    }

    /// Kills the Docker daemon on an agent's host. Its containers keep running.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    pub fn kill_engine(&mut self, agent: usize) {
        let (hosts, host) = self.host(Member::Agent(agent));
        hosts.kill_engine(host).expect("the Docker daemon is running");
    }

    /// Sends a signal to the Docker daemon on an agent's host.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    pub fn signal_engine(&mut self, agent: usize, name: &str) {
        let (hosts, host) = self.host(Member::Agent(agent));
        hosts.signal_engine(host, name).expect("the Docker daemon is running");
    }

    /// Restarts the killed Docker daemon on an agent's host, and waits until it responds.
    ///
    /// # Panics
    /// If Docker does not respond in time.
    pub async fn restart_engine(&mut self, agent: usize) {
        let (hosts, host) = self.host(Member::Agent(agent));
        hosts.restart_engine(host).await.expect("the Docker daemon restarts");
    }

    /// Waits until a reachable controller is the leader, and returns its index.
    pub async fn leader(&self) -> usize {
        until("one controller leads", LEADER_DEADLINE, async || self.find_leader().await).await
    }

    /// Returns the index of the current leader without waiting, or an error if there is no reachable leader.
    pub async fn find_leader(&self) -> Result<usize> {
        let controllers = self.api().controllers().await?;
        let leaders: Vec<_> = controllers.iter().filter(|controller| controller.leader).collect();
        ensure!(leaders.len() == 1, "{} controllers lead", leaders.len());
        let index = self.controllers.iter().position(|seat| seat.address == leaders[0].address);
        let index = index.with_context(|| format!("nobody here is {}", leaders[0].address))?;
        ensure!(self.controllers[index].is_reachable(), "the leader of before is still taken for it");
        Ok(index)
    }

    fn host(&mut self, member: Member) -> (&mut Hosts, usize) {
        let host = self.member_state(member).host;
        (self.hosts.as_mut().expect("the fleet is on hosts"), host.expect("the fleet is on hosts"))
    }
}
