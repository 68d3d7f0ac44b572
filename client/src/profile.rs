//! CLI profiles, which select the controllers, the access key and the ECS cluster. They are stored in `config.toml` in
//! Berth's home directory.
//!
//! Flags and environment variables override the profile, and the profile overrides the defaults. A profile either
//! refers to the `admin.json` that `berth init` writes, or holds its own CA certificate and access key.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use berth_process::identity::AdminIdentity;
use berth_process::region::is_well_formed;
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, OrUsage as _};

/// The default port of controllers.
pub const DEFAULT_PORT: u16 = 7400;

/// The default profile name. Commands use this profile, and `berth init` creates it, if the user names no other.
pub const DEFAULT_PROFILE: &str = "default";

/// The content of `config.toml`: all profiles, and the name of the current one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profiles {
    /// The profile to use if a command does not name one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    #[serde(default)]
    pub profiles: BTreeMap<String, Profile>,
}

/// The settings for connecting to one installation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// The controller addresses as `HOST:PORT`. Any controller can serve a request.
    pub endpoints: Vec<String>,
    /// The path of the `admin.json` that contains the CA certificate and the access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<PathBuf>,
    /// The CA certificate: a path, or the PEM text itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<String>,
    /// The default ECS cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The default region. `None` means the installation's home region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The session of `berth login`. It is used instead of the access key until `berth logout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<SavedLogin>,
}

/// The temporary credentials of a person.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedLogin {
    pub name: String,
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
    /// In the format of RFC 3339.
    pub expires_at: String,
    /// The cluster that the role is limited to, and its region. They replace the profile's defaults.
    pub cluster: Option<String>,
    pub region: Option<String>,
    pub console_url: Option<String>,
}

/// Connection settings from flags and environment variables. Each overrides the profile's value.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    pub profile: Option<String>,
    pub endpoints: Vec<String>,
    pub ca: Option<String>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    pub session_token: Option<String>,
    pub cluster: Option<String>,
    pub region: Option<String>,
}

/// The resolved settings for connecting to an installation.
#[derive(Clone, Debug)]
pub struct Connection {
    pub endpoints: Vec<String>,
    pub ca_pem: Option<String>,
    /// The access key ID and the secret access key.
    pub access_key: Option<(String, String)>,
    /// The session token of a temporary access key.
    pub session_token: Option<String>,
    pub cluster: String,
    /// The region of requests. `None` means the installation's home region.
    pub region: Option<String>,
}

// === impl Profiles ===

impl Profiles {
    fn path(home: &Path) -> PathBuf {
        home.join("config.toml")
    }

    /// Loads the profiles from `home`. A missing file counts as no profiles.
    pub fn load(home: &Path) -> Result<Self, Failure> {
        let path = Self::path(home);
        match std::fs::read_to_string(&path) {
            Ok(text) => toml::from_str(&text).or_usage(|| format!("reading {}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Failure::usage(format!("reading {}: {error}", path.display()))),
        }
    }

    /// Writes the profiles atomically, so that a crash leaves either the old file or the new one.
    pub fn store(&self, home: &Path) -> Result<(), Failure> {
        let path = Self::path(home);
        let writing = || format!("writing {}", path.display());
        let text = toml::to_string_pretty(self).or_usage(writing)?;
        write_private(&path, &text).or_usage(writing)
    }

    /// Returns the name of the selected profile, and the profile if it exists. A missing profile is an error only if
    /// the caller requested it in `named`.
    pub fn select(&self, named: Option<&str>) -> Result<(String, Option<&Profile>), Failure> {
        if let Some(name) = named {
            return match self.profiles.get(name) {
                Some(profile) => Ok((name.to_owned(), Some(profile))),
                None => Err(self.no_such(name)),
            };
        }
        let name = self.current.as_deref().unwrap_or(DEFAULT_PROFILE);
        Ok((name.to_owned(), self.profiles.get(name)))
    }

    /// Returns the selected profile's login, unless an access key in the environment overrides it.
    pub fn login(&self, overrides: &Overrides) -> Option<&SavedLogin> {
        self.select(overrides.profile.as_deref())
            .ok()?
            .1?
            .login
            .as_ref()
            .filter(|_| overrides.access_key_id.is_none())
    }

    /// Names the selected profile. Controllers that override it are named too, because they may be another installation's.
    pub(crate) fn describe(&self, overrides: &Overrides, connection: &Connection) -> Result<String, Failure> {
        let mut text = match self.select(overrides.profile.as_deref())? {
            (name, Some(_)) => format!("profile {name}"),
            (_, None) => "no profile".to_owned(),
        };
        if let Some(first) = overrides.endpoints.first() {
            text += &format!(", controller {first}");
        }
        if let Some(region) = &connection.region {
            text += &format!(", region {region}");
        }
        Ok(text)
    }

    /// Returns the failure for a profile that does not exist.
    pub fn no_such(&self, name: &str) -> Failure {
        let known: Vec<&str> = self.profiles.keys().map(String::as_str).collect();
        let failure = Failure::usage(format!("there is no profile `{name}`"));
        if known.is_empty() {
            return failure.hint("no profiles exist: create one with `berth init` or `berth dev`");
        }
        failure.hint(format!(
            "available profiles: {}; create it with `berth profile set {name} --endpoint HOST:PORT`",
            known.join(", ")
        ))
    }

    /// Resolves the connection settings from the overrides, the selected profile and the files in `home`.
    pub fn connection(&self, overrides: &Overrides, home: &Path) -> Result<Connection, Failure> {
        let (_, profile) = self.select(overrides.profile.as_deref())?;
        let default_identity = home.join("admin.json");
        let mut profile = match profile {
            Some(profile) => profile.clone(),
            None if default_identity.exists() => {
                Profile { identity: Some(default_identity), ..Profile::default() }
            }
            None if !overrides.endpoints.is_empty() => Profile::default(),
            None => {
                return Err(Failure::usage("no cluster is configured yet").hint(
                    "`berth dev` starts one on this machine, and `berth install root@HOST` on your hosts. For one \
                     that exists, use `berth login`, or copy the admin.json of `berth init` or `berth install`, and \
                     see `berth profile set --help`",
                ));
            }
        };
        if !overrides.endpoints.is_empty() {
            profile.endpoints.clone_from(&overrides.endpoints);
        }
        if profile.endpoints.is_empty() {
            profile.endpoints.push(format!("127.0.0.1:{DEFAULT_PORT}"));
        }
        profile.connection(overrides, home)
    }
}

// === impl Overrides ===

impl Overrides {
    pub fn from_environment() -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let endpoints = variable("BERTH_ENDPOINTS").unwrap_or_default();
        Self {
            profile: variable("BERTH_PROFILE"),
            endpoints: endpoints.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect(),
            ca: variable("BERTH_CA"),
            access_key_id: variable("BERTH_ACCESS_KEY_ID"),
            secret_access_key: variable("BERTH_SECRET_ACCESS_KEY"),
            session_token: variable("BERTH_SESSION_TOKEN"),
            cluster: variable("BERTH_CLUSTER"),
            region: variable("BERTH_REGION"),
        }
    }
}

// === impl Profile ===

impl Profile {
    pub fn connection(mut self, overrides: &Overrides, home: &Path) -> Result<Connection, Failure> {
        let mut session_token = overrides.session_token.clone().filter(|_| overrides.access_key_id.is_some());
        if let Some(login) = self.login.take().filter(|_| overrides.access_key_id.is_none()) {
            (self.access_key_id, self.secret_access_key) =
                (Some(login.access_key_id), Some(login.secret_access_key));
            session_token = Some(login.session_token);
            if login.cluster.is_some() {
                (self.cluster, self.region) = (login.cluster, login.region);
            }
        }
        let identity = match &self.identity {
            Some(path) => Some(load_identity(&home.join(path))?),
            None => None,
        };
        let ca = overrides.ca.clone().or(self.ca);
        let ca_pem = match ca {
            Some(ca) => Some(pem(&ca, home)?),
            None => identity.as_ref().map(|identity| identity.ca_pem.clone()),
        };
        let id = overrides.access_key_id.clone().or(self.access_key_id);
        let secret = overrides.secret_access_key.clone().or(self.secret_access_key);
        let access_key = match (id, secret) {
            (Some(id), Some(secret)) => Some((id, secret)),
            (None, None) => identity
                .map(|identity| (identity.admin_key.access_key_id, identity.admin_key.secret_access_key)),
            _ => {
                return Err(Failure::usage("an access key needs both its id and its secret")
                    .hint("set BERTH_ACCESS_KEY_ID and BERTH_SECRET_ACCESS_KEY, or neither"));
            }
        };
        let endpoints =
            self.endpoints.iter().map(|endpoint| normalise(endpoint)).collect::<Result<_, _>>()?;
        let cluster = overrides.cluster.clone().or(self.cluster).unwrap_or_else(|| "default".to_owned());
        let region = overrides.region.clone().or(self.region).filter(|region| !region.is_empty());
        if let Some(region) = region.as_ref().filter(|region| !is_well_formed(region)) {
            return Err(Failure::usage(format!("`{region}` is not a valid region"))
                .hint("a region may contain only lower-case letters, digits and hyphens"));
        }
        Ok(Connection { endpoints, ca_pem, access_key, session_token, cluster, region })
    }
}

fn load_identity(path: &Path) -> Result<AdminIdentity, Failure> {
    AdminIdentity::load(path).or_usage(|| format!("reading the identity {}", path.display())).map_err(
        |failure| {
            failure.hint(
                "`berth init` writes it on a controller's host; copy it from there, or name another profile",
            )
        },
    )
}

/// Returns `ca` if it is PEM text, and otherwise reads the file that it names.
fn pem(ca: &str, home: &Path) -> Result<String, Failure> {
    if ca.contains("-----BEGIN") {
        return Ok(ca.to_owned());
    }
    let path = home.join(ca);
    std::fs::read_to_string(&path).or_usage(|| format!("reading the CA certificate {}", path.display()))
}

/// Normalises an endpoint to `HOST:PORT`. A scheme is ignored, and a missing port becomes the default port.
pub fn normalise(endpoint: &str) -> Result<String, Failure> {
    let bare = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest).trim_end_matches('/');
    let (host, port) = match bare.rsplit_once(':') {
        // The colons inside an IPv6 address do not introduce a port.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (bare, None),
    };
    let port = match port {
        None => Some(DEFAULT_PORT),
        Some(port) => port.parse::<u16>().ok().filter(|port| *port > 0),
    };
    match port {
        Some(port) if !host.is_empty() && !host.contains(['/', ' ']) => {
            let brackets = host.contains(':') && !host.starts_with('[');
            Ok(if brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
        }
        _ => {
            Err(Failure::usage(format!("`{endpoint}` is not a valid endpoint")).hint("write it as HOST:PORT"))
        }
    }
}

/// Returns Berth's home directory: `$BERTH_HOME`, or `~/.config/berth`.
pub fn home() -> Result<PathBuf, Failure> {
    if let Some(home) = std::env::var_os("BERTH_HOME").filter(|home| !home.is_empty()) {
        return Ok(PathBuf::from(home));
    }
    match std::env::home_dir() {
        Some(home) if !home.as_os_str().is_empty() => Ok(home.join(".config/berth")),
        _ => {
            Err(Failure::usage("cannot find the home directory")
                .hint("set BERTH_HOME to a writable directory"))
        }
    }
}

/// Atomically writes a file that only its owner can read.
pub fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    let new = path.with_extension("new");
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    std::fs::File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profiles() -> Profiles {
        let mut profiles = Profiles { current: Some("prod".to_owned()), ..Profiles::default() };
        let prod = Profile {
            endpoints: vec!["c1.example:7400".to_owned(), "c2.example".to_owned()],
            ca: Some("-----BEGIN CERTIFICATE-----\n".to_owned()),
            access_key_id: Some("BKA".to_owned()),
            secret_access_key: Some("s3cret".to_owned()),
            cluster: Some("web".to_owned()),
            region: Some("eu-west-1".to_owned()),
            ..Profile::default()
        };
        profiles.profiles.insert("prod".to_owned(), prod);
        profiles
    }

    #[test]
    fn the_config_file_round_trips_and_is_private() {
        use std::os::unix::fs::PermissionsExt as _;
        let home = tempfile::tempdir().expect("a temporary directory can be created");
        assert_eq!(Profiles::load(home.path()).expect("a missing file is not an error"), Profiles::default());
        profiles().store(home.path()).expect("the profiles can be written");
        assert_eq!(Profiles::load(home.path()).expect("the profiles can be read"), profiles());
        let mode =
            std::fs::metadata(home.path().join("config.toml")).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn flags_win_over_the_profile_and_the_profile_over_defaults() {
        let home = Path::new("/nowhere");
        let connection = profiles().connection(&Overrides::default(), home).expect("the profile is complete");
        assert_eq!(connection.endpoints, ["c1.example:7400", "c2.example:7400"]);
        assert_eq!((connection.cluster.as_str(), connection.region.as_deref()), ("web", Some("eu-west-1")));
        assert_eq!(connection.access_key, Some(("BKA".to_owned(), "s3cret".to_owned())));
        let overrides = Overrides {
            endpoints: vec!["other:1".to_owned()],
            cluster: Some("batch".to_owned()),
            region: Some("us-west-2".to_owned()),
            ..Overrides::default()
        };
        let connection = profiles().connection(&overrides, home).expect("the profile is complete");
        assert_eq!(
            (connection.endpoints, connection.cluster, connection.region.as_deref()),
            (vec!["other:1".to_owned()], "batch".to_owned(), Some("us-west-2"))
        );
    }

    #[test]
    fn a_missing_profile_is_an_error_that_names_the_known_ones() {
        let overrides = Overrides { profile: Some("staging".to_owned()), ..Overrides::default() };
        let failure =
            profiles().connection(&overrides, Path::new("/nowhere")).expect_err("the profile does not exist");
        assert_eq!(failure.message, "there is no profile `staging`");
        assert!(failure.hint.expect("the failure has a hint").starts_with("available profiles: prod"));
    }

    #[test]
    fn without_any_profile_the_hint_suggests_dev_or_init() {
        let failure = Profiles::default()
            .connection(&Overrides::default(), Path::new("/nowhere"))
            .expect_err("no profile is configured");
        let hint = failure.hint.expect("the failure has a hint");
        assert!(hint.contains("berth dev") && hint.contains("berth init"), "{hint}");
    }

    #[test]
    fn normalises_endpoints() {
        let rows = [
            ("10.0.0.1:7400", Some("10.0.0.1:7400")),
            ("10.0.0.1", Some("10.0.0.1:7400")),
            ("https://c1.example:443/", Some("c1.example:443")),
            ("[::1]:7400", Some("[::1]:7400")),
            ("::1", Some("[::1]:7400")),
            ("host:port", None),
            ("host:0", None),
            ("", None),
            (":7400", None),
        ];
        for (endpoint, expected) in rows {
            assert_eq!(normalise(endpoint).ok().as_deref(), expected, "{endpoint}");
        }
    }
}
