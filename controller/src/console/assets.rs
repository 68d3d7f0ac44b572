//! The console's static files, embedded in the binary.
//!
//! The files in `controller/console/` are served as they are, without a build step. Their URLs contain a hash of all
//! files, so a browser fetches each version once. Nothing is loaded from other sites. The page has no inline styles and
//! one inline script, which reloads the page if a file fails to load: a browser that changes networks aborts all
//! requests in flight.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use ring::digest::{Context, SHA256, digest};

use super::text;

/// Embeds console files as pairs of name and contents.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_bytes!(concat!("../../console/", $name)).as_slice())),*]
    };
}

const FILES: &[(&str, &[u8])] = &files![
    "actions.js",
    "alarms.js",
    "api.js",
    "archive.js",
    "audit.js",
    "balancers.js",
    "capacity.js",
    "changes.js",
    "chart.js",
    "cluster.js",
    "clusters.js",
    "conditions.js",
    "definitions.js",
    "diagnosis.js",
    "domains.js",
    "environment.js",
    "explain.js",
    "findings.js",
    "fleet.js",
    "forms.js",
    "groups.js",
    "hooks.js",
    "host-status.js",
    "hosts.js",
    "htm.js",
    "icon.svg",
    "images.js",
    "instances.js",
    "launch.js",
    "libraries.js",
    "lines.js",
    "logs.js",
    "main.js",
    "metrics.js",
    "network.js",
    "others.js",
    "preact.js",
    "project.js",
    "projects.js",
    "provision.js",
    "readiness.js",
    "register.js",
    "releases.js",
    "routes.js",
    "rules.js",
    "run.js",
    "scaling.js",
    "schedules.js",
    "search.js",
    "series.js",
    "services.js",
    "sso.js",
    "stacks.js",
    "start.js",
    "steps.js",
    "style.css",
    "table.js",
    "tasks.js",
    "terminal.js",
    "traffic.js",
    "ui.js",
    "undo.js",
    "uplot.css",
    "uplot.js",
    "values.js",
    "volumes.js",
    "what-if.js",
    "view.js",
    "xterm-fit.js",
    "xterm.css",
    "xterm.js"
];
const PAGE: &str = include_str!("../../console/index.html");

/// The name prefixes of the libraries that `libraries.js` loads only when a page needs them.
const ON_DEMAND: [&str; 2] = ["uplot", "xterm"];

/// Placeholders in `index.html` for the assets' base URL and the module preload links.
const ROOT: &str = "{assets}";
const MODULES: &str = "{modules}";

/// The page's only inline script, and its placeholder. The Content Security Policy allows the script by its hash.
const BOOT: &str = include_str!("../../console/boot.js");
const BOOT_PLACEHOLDER: &str = "{boot}";

/// The Content Security Policy, except for `script-src`, which is appended with the inline script's hash.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, HeaderValue); 4] = [
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
    (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
    (header::VARY, HeaderValue::from_static("accept-encoding")),
];

static ASSETS: LazyLock<Assets> = LazyLock::new(Assets::pack);

struct Assets {
    version: String,
    policy: HeaderValue,
    page: StaticFile,
    files: BTreeMap<&'static str, StaticFile>,
}

/// A static file, in plain and in gzip form.
struct StaticFile {
    content_type: &'static str,
    plain: Bytes,
    compressed: Bytes,
}

/// Serves the console's HTML page, which browsers revalidate on every load.
pub(super) async fn page(headers: HeaderMap) -> Response {
    let tag = format!("\"{}\"", ASSETS.version);
    if text(&headers, header::IF_NONE_MATCH) == Some(&tag) {
        return (StatusCode::NOT_MODIFIED, HEADERS, ASSETS.policy()).into_response();
    }
    ASSETS.page.response(&headers, "no-cache", &tag)
}

/// Serves a static file. During an upgrade, a browser may request a version of the file that this controller does not
/// have. The response to such a request must not be cached.
pub(super) async fn asset(Path((version, name)): Path<(String, String)>, headers: HeaderMap) -> Response {
    let Some(file) = ASSETS.files.get(&*name) else { return StatusCode::NOT_FOUND.into_response() };
    let is_same = version == ASSETS.version;
    let kept = if is_same { "public, max-age=31536000, immutable" } else { "no-store" };
    file.response(&headers, kept, &format!("\"{}\"", ASSETS.version))
}

// === impl Assets ===

impl Assets {
    fn pack() -> Self {
        let mut hash = Context::new(&SHA256);
        hash.update(PAGE.as_bytes());
        hash.update(BOOT.as_bytes());
        for (name, content) in FILES {
            hash.update(name.as_bytes());
            hash.update(content);
        }
        let hash = hash.finish();
        let version = hex::encode(&hash.as_ref()[..8]);
        let root = format!("assets/{version}");
        let modules = FILES.iter().filter(|(name, _)| name.ends_with(".js") && !is_on_demand(name));
        let modules =
            modules.map(|(name, _)| format!("<link rel=\"modulepreload\" href=\"{root}/{name}\">\n"));
        let page = PAGE.replace(MODULES, &modules.collect::<String>()).replace(ROOT, &root);
        let page = page.replace(BOOT_PLACEHOLDER, BOOT);
        let boot = STANDARD.encode(digest(&SHA256, BOOT.as_bytes()));
        let policy = format!("{POLICY}; script-src 'self' 'sha256-{boot}'");
        let files = FILES
            .iter()
            .map(|(name, content)| (*name, StaticFile::new(content_type(name), Bytes::from_static(content))));
        Self {
            version,
            policy: HeaderValue::try_from(policy).expect("the policy contains only visible ASCII"),
            page: StaticFile::new("text/html; charset=utf-8", page.into()),
            files: files.collect(),
        }
    }

    fn policy(&self) -> [(HeaderName, HeaderValue); 1] {
        [(header::CONTENT_SECURITY_POLICY, self.policy.clone())]
    }
}

fn is_on_demand(name: &str) -> bool {
    ON_DEMAND.iter().any(|prefix| name.starts_with(prefix))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

// === impl StaticFile ===

impl StaticFile {
    fn new(content_type: &'static str, plain: Bytes) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&plain).expect("writing to a Vec cannot fail");
        let compressed = encoder.finish().expect("writing to a Vec cannot fail").into();
        Self { content_type, plain, compressed }
    }

    fn response(&self, headers: &HeaderMap, kept: &'static str, tag: &str) -> Response {
        let is_unpacked = text(headers, header::ACCEPT_ENCODING).is_some_and(|known| known.contains("gzip"));
        let about =
            [(header::CONTENT_TYPE, self.content_type), (header::CACHE_CONTROL, kept), (header::ETAG, tag)];
        if is_unpacked {
            let packed = [(header::CONTENT_ENCODING, "gzip")];
            return (HEADERS, ASSETS.policy(), about, packed, self.compressed.clone()).into_response();
        }
        (HEADERS, ASSETS.policy(), about, self.plain.clone()).into_response()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_file_of_the_console_is_served() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let names =
            std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let is_served = |name: &String| {
            !["boot.js", "index.html"].contains(&name.as_str()) && !name.starts_with("LICENSE-")
        };
        let names: BTreeSet<String> = names.filter(is_served).collect();
        assert_eq!(names, FILES.iter().map(|(name, _)| (*name).to_owned()).collect());
    }

    #[test]
    fn the_console_is_small_and_loads_nothing_from_other_sites() {
        let first = ASSETS.files.iter().filter(|(name, _)| !is_on_demand(name)).map(|(_, file)| file);
        let size: usize = first.chain([&ASSETS.page]).map(|file| file.compressed.len()).sum();
        assert!(size <= 165 << 10, "{size} bytes");
        assert!(!ASSETS.policy.to_str().unwrap().contains("unsafe"));
        assert!(!PAGE.contains("<style") && !PAGE.contains("style=") && !PAGE.contains("//"), "{PAGE}");
        let known =
            PAGE.matches(" src=\"{assets}/").count() + PAGE.matches("<script>{boot}</script>").count();
        assert_eq!(PAGE.matches("<script").count(), known);
        assert!(!BOOT.contains("</"), "it would end there");
    }
}
