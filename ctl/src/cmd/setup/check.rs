//! `berth check`: reports which resources of a Terraform plan Berth supports.

use std::io::Read;

use clap::Args;
use serde_json::Value;

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::table::{Cell, Table, Tone, Visibility};

mod arguments;
mod plan;
mod providers;

use plan::{Finding, Support};
use providers::Skipped;

/// The maximum size of a Terraform plan. A plan contains the configuration and two Terraform states, so it is far
/// larger than the CLI's other input files.
const PLAN_BYTES: u64 = 256 << 20;
const HINT: &str = "run `tofu plan -out plan`, then `tofu show -json plan`";

/// List which resources of a Terraform plan are supported
#[derive(Debug, Args)]
#[command(after_help = "\
Reads a plan or a state as JSON, and contacts no cluster. Exits with 1 if a resource is rejected or not offered.
In a plan, it skips provider aliases that set profile, access_key or endpoints. See docs/aws/terraform.md.

Examples:
  tofu plan -out plan && tofu show -json plan | berth check -
  terraform show -json >state.json && berth check state.json      a stack that runs on AWS today")]
pub(crate) struct Check {
    /// The output of `tofu show -json`, or - for standard input
    #[arg(value_name = "PLAN.json")]
    file: String,
    /// Skip the resources of this provider block, such as aws.cloud
    #[arg(long, value_name = "NAME")]
    skip_provider: Vec<String>,
    /// Check this alias although it has its own credentials or endpoints
    #[arg(long, value_name = "NAME")]
    include_provider: Vec<String>,
    /// Judge for an installation after `berth stack hardening ignore`
    #[arg(long)]
    ignore_hardening: bool,
}

/// Reads JSON that Terraform printed. `hint` says how to get it.
pub(crate) fn read_json(file: &str, hint: &'static str) -> Result<Value, Failure> {
    let name = input_name(file);
    let invalid = |problem: String| Failure::usage(format!("{name}: {problem}")).hint(hint);
    let bytes = read(file).or_usage(|| format!("reading {name}"))?;
    if bytes.len() as u64 > PLAN_BYTES {
        return Err(invalid(format!("it is larger than {} MiB", PLAN_BYTES >> 20)));
    }
    let json = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&bytes);
    serde_json::from_slice(json).map_err(|error| invalid(format!("it is not JSON: {error}")))
}

// === impl Check ===

impl Check {
    pub(crate) fn run(&self, context: &Context) -> Result<Exit, Failure> {
        let name = input_name(&self.file);
        let invalid = |problem: &str| Failure::usage(format!("{name}: {problem}")).hint(HINT);
        let document = read_json(&self.file, HINT)?;
        let skipped = Skipped::of(&document, &self.skip_provider, &self.include_provider)
            .map_err(|problem| Failure::usage(format!("{name}: {problem}")))?;
        let findings = plan::review(&document, &skipped, self.ignore_hardening).map_err(invalid)?;
        let failing = || findings.iter().filter(|finding| finding.support >= Support::Rejected);
        context.output.document(
            &findings,
            || failing().map(|finding| finding.address.clone()).collect(),
            || context.output.table(&table(&findings), "There are no resources."),
        )?;
        for address in plan::registry_logins(&document) {
            context.output.note(&format!(
                "warning: a provisioner of {address} may log in at ACCOUNT.dkr.ecr.REGION.amazonaws.com, which sends Berth's token \
                 to AWS. Use the host of `repository_url`."
            ));
        }
        let counts: Vec<String> = findings
            .chunk_by(|one, next| one.support == next.support)
            .map(|same| format!("{} {}", same.len(), same[0].support.text()))
            .collect();
        if !counts.is_empty() {
            context.output.note(&format!("Resources: {}.", counts.join(", ")));
        }
        Ok(if failing().next().is_some() { Exit::Rejected } else { Exit::Success })
    }
}

fn input_name(file: &str) -> &str {
    if file == "-" { "standard input" } else { file }
}

fn read(file: &str) -> std::io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if file == "-" { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(file)?) };
    let mut bytes = Vec::new();
    source.take(PLAN_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn table(findings: &[Finding]) -> Table {
    let mut table = Table::new(&[
        ("RESOURCE", Visibility::Always),
        ("SUPPORT", Visibility::Always),
        ("REASON", Visibility::Wrapped(1)),
    ]);
    for finding in findings {
        let tone = match finding.support {
            Support::Supported => Tone::Good,
            Support::OtherProvider => Tone::Quiet,
            Support::NoEffect => Tone::Busy,
            Support::Rejected | Support::NotOffered => Tone::Bad,
        };
        table.row([
            finding.address.as_str().into(),
            Cell::with_tone(finding.support.text(), tone),
            finding.reason.as_str().into(),
        ]);
    }
    table
}
