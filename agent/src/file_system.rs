//! Maps a volume's `efsVolumeConfiguration` to an NFS mount, since there is no real EFS.
//!
//! A task definition names a file system by its AWS id, `fs-…`, and the agent's configuration gives the NFS server for
//! that id. Any other name is used as the server's host name.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use berth_proto::ecs::v1 as ecs;
use serde::{Deserialize, Serialize};

/// The NFS mount options recommended for EFS, which suit other servers too. Source: Amazon EFS user guide, "Recommended
/// NFS mount options". Its `noresvport` is omitted, because servers reject client ports above 1023 unless their exports
/// are marked `insecure`.
const OPTIONS: &str = "nfsvers=4.1,rsize=1048576,wsize=1048576,hard,timeo=600,retrans=2";
/// The prefix of an EFS file system id.
const ID_PREFIX: &str = "fs-";
/// A pseudo mount option that declares the network between this host and the NFS server to be encrypted already. It is
/// not passed to NFS.
const PROTECTED: &str = "protected";

/// The location of an NFS export, written as `SERVER:/PATH[,OPTION...]` with the options of mount.nfs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileSystem {
    /// The NFS server's host name or IP address.
    pub server: String,
    /// The exported path, which begins with a slash.
    pub path: String,
    /// Mount options that extend or override the defaults.
    pub options: Vec<String>,
}

/// NFS exports by file system id: `fs-ID`, or `fs-ID/fsap-ID` for an access point.
pub type FileSystems = BTreeMap<String, FileSystem>;

/// Returns the options with which Docker's `local` volume driver mounts an EFS volume over NFS. Fails if the file
/// system is not configured, or lacks the encryption that the volume requires.
pub fn driver_options(
    volume: &ecs::EfsVolumeConfiguration,
    known: &FileSystems,
) -> Result<BTreeMap<String, String>, String> {
    let found = find(volume, known)?;
    let is_protected = |option: &String| {
        option == PROTECTED || option.starts_with("xprtsec=") || option.starts_with("sec=krb5p")
    };
    let encrypted = volume.transit_encryption() == ecs::EfsTransitEncryption::Enabled;
    if encrypted && !found.options.iter().any(is_protected) {
        let id = volume.file_system_id();
        return Err(format!(
            "file system {id} requires encryption in transit: configure it on the agent with xprtsec=tls or \
             sec=krb5p, or with {PROTECTED} if the network to {} is already encrypted",
            found.server
        ));
    }
    let root = volume.root_directory.as_deref().unwrap_or_default().trim_matches('/');
    let path = format!("{}/{root}", found.path.trim_end_matches('/'));
    let mut options = format!("addr={},{OPTIONS}", found.server);
    for option in found.options.iter().filter(|option| *option != PROTECTED) {
        options.push(',');
        options.push_str(option);
    }
    Ok(BTreeMap::from([
        ("type".to_owned(), "nfs".to_owned()),
        ("device".to_owned(), format!(":{path}")),
        ("o".to_owned(), options),
    ]))
}

fn find(volume: &ecs::EfsVolumeConfiguration, known: &FileSystems) -> Result<FileSystem, String> {
    let id = volume.file_system_id();
    let point = volume.authorization_config.as_ref().map_or("", |config| config.access_point_id());
    let name = if point.is_empty() { id.to_owned() } else { format!("{id}/{point}") };
    if let Some(found) = known.get(&name) {
        return Ok(found.clone());
    }
    if id.starts_with(ID_PREFIX) || !point.is_empty() {
        return Err(format!(
            "file system {name} is not configured on this host: start its agent with --file-system \
             {name}=SERVER:/PATH"
        ));
    }
    Ok(FileSystem { server: id.to_owned(), path: "/".to_owned(), options: Vec::new() })
}

// === impl FileSystem ===

impl FromStr for FileSystem {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text}: expected SERVER:/PATH[,OPTION...]");
        // The server may be an IPv6 address, which has colons too.
        let at = text.find(":/").ok_or_else(wrong)?;
        let (server, rest) = (&text[..at], &text[at + 1..]);
        let mut parts = rest.split(',').map(str::to_owned);
        let path = parts.next().unwrap_or_default();
        let options: Vec<_> = parts.collect();
        if server.is_empty() || options.iter().any(String::is_empty) {
            return Err(wrong());
        }
        Ok(Self { server: server.to_owned(), path, options })
    }
}

impl TryFrom<String> for FileSystem {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<FileSystem> for String {
    fn from(known: FileSystem) -> Self {
        known.to_string()
    }
}

impl fmt::Display for FileSystem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.server, self.path)?;
        self.options.iter().try_for_each(|option| write!(formatter, ",{option}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(
        id: &str,
        root: Option<&str>,
        encrypted: bool,
        point: Option<&str>,
    ) -> ecs::EfsVolumeConfiguration {
        ecs::EfsVolumeConfiguration {
            file_system_id: Some(id.to_owned()),
            root_directory: root.map(str::to_owned),
            transit_encryption: encrypted.then(|| ecs::EfsTransitEncryption::Enabled.into()),
            authorization_config: point.map(|point| ecs::EfsAuthorizationConfig {
                access_point_id: Some(point.to_owned()),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn a_file_system_is_mounted_from_its_configured_server() {
        let known = FileSystems::from([
            ("fs-1".to_owned(), "10.0.0.5:/srv".parse().unwrap()),
            ("fs-1/fsap-2".to_owned(), "nas:/srv/app,protected,ro".parse().unwrap()),
            ("fs-6".to_owned(), "fd00::1:/".parse().unwrap()),
        ]);
        let rows = [
            (volume("fs-1", None, false, None), Ok((":/srv/", "10.0.0.5", ""))),
            (volume("fs-1", Some("/data/x/"), false, None), Ok((":/srv/data/x", "10.0.0.5", ""))),
            (volume("fs-1", Some("/"), true, Some("fsap-2")), Ok((":/srv/app/", "nas", ",ro"))),
            (volume("fs-6", None, false, None), Ok((":/", "fd00::1", ""))),
            (volume("nas.example.com", Some("export"), false, None), Ok((":/export", "nas.example.com", ""))),
            (volume("fs-1", None, true, None), Err("requires encryption in transit")),
            (volume("fs-9", None, false, None), Err("--file-system fs-9=SERVER:/PATH")),
            (volume("fs-1", None, true, Some("fsap-3")), Err("--file-system fs-1/fsap-3=SERVER:/PATH")),
        ];
        for (volume, expected) in rows {
            match (driver_options(&volume, &known), expected) {
                (Ok(found), Ok((device, server, more))) => {
                    assert_eq!((found["type"].as_str(), found["device"].as_str()), ("nfs", device));
                    assert_eq!(found["o"], format!("addr={server},{OPTIONS}{more}"));
                }
                (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
                (found, expected) => panic!("{volume:?}: {found:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn malformed_file_system_locations_are_rejected() {
        for text in ["", "nas", ":/srv", "nas:srv", "nas:/srv,", "nas:/srv,,ro"] {
            assert!(text.parse::<FileSystem>().is_err(), "{text}");
        }
        let text = "fd00::1:/srv,ro,nolock";
        assert_eq!(text.parse::<FileSystem>().unwrap().to_string(), text);
    }
}
