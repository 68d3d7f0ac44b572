//! The conditions of the disks of hosts and controllers.

use std::time::Duration;

use berth_proto::admin::v1::Controller;
use berth_proto::agent::v1::HostSample;
use berth_proto::peer::v1::BlobRoom;
use berth_state::condition::view::{size, span};
use berth_state::state::State;
use berth_types::condition::{Kind, Resource, Severity};
use berth_types::ecs::container_instance::ContainerInstance;

use super::{DAY, Judge, hosts, id};

/// A disk is reported once it is this many percent full, and has fewer than these bytes left. The percentage alone would
/// flag large disks that have plenty of room. The second pair warns of a small disk before it fails.
const LOW: [(f64, u64); 2] = [(85.0, 20 << 30), (70.0, 2 << 30)];

/// With less than this left, one image pull can fill the disk.
const EXHAUSTED: (f64, u64) = (85.0, 1 << 30);

const FAILED_DELAY: Duration = Duration::from_secs(30);

/// A file system's owner, its used percentage and its free bytes.
type Disk = (&'static str, f64, Option<u64>);

fn disks(sample: &HostSample) -> impl Iterator<Item = Disk> {
    let agents = sample.agent_disk.map(|percent| ("the agent's", percent, sample.agent_disk_available_bytes));
    [("Docker's", sample.disk, sample.disk_available_bytes)].into_iter().chain(agents)
}

fn fullness((_, percent, bytes): Disk) -> String {
    format!("{percent:.0}% full{}", bytes.map(|bytes| format!(", {} left", size(bytes))).unwrap_or_default())
}

impl Judge<'_> {
    pub(super) fn disks(&mut self) {
        let (observed, mut unmeasured) = (self.observed, 0);
        let mut fullest: Option<(&str, Disk)> = None;
        for (region, host) in hosts::registered(self.whole) {
            if !self.sees("disks", region, &hosts::resource(host)) {
                continue;
            }
            let Some(sample) = observed.samples.get(&host.id).filter(|_| host.has_agent()) else {
                unmeasured += usize::from(host.has_agent());
                self.found.unknown.insert(id(Kind::HostDisk, region, &hosts::subject(host)));
                continue;
            };
            let all = disks(sample).map(|disk| (host.host_name(), disk)).chain(fullest);
            fullest = all.max_by(|(_, one), (_, other)| one.1.total_cmp(&other.1));
            self.host_disk(region, host, sample);
        }
        if unmeasured > 0 || fullest.is_none() {
            self.section("disks")
                .unknown
                .push(format!("connected hosts without a recent sample: {unmeasured}"));
        }
        let summary = fullest.map(|(host, disk)| format!("the fullest is on {host}: {}", fullness(disk)));
        self.summarize("disks", summary.as_deref().unwrap_or("none measured"));
        for controller in &observed.controllers {
            let Some(inspection) = observed.inspections.get(&controller.controller_id) else { continue };
            if !inspection.full_directory.is_empty() {
                self.full_controller_disk(controller, &inspection.full_directory);
            } else if let Some(room) = &inspection.room {
                self.controller_disk(controller, room);
            }
            if !inspection.kept_copies.is_empty() {
                let cause = format!(
                    "controller {} keeps old data in {}",
                    controller.address,
                    inspection.kept_copies.join(", ")
                );
                self.warn(Kind::KeptCopy, self.whole, &controller.address, Resource::Installation, &cause);
            }
        }
    }

    fn host_disk(&mut self, region: &State, host: &ContainerInstance, sample: &HostSample) {
        let subject = hosts::subject(host);
        let is_lasting = self.is_lasting(&id(Kind::HostDisk, region, &subject));
        let margin = u8::from(is_lasting);
        let is_low = |&(_, percent, bytes): &Disk| {
            let is_beyond = |&(most, least): &(f64, u64)| {
                percent >= most - 3.0 * f64::from(margin)
                    && bytes.unwrap_or(LOW[0].1 - 1) < least + least / 4 * u64::from(margin)
            };
            LOW.iter().any(is_beyond)
        };
        let exhausted = disks(sample)
            .find(|(_, percent, bytes)| *percent >= EXHAUSTED.0 && bytes.is_some_and(|it| it < EXHAUSTED.1));
        let (low, forecast) = (
            exhausted.or_else(|| disks(sample).find(is_low)),
            forecast(sample.disk_full_in_seconds, is_lasting),
        );
        let Some(disk) = low.or_else(|| disks(sample).next().filter(|_| !forecast.is_empty())) else {
            return;
        };
        let cause = format!("{}: {} disk is {}{forecast}", hosts::name(host), disk.0, fullness(disk));
        let condition = self.warn(Kind::HostDisk, region, &subject, hosts::resource(host), &cause);
        if exhausted.is_some() {
            condition.fails_if(true).after(FAILED_DELAY);
        }
    }

    /// No host's condition covers this one, because `berth disk prune` needs a controller that can write.
    fn full_controller_disk(&mut self, controller: &Controller, directory: &str) {
        let whole = self.whole;
        let address = &controller.address;
        let cause =
            format!("the disk of controller {address} is full at {directory}, so it can store no change");
        self.warn(Kind::ControllerDisk, whole, address, Resource::Controllers, &cause)
            .fails_if(true)
            .worse_if(true)
            .after(FAILED_DELAY)
            .cured_by("free space on that disk of HOST, or enlarge it. The controller then resumes by itself")
            .with("HOST", hosts::machine_of(whole, controller));
    }

    fn controller_disk(&mut self, controller: &Controller, room: &BlobRoom) {
        let (whole, address) = (self.whole, &controller.address);
        let is_lasting = self.is_lasting(&id(Kind::ControllerDisk, whole, address));
        let is_low = room.left_bytes < room.capacity_bytes.min(100 << 30) / if is_lasting { 14 } else { 20 };
        let forecast = forecast(room.full_in_seconds, is_lasting);
        if !is_low && forecast.is_empty() {
            return;
        }
        let has_failed = room.left_bytes == 0 || (is_low && room.has_rejected);
        let cause = match has_failed {
            true => {
                format!("the disk of controller {address} has no room for images and objects, so pushes fail")
            }
            false => format!(
                "the disk of controller {address} has room for {} of images and objects{forecast}",
                size(room.left_bytes)
            ),
        };
        let of_host = hosts::of_controller(whole, controller)
            .map(|(region, host)| id(Kind::HostDisk, region, &hosts::subject(host)));
        let is_as_bad = |id: &String| {
            self.found
                .conditions
                .iter()
                .any(|it| it.id == *id && (it.severity == Severity::Failed || !has_failed))
        };
        let cover = of_host.filter(is_as_bad);
        // Unused builds are deleted within this time, which may be enough.
        let delay = if has_failed { Duration::from_mins(2) } else { Kind::ControllerDisk.delay() };
        self.warn(Kind::ControllerDisk, whole, address, Resource::Controllers, &cause)
            .fails_if(has_failed)
            .after(delay)
            .covered_by(cover);
    }
}

/// Returns the end of a sentence if the disk will be full within days, and otherwise nothing.
fn forecast(full_in_seconds: Option<u64>, is_lasting: bool) -> String {
    let left =
        full_in_seconds.map(Duration::from_secs).filter(|left| *left < DAY * if is_lasting { 8 } else { 4 });
    left.map(|left| format!(", and at this rate it will be full in {}", span(left))).unwrap_or_default()
}
