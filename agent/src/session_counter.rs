//! Tracks whether every agent in this process has a session with a controller, for `/readyz`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use berth_process::ops::Readiness;

/// Counts open sessions.
#[derive(Debug)]
pub struct SessionCounter {
    agents: usize,
    open: AtomicUsize,
    readiness: Readiness,
}

/// A guard that counts a session as open until it is dropped.
#[derive(Debug)]
pub struct SessionGuard(Arc<SessionCounter>);

// === impl SessionCounter ===

impl SessionCounter {
    /// Creates the counter for a process with this many agents, none of which has a session yet.
    #[must_use]
    pub fn new(agents: usize, readiness: Readiness) -> Arc<Self> {
        Arc::new(Self { agents, open: AtomicUsize::new(0), readiness })
    }

    /// Makes `/readyz` say why the controllers refuse the agent.
    pub fn refused(&self, reason: &str) {
        self.readiness.set_ready(false, format!("the controllers refuse this host: {reason}"));
    }

    /// Counts a new session, and reports readiness once every agent has one.
    #[must_use]
    pub fn open(self: &Arc<Self>, controller: &str) -> SessionGuard {
        let open = self.open.fetch_add(1, Ordering::SeqCst) + 1;
        if open >= self.agents {
            let reason = match self.agents {
                1 => format!("connected to {controller}"),
                agents => format!("{agents} agents connected"),
            };
            self.readiness.set_ready(true, reason);
        }
        SessionGuard(self.clone())
    }
}

// === impl SessionGuard ===

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let open = self.0.open.fetch_sub(1, Ordering::SeqCst) - 1;
        let reason = format!("{open} of {} agents connected; looking for a controller", self.0.agents);
        self.0.readiness.set_ready(false, reason);
    }
}
