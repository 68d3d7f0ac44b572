//! The secrets, parameters and log groups of an imported cluster. They hold data and may be shared, so they belong to no
//! stack: missing ones are created, and none is ever changed or deleted.

use std::collections::BTreeMap;
use std::path::Path;

use berth_proto::logs::v1::{CreateLogGroupRequest, PutRetentionPolicyRequest};
use berth_proto::secretsmanager::v1::{CreateSecretRequest, DescribeSecretRequest};
use berth_proto::ssm::v1::{GetParameterRequest, PutParameterRequest};

use super::{Index, SecretValues, VALUES_FILE, read};
use crate::cmd::deployment::apply::change::{Kind, Resource, Step};
use crate::cmd::deployment::apply::deployed;
use crate::context::Session;
use crate::failure::Failure;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) notes: Vec<String>,
    new: Vec<(Step, String)>,
    log_groups: BTreeMap<String, Option<i32>>,
}

pub(super) async fn plan(session: &Session, index: Index, dir: &Path) -> Result<Plan, Failure> {
    let path = dir.join(VALUES_FILE);
    let values: SecretValues = if path.exists() { read(&path)? } else { SecretValues::default() };
    let (mut plan, mut missing) = (Plan { log_groups: index.log_groups, ..Plan::default() }, Vec::new());
    for (resource, names, mut values) in [
        (Resource::Secret, index.secrets, values.secrets),
        (Resource::Parameter, index.parameters, values.parameters),
    ] {
        for name in names {
            let kind = if exists(session, resource, &name).await? { Kind::Unchanged } else { Kind::New };
            let step = Step { kind, resource, name };
            match (kind, values.remove(&step.name)) {
                (Kind::New, Some(value)) => plan.new.push((step.clone(), value)),
                (Kind::New, None) => missing.push(step.text()),
                (_, Some(_)) => plan.notes.push(format!("The {} exists, and keeps its value.", step.text())),
                (_, None) => {}
            }
            plan.steps.push(step);
        }
    }
    if missing.is_empty() {
        return Ok(plan);
    }
    Err(Failure::rejected(format!(
        "the tasks need values that do not exist here:\n  {}",
        missing.join("\n  ")
    ))
    .hint("create them with `berth secret` and `berth parameter`, or import with `--secret-values`"))
}

// === impl Plan ===

impl Plan {
    pub(super) async fn create(self, session: &Session) -> Result<(), Failure> {
        for (step, value) in self.new {
            let (name, value) = (Some(step.name.clone()), Some(value));
            let named = |failure: Failure| Failure {
                message: format!("{}: {}", step.text(), failure.message),
                ..failure
            };
            if step.resource == Resource::Secret {
                session
                    .client
                    .call(CreateSecretRequest { name, secret_string: value, ..Default::default() })
                    .await
                    .map_err(named)?;
            } else {
                let (r#type, tier) =
                    (Some("SecureString".to_owned()), Some("Intelligent-Tiering".to_owned()));
                session
                    .client
                    .call(PutParameterRequest { name, value, r#type, tier, ..Default::default() })
                    .await
                    .map_err(named)?;
            }
        }
        for (name, retention_in_days) in self.log_groups {
            let request = CreateLogGroupRequest { log_group_name: Some(name.clone()), ..Default::default() };
            match session.client.call(request).await {
                Err(failure) if failure.is("ResourceAlreadyExistsException") => continue,
                created => created?,
            };
            if retention_in_days.is_some() {
                session
                    .client
                    .call(PutRetentionPolicyRequest { log_group_name: Some(name), retention_in_days })
                    .await?;
            }
        }
        Ok(())
    }
}

async fn exists(session: &Session, resource: Resource, name: &str) -> Result<bool, Failure> {
    let name = Some(name.to_owned());
    Ok(if resource == Resource::Secret {
        deployed::find(session, DescribeSecretRequest { secret_id: name }).await?.is_some()
    } else {
        deployed::find(session, GetParameterRequest { name, with_decryption: None }).await?.is_some()
    })
}
