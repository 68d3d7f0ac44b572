//! `berth env`: the environment variables that point AWS's tools at the cluster.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::Path;

use berth_proto::admin::v1::{ListControllersRequest, WhoAmIRequest};
use clap::{Args, ValueEnum};

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::profile::{Profiles, write_private};

mod services;
mod terraform;

/// Print the environment for Terraform, the CDK, the AWS CLI and the SDKs
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the endpoint, the region and the profile's access key, including its secret. It also unsets the variables that
would send requests to AWS.

Examples:
  eval \"$(berth env)\"
  eval \"$(berth env --services)\"
  tofu providers schema -json | berth env --terraform - >berth_override.tf
  berth env --shell fish | source
  berth env --profile prod --region eu-west-1 -o json
  eval \"$(berth env --unset)\"")]
pub(crate) struct Env {
    /// The syntax to print
    #[arg(long, value_enum, default_value = "sh")]
    shell: Shell,
    /// URL of the AWS endpoint [default: the address that the controller reports]
    #[arg(long, env = "BERTH_CONSOLE_URL", value_name = "URL")]
    url: Option<String>,
    /// Send only Berth's services, or only these, to Berth, and all others to AWS
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', num_args = 0..=1, conflicts_with = "unset")]
    #[arg(default_missing_value = services::ALL, value_parser = services::parser())]
    services: Vec<String>,
    /// Print the commands that remove the variables
    #[arg(long, conflicts_with = "url")]
    unset: bool,
    /// Print a Terraform override file instead, for this output of `tofu providers schema -json`, or - for standard input
    #[arg(long, value_name = "SCHEMA.json", conflicts_with_all = ["unset", "services", "shell"])]
    terraform: Option<String>,
    /// Also override the provider blocks with these aliases
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', requires = "terraform")]
    alias: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Sh,
    Fish,
}

/// Environment variables by name. `None` unsets the variable.
type Variables = BTreeMap<String, Option<String>>;

/// The environment variables that `berth env` may set, apart from the CA bundles.
const MANAGED_VARIABLES: [&str; 10] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_DEFAULT_REGION",
    "AWS_DISABLE_HOST_PREFIX_INJECTION",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3_CONTROL",
    "AWS_REGION",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "CDK_S3_FORCE_PATH_STYLE",
];
const BUNDLES: [&str; 2] = ["AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"];
/// Environment variables that would make some AWS tools use other credentials or another endpoint.
const CONFLICTING: [&str; 7] = [
    "AWS_CREDENTIAL_EXPIRATION",
    "AWS_DEFAULT_PROFILE",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    "AWS_PROFILE",
    "AWS_SECURITY_TOKEN",
    "AWS_USE_DUALSTACK_ENDPOINT",
    "AWS_USE_FIPS_ENDPOINT",
];
/// The paths of the system CA bundle on Debian, Red Hat and macOS.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
/// The region to assume for older controller releases, which do not report their region.
const DEFAULT_REGION: &str = "us-east-1";

// === impl Env ===

impl Env {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        if let Some(schema) = &self.terraform {
            let text = self
                .variables(context)
                .await
                .and_then(|all| terraform::override_file(schema, &self.alias, &all));
            // An empty file would be valid, and would leave the provider pointed at AWS.
            if text.is_err() && !std::io::stdout().is_terminal() {
                context.output.line("berth env failed, so this file is invalid on purpose.")?;
            }
            context.output.verbatim().text(&text?)?;
            return Ok(Exit::Success);
        }
        let variables = if self.unset { Ok(unset(&context.home)) } else { self.variables(context).await };
        // On failure, print the shell command `false`. Otherwise `eval` would succeed on empty output, and the user's
        // next command would go to the real AWS.
        if variables.is_err() && context.output.is_human_readable() && !std::io::stdout().is_terminal() {
            context.output.line("false")?;
        }
        let variables = variables?;
        let script =
            || variables.iter().map(|(name, value)| self.shell.statement(name, value.as_deref())).collect();
        context.output.verbatim().document(&variables, || variables.keys().cloned().collect(), script)?;
        Ok(Exit::Success)
    }

    async fn variables(&self, context: &Context) -> Result<Variables, Failure> {
        let connection = Profiles::load(&context.home)?.connection(&context.overrides, &context.home)?;
        let (id, secret) =
            connection.access_key.ok_or_else(|| Failure::usage("the profile has no access key"))?;
        let client = context.connect()?.client;
        let home_region =
            Some(client.call(WhoAmIRequest {}).await?.region).filter(|region| !region.is_empty());
        let region = connection.region.or(home_region).unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let url = match &self.url {
            Some(url) if url.starts_with("http://") || url.starts_with("https://") => {
                url.trim_end_matches('/').to_owned()
            }
            Some(url) => return Err(Failure::usage(format!("`{url}` must start with http:// or https://"))),
            None => super::console::address(
                &client.call(ListControllersRequest {}).await?,
                &connection.endpoints,
            )?,
        };
        let mut all = unset(&context.home);
        let others = std::env::vars_os()
            .filter_map(|(name, _)| name.into_string().ok())
            .filter(|name| is_conflicting(name));
        all.extend(others.map(|name| (name, None)));
        if let Some(ca) = connection.ca_pem.filter(|_| url.starts_with("https:")) {
            let path = bundle(&ca, &context.home)?;
            all.extend(BUNDLES.map(|name| (name.to_owned(), Some(path.clone()))));
        }
        // S3 Control clients prefix the host name with the account ID. Many resolvers resolve `*.localhost`, but none
        // resolves `*.127.0.0.1`.
        let control = url.strip_prefix("http://127.0.0.1:").map(|port| format!("http://localhost:{port}"));
        let (url, control) = if self.services.is_empty() {
            (Some(url), control)
        } else {
            let names = services::variables(&self.services);
            let has_s3 = names.iter().any(|name| name.ends_with("_S3"));
            all.extend(names.into_iter().map(|name| (name, Some(url.clone()))));
            (None, control.or(Some(url)).filter(|_| has_s3))
        };
        let on = || Some("true".to_owned());
        let values = [
            ("AWS_ACCESS_KEY_ID", Some(id)),
            ("AWS_DEFAULT_REGION", Some(region.clone())),
            ("AWS_DISABLE_HOST_PREFIX_INJECTION", on()),
            ("AWS_EC2_METADATA_DISABLED", on()),
            ("AWS_ENDPOINT_URL", url),
            ("AWS_ENDPOINT_URL_S3_CONTROL", control),
            ("AWS_REGION", Some(region)),
            ("AWS_SECRET_ACCESS_KEY", Some(secret)),
            ("AWS_SESSION_TOKEN", connection.session_token),
            ("CDK_S3_FORCE_PATH_STYLE", on()),
        ];
        all.extend(values.map(|(name, value)| (name.to_owned(), value)));
        Ok(all)
    }
}

// === impl Shell ===

impl Shell {
    fn statement(self, name: &str, value: Option<&str>) -> String {
        match (self, value) {
            (Self::Sh, Some(value)) => format!("export {name}='{}';\n", value.replace('\'', r"'\''")),
            (Self::Sh, None) => format!("unset {name};\n"),
            (Self::Fish, Some(value)) => {
                format!("set -gx {name} '{}';\n", value.replace('\\', r"\\").replace('\'', r"\'"))
            }
            (Self::Fish, None) => format!("set -e {name}; or true;\n"),
        }
    }
}

/// Returns the variables that `berth env` sets, each with the value `None` so that it is unset. A CA bundle that the
/// user set is left alone.
fn unset(home: &Path) -> Variables {
    let is_own = |name: &&str| std::env::var_os(name).is_some_and(|path| Path::new(&path).starts_with(home));
    let endpoints = services::variables(&[services::ALL.to_owned()]);
    MANAGED_VARIABLES
        .into_iter()
        .chain(BUNDLES.into_iter().filter(is_own))
        .map(str::to_owned)
        .chain(endpoints.into_iter().filter(|name| std::env::var_os(name).is_some()))
        .map(|name| (name, None))
        .collect()
}

/// Returns whether an environment variable must be unset because it conflicts with `berth env`. Names are printed
/// unquoted, so only valid shell names match.
fn is_conflicting(name: &str) -> bool {
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    CONFLICTING.contains(&name) || (name.starts_with("AWS_ENDPOINT_URL_") && is_name)
}

/// Writes the cluster's CA certificate and the system's CA bundle to one file, because the AWS endpoint may have a
/// certificate from a public CA.
fn bundle(ca: &str, home: &Path) -> Result<String, Failure> {
    let system =
        SYSTEM_BUNDLES.iter().find_map(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    let name = format!("aws-ca-{:.16}.pem", berth_process::backup::checksum(ca.as_bytes()));
    let path = std::path::absolute(home.join(name)).or_usage(|| format!("finding {}", home.display()))?;
    let text = format!("{}\n{system}", ca.trim_end());
    if !std::fs::read_to_string(&path).is_ok_and(|known| known == text) {
        write_private(&path, &text).or_usage(|| format!("writing {}", path.display()))?;
    }
    Ok(path.display().to_string())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_any_value_back_unchanged() {
        let value = "a'b \"$(echo c)\" `echo d` \\ ;\n'";
        let script = Shell::Sh.statement("VALUE", Some(value)) + "printf %s \"$VALUE\"";
        assert_eq!(Command::new("sh").args(["-c", &script]).output().unwrap().stdout, value.as_bytes());
        assert_eq!(Shell::Fish.statement("A", Some(r"\'")), "set -gx A '\\\\\\'';\n");
        assert!(is_conflicting("AWS_ENDPOINT_URL_S3") && !is_conflicting("AWS_ENDPOINT_URL_;x"));
    }
}
