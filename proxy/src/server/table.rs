//! Starts serving a routing table: installs its routes, and opens and closes listeners to match.

use std::collections::BTreeSet;

use berth_process::shutdown::OnError;
use berth_proto::traffic::v1 as wire;

use crate::balancing::routes::{ListenSocket, Parts};
use crate::server::{listener, udp};
use crate::traffic::Traffic;

// === impl Traffic ===

impl Traffic {
    /// Makes the proxy use this routing table, starting with the next request.
    pub fn serve(&self, table: &wire::Table) {
        self.serve_parts(&Parts::of(table));
    }

    /// Like [`Self::serve`], for a routing table that is stored in parts. A request sees all of the change or none of
    /// it.
    pub(crate) fn serve_parts(&self, parts: &Parts<'_>) {
        let wanted = self.set_routes(parts);
        if !self.is_simulated() {
            self.listen(&wanted);
        }
        self.set_addresses(parts);
    }

    /// Starts listening on the `wanted` addresses, and closes all other listeners.
    fn listen(&self, wanted: &BTreeSet<ListenSocket>) {
        self.sockets().retain(|at| wanted.contains(&(at, false)));
        let mut places = self.listeners().lock();
        for ((at, is_datagram), scope) in places.extract_if(.., |place, _| !wanted.contains(place)) {
            scope.trigger();
            if !is_datagram {
                self.sockets().remove(at);
            }
        }
        for (at, is_datagram) in wanted {
            places.entry((*at, *is_datagram)).or_insert_with(|| {
                let scope = self.scope().child();
                if *is_datagram {
                    let serving = udp::serve(self.clone(), *at, scope.clone());
                    scope.spawn("UDP listener", OnError::Log, serving);
                } else {
                    scope.spawn("listener", OnError::Log, listener::serve(self.clone(), *at, scope.clone()));
                }
                scope
            });
        }
    }
}
