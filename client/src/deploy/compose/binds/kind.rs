//! Decides whether a bind mount is project files, data or a host path, and tells the user.
//!
//! A wrong guess must lose no data. So whatever may be written is data, except well-known configuration, and that is
//! mounted read-only.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::super::deploy::is_global;
use super::super::{Scope, text};
use super::{Bind, files_name, is_system, mounts, persistent, relative};

/// The extensions and names of files that people write and programs only read.
const CONFIGURATION_FILES: &str = "Caddyfile cfg cnf conf crt css hcl html ini js key lua pem properties py rb sh sql \
    template toml vcl xml yaml yml";
/// The folders from which common images read configuration, scripts or static pages.
const CONFIGURATION_FOLDERS: &str = "/docker-entrypoint-initdb.d /docker-entrypoint.d /etc/alertmanager /etc/caddy \
    /etc/grafana/provisioning /etc/grafana/provisioning/dashboards /etc/grafana/provisioning/datasources \
    /etc/mysql/conf.d /etc/nginx /etc/nginx/conf.d /etc/nginx/templates /etc/prometheus /usr/local/apache2/htdocs \
    /usr/local/etc/haproxy /usr/share/caddy /usr/share/logstash/pipeline /usr/share/nginx/html";
/// The files that only keep an empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Content of the deployment.
    Files,
    /// A path on the host that local content seeds once.
    Data,
    /// A path on the host to which nothing is copied.
    #[default]
    Host,
}

/// What the project and the cluster say about a path.
struct Facts<'a> {
    path: &'a Path,
    /// The entries of `volumes` that mount it.
    uses: Vec<&'a Value>,
    is_written: bool,
    /// The nearest volume that contains it.
    outer: Option<(&'a Path, &'a Bind)>,
    /// What it is if it is a volume.
    volume: Bind,
    has_volume: bool,
}

/// Classifies a path, given the paths that sort before it. Returns `None` for a system path.
pub(super) fn decide(scope: &mut Scope<'_>, path: &Path, earlier: &BTreeMap<PathBuf, Bind>) -> Option<Bind> {
    let services = scope.services();
    let all: Vec<_> = mounts(services).filter(|(.., source)| source == path).collect();
    let uses: Vec<&Value> = all.iter().map(|(_, given, _)| *given).collect();
    let shown = shown(scope, path);
    let chosen = chosen(scope, &shown, &uses);
    if is_system(path) && chosen.is_none_or(|kind| kind == Kind::Host) {
        scope.note(format!("{shown}: host path"));
        return None;
    }

    let is_written = uses.iter().any(|given| given["read_only"] != true);
    let may_be_data = is_written && shown.starts_with('.') && chosen.is_none_or(|kind| kind == Kind::Data);
    // Well-known configuration is sent with the deployment, and so is no volume.
    let is_known_configuration =
        || chosen.is_none() && has_content(path) && uses.iter().all(|given| is_configuration(path, given));
    let is_private = may_be_data && !is_known_configuration();
    let volume = persistent(scope, path, is_private.then_some(&shown));
    let facts = Facts {
        path,
        is_written,
        uses,
        outer: path.ancestors().find_map(|outer| {
            let bind = earlier.get(outer)?;
            (bind.name.is_some() || bind.kind == Kind::Data).then_some((outer, bind))
        }),
        has_volume: volume.name.as_ref().is_some_and(|name| scope.target.storage.volumes.contains_key(name)),
        volume,
    };

    let (kind, why) = match chosen {
        Some(kind) => (kind, describe(kind).to_owned()),
        None => guess(scope, &facts, &shown),
    };
    let is_volume = all.iter().any(|(key, given, _)| {
        !is_global(&services[*key]) && (kind == Kind::Data || given["read_only"] != true)
    });
    if kind == Kind::Files || !is_volume || !facts.volume.is_docker_volume {
        scope.note(format!("{shown}: {why}"));
    } else if !facts.has_volume && (has_content(path) || path.is_file()) {
        scope.error(format!(
            "{shown} has local content, which only a key with host access can copy into a volume. To deploy its files, \
             mount it with `:ro`. To start without them, move it away"
        ));
    } else {
        scope.note(format!("{shown}: data, kept in a Docker volume that gets no local files"));
    }

    let bind = match kind {
        Kind::Files => Bind { is_write_protected: chosen.is_none(), ..Bind::default() },
        _ if is_volume => facts.volume,
        _ if facts.outer.is_some() => Bind::default(),
        Kind::Data | Kind::Host => Bind { host_path: facts.volume.host_path, ..Bind::default() },
    };
    Some(Bind { kind, is_chosen: chosen.is_some(), shown, ..bind })
}

/// Returns the kind of a path for which the file sets none, and how to explain that to the user.
fn guess(scope: &Scope<'_>, facts: &Facts<'_>, shown: &str) -> (Kind, String) {
    let path = facts.path;
    let storage = &scope.target.storage;
    let with = |kind, more: &str| (kind, format!("{}{more}", describe(kind)));
    if !shown.starts_with('.') || (path.exists() && !path.is_file() && !path.is_dir()) {
        return with(Kind::Host, "");
    }

    let was_files = storage.archive(&files_name(shown)).is_some();
    // If any mount is writable, only the writable ones decide.
    let mut deciding = facts.uses.iter().filter(|given| !facts.is_written || given["read_only"] != true);
    let is_configuration =
        (was_files || has_content(path)) && deciding.all(|given| is_configuration(path, given));
    // A service that mounts the whole project does not turn the configuration of the others into data.
    if let Some((outer_path, outer)) = facts.outer
        && !(is_configuration && scope.project.dir.starts_with(outer_path))
    {
        let kind = if facts.is_written { Kind::Data } else { Kind::Host };
        return (kind, format!("data, as part of {}", outer.shown));
    }

    // A path that was deployed as files and is missing in this checkout must not become data. The deployment then fails,
    // instead of starting the service on an empty folder.
    if facts.is_written && !is_configuration && (!was_files || path.exists()) {
        return with(
            Kind::Data,
            if has_content(path) { ". To deploy local changes, mount it with `:ro`" } else { "" },
        );
    }

    // `persistent` names every path.
    let name = facts.volume.name.as_deref().unwrap_or_default();
    let was_on_host = facts.volume.host_path.is_some();
    let was_volume = facts.has_volume || (facts.is_written && was_on_host);
    if !was_files && was_volume && !storage.replaced.contains(name) {
        let advice = format!("`--replace-volume {name}` deploys the local files instead");
        return (Kind::Data, format!("data, because an earlier apply made it a volume. {advice}"));
    }

    if !was_files && !has_content(path) && (was_on_host || !path.exists()) {
        return with(
            Kind::Host,
            ", because it is missing or empty here. If the host lacks it too, it is an empty folder",
        );
    }

    with(
        Kind::Files,
        if facts.is_written {
            " and mounted read-only. If the service writes there, set `x-berth: {kind: data}`"
        } else {
            ""
        },
    )
}

fn describe(kind: Kind) -> &'static str {
    match kind {
        Kind::Files => "project files, sent with the deployment",
        Kind::Data => "data, kept in a volume that local content seeds only once",
        Kind::Host => "host path",
    }
}

/// Returns the kind that `x-berth` sets on any mount of a path.
fn chosen(scope: &mut Scope<'_>, shown: &str, uses: &[&Value]) -> Option<Kind> {
    let mut kinds = BTreeSet::new();
    for given in uses.iter().map(|given| &given["x-berth"]["kind"]).filter(|kind| !kind.is_null()) {
        let kind = match given.as_str() {
            Some("files") => Kind::Files,
            Some("data") => Kind::Data,
            Some("host") => Kind::Host,
            _ => {
                scope.error(format!("`x-berth.kind` of {shown} must be files, data or host"));
                continue;
            }
        };
        kinds.insert(kind);
    }
    if kinds.len() > 1 {
        scope.error(format!("the mounts of {shown} differ in `x-berth.kind`"));
    }
    kinds.pop_first()
}

/// Returns a path as every checkout writes it. Only a path relative to the project starts with a dot.
fn shown(scope: &Scope<'_>, path: &Path) -> String {
    let path = match relative(scope.project, path) {
        Some(outside) if outside.starts_with("..") || outside.starts_with("~") => outside,
        Some(inside) => Path::new(".").join(inside),
        None => path.to_owned(),
    };
    path.to_string_lossy().replace(char::is_control, "?")
}

fn is_configuration(path: &Path, given: &Value) -> bool {
    let target = PathBuf::from(text(&given["target"]));
    let is_known_folder =
        |folder: &Path| CONFIGURATION_FOLDERS.split_whitespace().any(|known| folder == Path::new(known));
    if !path.is_file() {
        return is_known_folder(&target);
    }

    let ending = target.extension().or_else(|| target.file_name()).unwrap_or_default();
    // Its owner may execute it, and others may not write to it.
    let is_program = target.extension().is_none()
        && path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o102 == 0o100);
    is_program
        || target.parent().is_some_and(is_known_folder)
        || CONFIGURATION_FILES.split_whitespace().any(|known| ending == known)
}

/// Returns whether a path has more than a placeholder, such as an empty file or `.gitkeep`. What cannot be read may have.
fn has_content(path: &Path) -> bool {
    match path.read_dir() {
        Ok(entries) => {
            entries.flatten().any(|entry| PLACEHOLDERS.iter().all(|name| entry.file_name() != *name))
        }
        Err(_) => path.metadata().is_ok_and(|metadata| metadata.is_dir() || metadata.len() > 0),
    }
}
