//! `berth federation`: the issuer through which tasks get credentials of AWS.

use std::path::{Path, PathBuf};

use berth_proto::admin::v1 as pb;
use clap::Subcommand;
use serde_json::{Value, json};

use crate::context::Context;
use crate::details::Details;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::date_time;

const PUBLISH: &str =
    "Unless the controllers serve the issuer's URL, publish the files of `berth federation export` there.";

/// Let tasks use AWS without access keys
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Tasks whose role has the tag berth:aws-role get the credentials of that AWS role. See docs/aws/federation.md.

Examples:
  berth federation enable --issuer https://id.example.com --sts-endpoint https://sts.eu-west-1.amazonaws.com
  berth federation export issuer
  berth federation trust-policy web
  berth federation check web")]
pub(crate) enum Federation {
    /// Issue tokens, or change the settings. An omitted option keeps its value
    Enable {
        /// The public URL of the documents [default: the controller's AWS endpoint]
        #[arg(long, value_name = "URL")]
        issuer: Option<String>,
        /// The STS at which tokens are exchanged for credentials
        #[arg(long, value_name = "URL")]
        sts_endpoint: Option<String>,
    },
    /// Stop issuing tokens. The settings and keys are kept
    Disable,
    /// Show the settings and keys
    #[command(visible_alias = "get")]
    Describe,
    /// Write the two public documents, for a bucket or a web server
    Export {
        /// The folder in which .well-known is created
        dir: PathBuf,
    },
    /// Print the trust policy for the AWS role that a task role names
    TrustPolicy {
        /// The task role
        role: String,
    },
    /// Check the published documents, and that a task role can assume its AWS role
    Check {
        /// The task role
        role: Option<String>,
    },
    /// Sign with the next keys, if they are published
    Rotate {
        /// Rotate even if verifiers may not know the next keys
        #[arg(long)]
        force: bool,
        /// Replace all keys, after a leak. New tokens are rejected until you publish again
        #[arg(long)]
        revoke: bool,
    },
}

// === impl Federation ===

impl Federation {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        let changes_documents = matches!(self, Self::Enable { issuer: Some(_), .. } | Self::Rotate { .. });
        let settings = match self {
            Self::Enable { issuer, sts_endpoint } => {
                client.call(pb::UpdateFederationRequest { enabled: Some(true), issuer, sts_endpoint }).await?
            }
            Self::Disable => {
                client
                    .call(pb::UpdateFederationRequest { enabled: Some(false), ..Default::default() })
                    .await?
            }
            Self::Describe => client.call(pb::DescribeFederationRequest {}).await?,
            Self::Rotate { force, revoke } => {
                client.call(pb::RotateFederationKeysRequest { force, revoke }).await?
            }
            Self::Export { dir } => {
                return export(&client.call(pb::DescribeFederationRequest {}).await?, &dir, context);
            }
            Self::TrustPolicy { role } => {
                return print_policy(
                    &client.call(pb::GetFederationTrustPolicyRequest { role }).await?,
                    context,
                );
            }
            Self::Check { role } => {
                let request = pb::CheckFederationRequest { role: role.unwrap_or_default() };
                return print_checks(&client.call(request).await?, context);
            }
        };
        let text = || details(&settings).render(context.output.render_options());
        context.output.result(&settings, || vec![settings.issuer.clone()], text)?;
        if changes_documents {
            context.output.note(PUBLISH);
        }
        Ok(Exit::Success)
    }
}

fn export(settings: &pb::FederationSettings, dir: &Path, context: &Context) -> Result<Exit, Failure> {
    if settings.keys.is_empty() {
        return Err(Failure::rejected("there are no documents yet").hint("run `berth federation enable`"));
    }
    let dir = dir.join(".well-known");
    std::fs::create_dir_all(&dir).or_usage(|| format!("creating {}", dir.display()))?;
    let mut files = Vec::new();
    for (name, content) in
        [("openid-configuration", &settings.discovery_document), ("jwks.json", &settings.key_set)]
    {
        // A web server may be serving this folder, and must never see half a file.
        let (path, partial) = (dir.join(name), dir.join(format!("{name}.tmp")));
        std::fs::write(&partial, content)
            .and_then(|()| std::fs::rename(&partial, &path))
            .or_usage(|| format!("writing {}", path.display()))?;
        files.push(path.display().to_string());
    }
    context.output.document(&json!({ "files": files }), || files.clone(), || files.join("\n"))?;
    Ok(Exit::Success)
}

fn print_policy(response: &pb::GetFederationTrustPolicyResponse, context: &Context) -> Result<Exit, Failure> {
    let policy: Value = serde_json::from_str(&response.policy)
        .map_err(|error| Failure::rejected(format!("the controller's policy is not JSON: {error}")))?;
    context.output.document(&policy, || vec![response.aws_role_arn.clone()], || format!("{policy:#}"))?;
    context.output.note(&format!("Make this the trust policy of {}.", response.aws_role_arn));
    Ok(Exit::Success)
}

fn print_checks(response: &pb::CheckFederationResponse, context: &Context) -> Result<Exit, Failure> {
    let mut table = Table::new(&[
        ("CHECK", Visibility::Always),
        ("RESULT", Visibility::Always),
        ("REASON", Visibility::Wrapped(1)),
    ]);
    let mut failed = Vec::new();
    for check in &response.checks {
        let result = if check.error.is_empty() {
            Cell::with_tone("ok", Tone::Good)
        } else {
            failed.push(check.name.clone());
            Cell::with_tone("failed", Tone::Bad)
        };
        table.row([check.name.as_str().into(), result, check.error.as_str().into()]);
    }
    context.output.result(
        response,
        || failed.clone(),
        || context.output.table(&table, "Nothing was checked."),
    )?;
    Ok(if failed.is_empty() { Exit::Success } else { Exit::Rejected })
}

fn details(settings: &pb::FederationSettings) -> Details {
    let mut keys = Table::new(&["ID", "ALGORITHM", "STATUS"].map(|name| (name, Visibility::Always)));
    for key in &settings.keys {
        keys.row([key.id.as_str().into(), key.algorithm.as_str().into(), key.status.as_str().into()]);
    }
    let mut details = Details::new();
    details
        .field("Federation", if settings.enabled { "enabled" } else { "disabled" })
        .field("Issuer", &settings.issuer)
        .field("STS endpoint", if settings.sts_endpoint.is_empty() { "none" } else { &settings.sts_endpoint })
        .optional("Last rotation", settings.rotated_at.as_ref().map(|at| date_time(Some(at))))
        .table("Keys", keys);
    details
}
