//! A machine's libvirt domain: generates the XML that defines it, and parses the output of `virsh`.
//!
//! The tags are stored as JSON in the domain's metadata. That JSON is ASCII without `<`, `>` and `&`, so XML leaves it
//! unchanged.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Settings;
use crate::contract::{Machine, State};
use crate::shape;

const RECORD_START: &str = "<berth:machine xmlns:berth=\"urn:berth:machine:1\">";
const RECORD_END: &str = "</berth:machine>";

/// A libvirt domain on the hypervisor, whether or not Berth created it.
#[derive(Debug, PartialEq)]
pub(super) struct Domain {
    pub(super) uuid: String,
    /// The state as `virsh domstate --reason` prints it, for example `shut off (crashed)`.
    state: String,
    /// Berth's metadata, or `None` if Berth did not create the domain. It is also `None` for a clone of a Berth domain,
    /// which has the metadata but a different UUID.
    pub(super) record: Option<Record>,
}

/// The metadata that Berth stores in a domain.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) token: String,
    pub(super) shape: String,
    pub(super) tags: BTreeMap<String, String>,
}

/// The names of a machine's volumes.
pub(super) struct Files {
    pub(super) disk: String,
    pub(super) seed: String,
    pub(super) console: String,
}

/// Derives the domain's UUID from the machine's token, so that concurrent calls define the same domain.
pub(super) fn uuid(token: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, format!("berth:{token}").as_bytes());
    let hex = hex::encode(digest);
    // Format the digest as a version 8 UUID (RFC 9562) by inserting the version and variant digits. The `uuid` crate
    // overwrites digits instead, which would change the UUIDs, so existing domains would no longer be found.
    format!("{}-{}-8{}-8{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..30])
}

/// Returns the XML definition of a domain whose volumes are in `directory`.
///
/// Disks are given as files, because AppArmor does not permit disks of the type `volume`. The SMBIOS serial number
/// makes cloud-init use the seed disk, even if the image also allows data sources on the network.
pub(super) fn xml(record: &Record, shape: &shape::Table, settings: &Settings, directory: &Path) -> String {
    let (name, uuid, json, files) =
        (&record.token, uuid(&record.token), json(record), Files::of(&record.token));
    let [disk, seed, console] = [files.disk, files.seed, files.console]
        .map(|file| escape(&directory.join(file).display().to_string()));
    let (kind, cpu_mode) = if settings.kvm { ("kvm", "host-passthrough") } else { ("qemu", "maximum") };
    let (link, source) = match (&settings.bridge, &settings.network) {
        (Some(bridge), _) => ("bridge", escape(bridge)),
        (None, network) => ("network", escape(network.as_deref().unwrap_or("default"))),
    };
    let (memory_mib, cpus) = (shape.memory_mib, shape.cpu);
    format!(
        "<domain type='{kind}'>
  <name>{name}</name>
  <uuid>{uuid}</uuid>
  <metadata>{RECORD_START}{json}{RECORD_END}</metadata>
  <memory unit='MiB'>{memory_mib}</memory>
  <vcpu>{cpus}</vcpu>
  <cpu mode='{cpu_mode}'/>
  <sysinfo type='smbios'><system><entry name='serial'>ds=nocloud</entry></system></sysinfo>
  <os><type arch='x86_64' machine='q35'>hvm</type><smbios mode='sysinfo'/></os>
  <features><acpi/><apic/></features>
  <devices>
    <disk type='file'>
      <driver name='qemu' type='qcow2' discard='unmap'/><source file='{disk}'/><target dev='vda' bus='virtio'/>
    </disk>
    <disk type='file'>
      <driver name='qemu' type='raw'/><source file='{seed}'/><target dev='vdb' bus='virtio'/><readonly/>
    </disk>
    <interface type='{link}'><source {link}='{source}'/><model type='virtio'/></interface>
    <serial type='pty'><log file='{console}' append='on'/></serial>
    <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>
    <controller type='usb' model='none'/>
    <video><model type='vga'/></video>
  </devices>
</domain>
"
    )
}

/// Parses the concatenated output of `dumpxml` and `domstate --reason` for several domains. Skips any domain whose
/// output is incomplete.
pub(super) fn parse(output: &str) -> Vec<Domain> {
    let output = format!("\n{output}");
    let domains = output.split("\n<domain ").filter_map(|text| {
        let (xml, rest) = text.split_once("\n</domain>\n")?;
        let state = rest.trim().lines().next().filter(|state| state.ends_with(')'))?.to_owned();
        let own = between(xml, "<uuid>", "</uuid>")?;
        let record = between(xml, RECORD_START, RECORD_END).and_then(|json| serde_json::from_str(json).ok());
        let record = record.filter(|record: &Record| uuid(&record.token) == own);
        Some(Domain { uuid: own.to_owned(), state, record })
    });
    domains.collect()
}

/// Parses arbitrary `virsh` output, for fuzzing. Panics if the parser accepts a domain whose UUID does not match its
/// machine token.
pub fn fuzz(output: &str) {
    for domain in parse(output) {
        let own = domain.uuid.clone();
        assert!(domain.machine().is_none_or(|machine| uuid(&machine.token) == own));
    }
}

// === impl Domain ===

impl Domain {
    /// Returns whether the domain has a hypervisor process, that is, it is not shut off.
    pub(super) fn is_active(&self) -> bool {
        !self.state.starts_with("shut off")
    }

    /// Converts the domain to a `Machine`, or returns `None` if Berth did not create it.
    pub(super) fn machine(self) -> Option<Machine> {
        let state = match self.state.split_once(" (").unwrap_or_default() {
            ("running" | "idle" | "no state", _) => State::Running,
            ("paused", "starting up)") => State::Starting,
            // Treat the domain as running, because libvirt pauses it only briefly to migrate, save, dump or snapshot
            // it.
            ("paused", "migrating)" | "saving)" | "dumping)" | "creating snapshot)") => State::Running,
            ("in shutdown", _) => State::Stopping,
            _ => State::Stopped,
        };
        let Record { token, tags, .. } = self.record?;
        let reason = (state == State::Stopped).then_some(self.state);
        Some(Machine { reason, tags, ..Machine::new(token.clone(), token, state) })
    }
}

// === impl Files ===

impl Files {
    pub(super) fn of(token: &str) -> Self {
        let [disk, seed, console] = ["qcow2", "iso", "log"].map(|kind| Self::prefix(token) + kind);
        Self { disk, seed, console }
    }

    /// Returns the name prefix of a machine's volumes. Tokens contain no dots, so no other machine's volumes share the
    /// prefix.
    pub(super) fn prefix(token: &str) -> String {
        format!("{token}.berth.")
    }
}

fn json(record: &Record) -> String {
    let text = serde_json::to_string(record).expect("a map of strings can be written as JSON");
    let units = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if !b"<>&".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    units.collect()
}

/// Escapes text for a single-quoted XML attribute.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&apos;")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record(tags: BTreeMap<String, String>) -> Record {
        Record { token: "i-1".to_owned(), shape: "s".to_owned(), tags }
    }

    fn printed(record: &Record, state: &str) -> String {
        let shape = toml::from_str("cpu = 2\nmemory_mib = 512").unwrap();
        format!("{}\n{state}\n\n", xml(record, &shape, &Settings::default(), Path::new("/pool")))
    }

    #[test]
    fn only_a_domain_that_berth_created_is_a_machine() {
        let own = printed(&record(BTreeMap::new()), "paused (I/O error)");
        let (clone, foreign) = (own.replace(&uuid("i-1"), &uuid("copy")), own.replace("berth:", "other:"));
        let unread = printed(&record(BTreeMap::new()), "");
        let domains = parse(&[clone, unread, own, foreign].concat());
        assert_eq!(domains.len(), 3);
        assert!(domains.iter().all(Domain::is_active));
        let machines: Vec<_> = domains.into_iter().filter_map(Domain::machine).collect();
        let reason = Some("paused (I/O error)".to_owned());
        assert_eq!(machines, [Machine { reason, ..Machine::new("i-1", "i-1", State::Stopped) }]);
    }

    proptest! {
        #[test]
        fn arbitrary_tags_round_trip_and_partial_output_yields_no_domain(
            tags in prop::collection::btree_map("(?s).{0,8}", "(?s).{0,8}|</berth:machine>|\n</domain>\n|&amp;", 0..4),
            cut in any::<prop::sample::Index>(),
        ) {
            let record = record(tags);
            prop_assert!(json(&record).bytes().all(|byte| matches!(byte, b' '..=b'~') && !b"<>&".contains(&byte)));
            let text = printed(&record, "running (booted)");
            fuzz(&text);
            prop_assert!(parse(&text[..cut.index(text.trim_end().len())]).is_empty());
            prop_assert_eq!(parse(&text).pop().unwrap().record, Some(record));
        }
    }
}
