//! The conditions of controllers, the replicated state and versions.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::admin::v1::Controller;
use berth_state::condition::view::{size, span};
use berth_state::state::State;
use berth_types::condition::{Kind, Resource};
use berth_types::{acm, ecr, host, logs, secretsmanager, ssm};

use super::{Judge, hosts, id, starts};

/// A clock is wrong if it differs from cluster time by more than this.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// The share of a budget or a limit from which it is reported.
const NEARLY_FULL_PERCENT: u64 = 80;

/// The number of versions that the summary names.
const VERSIONS_SHOWN: usize = 4;

const RESTART_OR_REMOVE: &str = "run `systemctl restart berth-controller` on HOST. If the machine is gone, run \
                                 `berth controller remove CONTROLLER`";

impl Judge<'_> {
    pub(super) fn controllers(&mut self) {
        let (whole, observed) = (self.whole, self.observed);
        self.versions();
        if !self.sees("controllers", whole, &Resource::Controllers) {
            return self.summarize("controllers", "could not be read");
        }
        let leader = observed.controllers.iter().find(|it| it.leader && !observed.lacks_quorum);
        if leader.is_none() {
            let cause =
                "there is no leader, so nothing can be changed, and the other sections may be outdated";
            self.warn(Kind::NoLeader, whole, "", Resource::Controllers, cause).fails_if(true);
        }
        observed.controllers.iter().for_each(|controller| self.controller(controller));
        let reachable = observed.controllers.iter().filter(|it| it.reachable).count();
        let leader = leader.map(|it| format!(", leader {}", it.address)).unwrap_or_default();
        self.summarize(
            "controllers",
            &format!("{reachable} of {} reachable{leader}", observed.controllers.len()),
        );
        for reconciler in &observed.reconcilers {
            if let Some((key, error)) = reconciler.quarantined_keys.iter().next() {
                let cause = format!("the {} reconciler panics or hangs on {key}: {error}", reconciler.name);
                self.warn(Kind::ReconcilerStuck, whole, &reconciler.name, Resource::Installation, &cause);
            }
        }
        let (bytes, budget) = observed.state_bytes;
        if self.is_nearly_full(&id(Kind::StateSize, whole, ""), bytes, budget) {
            let cause = format!(
                "the state has {}, and from {} on, deployments and new resources are rejected",
                size(bytes),
                size(budget)
            );
            self.warn(Kind::StateSize, whole, "", Resource::Controllers, &cause).fails_if(bytes >= budget);
        }
        whole.every_region().for_each(|region| self.limits(region));
    }

    fn controller(&mut self, controller: &Controller) {
        let (whole, address) = (self.whole, &controller.address);
        let host = hosts::of_controller(whole, controller).map(|(_, host)| host);
        let machine = hosts::machine_of(whole, controller);
        if !controller.reachable {
            let is_up = host.is_some_and(|host| host.has_agent());
            let cure = if is_up { Kind::ControllerDown.cure() } else { RESTART_OR_REMOVE };
            let inspection = self.observed.inspections.get(&controller.controller_id);
            let is_full = inspection.is_some_and(|inspection| !inspection.full_directory.is_empty());
            let cover = is_full
                .then(|| id(Kind::ControllerDisk, whole, address))
                .or_else(|| self.start_failure(machine, starts::CONTROLLER))
                .or_else(|| host.and_then(|host| self.absent.get(&host.id)).cloned());
            self.warn(
                Kind::ControllerDown,
                whole,
                address,
                Resource::Controllers,
                &format!("controller {address} is unreachable"),
            )
            .fails_if(true)
            .covered_by(cover)
            .cured_by(cure)
            .with("CONTROLLER", &controller.controller_id)
            .with("HOST", machine);
        } else if !controller.voter {
            self.warn(
                Kind::ControllerDown,
                whole,
                address,
                Resource::Controllers,
                &format!("controller {address} does not vote yet"),
            )
            .after(Duration::from_mins(30))
            .cured_by("wait until it has caught up, or run `journalctl --unit berth-controller` on HOST")
            .with("HOST", machine);
        }
        let offset = Duration::from_millis(controller.clock_offset_ms().unsigned_abs());
        if offset > CLOCK_TOLERANCE {
            let side = if controller.clock_offset_ms() > 0 { "ahead of" } else { "behind" };
            let cause = format!("the clock of controller {address} is {} {side} cluster time", span(offset));
            self.warn(Kind::ControllerClock, whole, address, Resource::Controllers, &cause);
        }
        if controller.state_differs() {
            let cause = format!("the state of controller {address} differs from the leader's");
            self.warn(Kind::StateDiffers, whole, address, Resource::Controllers, &cause).fails_if(true);
        }
        let missing = self.observed.inspections.get(&controller.controller_id).map(|it| it.missing_blobs);
        if let Some(count @ 1..) = missing {
            let cause = format!("controller {address} lacks {count} blobs of images or S3 objects");
            self.warn(Kind::ContentMissing, whole, address, Resource::Controllers, &cause);
        }
        for (kind, is_unknown) in [
            (Kind::ControllerClock, controller.clock_offset_ms.is_none()),
            (Kind::StateDiffers, controller.state_differs.is_none() && !controller.leader),
            (Kind::ContentMissing, missing.is_none()),
            (Kind::ControllerDisk, missing.is_none()),
            (Kind::KeptCopy, missing.is_none()),
            (Kind::CertificateFile, missing.is_none()),
        ] {
            self.found.unknown.extend(is_unknown.then(|| id(kind, whole, address)));
        }
    }

    /// Checks the tables that only an operator trims.
    fn limits(&mut self, region: &State) {
        let hosts = if region.region().is_none() { self.whole.hosts.all().count() } else { 0 };
        for (name, count, limit) in [
            ("secrets", region.secrets.len(), secretsmanager::limits::SECRETS),
            ("parameters", region.parameters.len(), ssm::limits::PARAMETERS),
            ("repositories", region.ecr.repositories.len(), ecr::limits::REPOSITORIES),
            ("log groups", region.log_groups.len(), logs::limits::LOG_GROUPS),
            ("certificates", region.certificates.len(), acm::limits::CERTIFICATES),
            ("hosts", hosts, host::limits::HOSTS as usize),
        ] {
            if self.is_nearly_full(&id(Kind::LimitNear, region, name), count as u64, limit as u64) {
                let cause = format!("{} has {count} of at most {limit} {name}", region.scope().region);
                self.warn(Kind::LimitNear, region, name, Resource::Controllers, &cause)
                    .worse_if(count >= limit);
            }
        }
    }

    fn is_nearly_full(&self, id: &str, used: u64, limit: u64) -> bool {
        let percent = NEARLY_FULL_PERCENT - if self.is_lasting(id) { 5 } else { 0 };
        used.saturating_mul(100) > limit.saturating_mul(percent)
    }

    fn versions(&mut self) {
        let (whole, observed) = (self.whole, self.observed);
        if !self.sees("versions", whole, &Resource::Controllers) {
            return self.summarize("versions", "could not be read");
        }
        let controllers = observed.controllers.iter().map(|it| (it.version.as_str(), it.commit.as_str()));
        let agents = hosts::registered(whole).map(|(_, host)| {
            host.spec
                .version_info
                .as_ref()
                .map(|it| (it.agent_version(), it.agent_hash()))
                .unwrap_or_default()
        });
        let mut counts = BTreeMap::<_, usize>::new();
        controllers.chain(agents).for_each(|version| *counts.entry(version).or_default() += 1);
        if let Some(count) = counts.remove(&("", "")) {
            self.section("versions")
                .unknown
                .push(format!("without a version, because just started or older than 0.4.0: {count}"));
        }
        if counts.len() > 1 {
            self.warn(Kind::VersionsMixed, whole, "", Resource::Controllers, "versions are mixed");
        }
        let shown = counts.into_iter().take(VERSIONS_SHOWN).map(|((version, commit), count)| match commit {
            "" => format!("{count} with {version}"),
            _ => format!("{count} with {version} ({commit})"),
        });
        self.summarize("versions", &Vec::from_iter(shown).join(", "));
    }
}
