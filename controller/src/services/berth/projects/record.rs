//! Builds the stored form of a release. Its content can hold passwords, so it is encrypted with a key of its project.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use berth_proto::admin::v1 as pb;
use berth_release::{Changes, Desired, Plan, content};
use berth_state::command::Command;
use berth_state::project::view::active;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::TaskDefinitionKey;
use berth_types::project::limits::{DEFAULT_TIME, LINES, SHOWN_STEPS, STORED_BYTES};
use berth_types::project::{self, Edit, Key, PlannedStep, Project, Release, Start};
use bytes::Bytes;
use prost::Message as _;

use crate::api::auth::SealingKey;
use crate::api::handlers::Shared;

/// A project with its key. One that is not stored yet has a new key, and no releases.
pub(super) struct Opened<'a> {
    pub(super) key: Key,
    pub(super) project: Project,
    pub(super) view: &'a State,
    shared: &'a Shared,
    data_key: SealingKey,
}

pub(super) fn edit(key: &Key, release: i32, edits: Vec<Edit>) -> Command {
    Command::Project(Box::new(project::Command::Edit { project: key.clone(), release, edits }))
}

/// Returns the differences of a release as they are stored and shown.
fn differences(
    changes: Option<&Changes>,
    before: &pb::ProjectContent,
    after: &pb::ProjectContent,
) -> Vec<String> {
    let of_services = || changes.map(|changes| changes.differences.clone());
    let lines = content::stack_differences(before, after).or_else(of_services).unwrap_or_default();
    bounded(&lines)
}

pub(super) fn bounded(lines: &[String]) -> Vec<String> {
    lines.iter().take(LINES).map(|line| format!("{line:.400}")).collect()
}

fn unreadable() -> ApiError {
    ApiError::client("The project cannot be decrypted: this controller has a different sealing key.")
}

// === impl Opened ===

impl<'a> Opened<'a> {
    pub(super) fn new(key: &Key, view: &'a State, shared: &'a Shared) -> Result<Self, ApiError> {
        let (subject, entropy) = (key.associated_data(), &shared.parts.entropy);
        let new = || {
            let digits = format!("{:032x}{:032x}", entropy.u128(), entropy.u128());
            Project {
                sealed_key: shared.authenticator.seal(&subject, &digits, entropy),
                releases: Vec::new(),
            }
        };
        let project = view.projects.get(key).map_or_else(new, |it| Project::clone(it));
        let digits = shared.authenticator.unseal(&subject, &project.sealed_key).ok_or_else(unreadable)?;
        Ok(Self {
            key: key.clone(),
            project,
            view,
            shared,
            data_key: SealingKey::from_hex(&digits).map_err(|_| unreadable())?,
        })
    }

    pub(super) fn content(&self, release: &Release) -> Result<pb::ProjectContent, ApiError> {
        self.open(&release.content).map(|it| it.content)
    }

    pub(super) fn open(&self, sealed: &[u8]) -> Result<Desired, ApiError> {
        let compressed = self
            .data_key
            .unseal("", sealed)
            .and_then(|it| BASE64_STANDARD.decode(it).ok())
            .ok_or_else(unreadable)?;
        let mut bytes = Vec::new();
        flate2::read::DeflateDecoder::new(&compressed[..])
            .read_to_end(&mut bytes)
            .map_err(|_| unreadable())?;
        let request = pb::DeployProjectRequest::decode(&bytes[..]).map_err(|_| unreadable())?;
        Ok(Desired {
            name: self.key.name.clone(),
            content: request.content.unwrap_or_default(),
            options: request.options.unwrap_or_default(),
            ..Default::default()
        })
    }

    pub(super) fn level(&self) -> u32 {
        self.shared.parts.consensus.view().level()
    }

    /// Returns the settings that the releases before this number have given the project's services. One that ended early counts
    /// only for what it has deployed. Otherwise a caller could store what its policy forbids, for an administrator to roll back to.
    pub(super) fn settings_before(&self, number: i32) -> Result<pb::ProjectContent, ApiError> {
        let earlier: Vec<_> =
            self.project.releases.iter().filter(|release| release.number < number).collect();
        let last_whole = earlier.iter().rposition(|release| release.is_applied).unwrap_or(0);
        let mut settings = pb::ProjectContent::default();
        for release in &earlier[last_whole..] {
            if release.is_applied {
                settings = self.content(release)?;
            } else if !release.deployed.is_empty() {
                let deployed = release.deployed.keys().map(String::as_str).collect();
                settings = content::after_part(&settings, self.content(release)?, &deployed);
            }
        }
        Ok(settings)
    }

    /// Returns the next release, without its caller. `restored` is the release that a rollback returns to.
    pub(super) fn draft(
        &self,
        desired: &Desired,
        changes: Option<&Changes>,
        restored: Option<&Release>,
    ) -> Result<Release, ApiError> {
        let newest = self.project.releases.last();
        let number = self.project.newest_number() + 1;
        let untouched = changes.map_or(&desired.content.other_services, |changes| &changes.untouched);
        // `start` corrects this, if that release does not get as far. Stacks are not rehearsed, so the templates of an open
        // release may be some that its caller cannot deploy.
        let awaited =
            self.project.open().filter(|release| release.is_applied || release.stacks.is_empty()).last();
        let before = awaited.map_or_else(|| self.settings_before(number), |release| self.content(release))?;
        let whole = content::whole(desired, &before, untouched);
        let repeated = match newest {
            Some(newest) => content::is_same(&self.content(newest)?, &whole).then_some(newest.as_ref()),
            None => None,
        };
        let running =
            |name: &String| Some((name.clone(), active(self.view, &self.key, name)?.task_definition.clone()));
        let now = self.shared.now();
        let seconds = desired.options.timeout_seconds.unsigned_abs();
        Ok(Release {
            number,
            version: restored.or(repeated).map_or(number, |same| same.version),
            compose_project: whole.compose_project.clone(),
            created_at: now,
            deadline: now.plus(if seconds == 0 { DEFAULT_TIME } else { Duration::from_secs(seconds.into()) }),
            commit: restored.map_or(&desired.options.commit, |release| &release.commit).clone(),
            differences: differences(changes, &before, &whole),
            request: self.seal(desired.content.clone(), Some(desired.options.clone()))?,
            rollback: restored.map(|release| project::Rollback { to: release.number, ..Default::default() }),
            rolls_back_on_failure: desired.options.rollback_on_failure,
            services: content::services(desired)
                .into_iter()
                .map(|service| (service.name, service.goal))
                .collect(),
            stacks: content::stacks(&desired.content),
            definitions: self
                .kept_stack_definitions(untouched)
                .chain(untouched.iter().filter_map(running))
                .collect(),
            content: self.seal(whole, None)?,
            ..Release::default()
        })
    }

    /// Returns what a release records when its turn has come. `desired` is its stored request.
    pub(super) fn start(&self, release: &Release, desired: &Desired, plan: &Plan) -> Result<Start, ApiError> {
        let before = self.settings_before(release.number)?;
        let whole = content::whole(desired, &before, &plan.changes.untouched);
        let differences = differences(Some(&plan.changes), &before, &whole);
        let is_outdated = !content::is_same(&self.content(release)?, &whole);
        let steps = plan.to_messages().into_iter().take(SHOWN_STEPS).map(|step| PlannedStep {
            phase: step.phase,
            action: step.action,
            name: step.name,
            description: step.description,
        });
        Ok(Start {
            services: plan.changes.found.clone(),
            steps: steps.collect(),
            removes: plan.removes(),
            fragile: plan.changes.fragile.clone(),
            replaced_secrets: self.seal_secrets(&plan.changes.replaced_secrets)?,
            differences,
            content: is_outdated.then(|| self.seal(whole, None)).transpose()?,
        })
    }

    /// Returns the values that the secrets had which a release has changed, if it has recorded them.
    pub(super) fn replaced_secrets(
        &self,
        release: &Release,
    ) -> Result<Option<Vec<pb::SecretValue>>, ApiError> {
        match release.record.as_ref().map(|record| &record.replaced_secrets) {
            None => Ok(None),
            Some(sealed) if sealed.is_empty() => Ok(Some(Vec::new())),
            Some(sealed) => Ok(Some(self.open(sealed)?.content.secrets)),
        }
    }

    fn seal_secrets(&self, secrets: &[pb::SecretValue]) -> Result<Bytes, ApiError> {
        if secrets.is_empty() {
            return Ok(Bytes::new());
        }
        self.seal(pb::ProjectContent { secrets: secrets.to_vec(), ..Default::default() }, None)
    }

    /// Returns the task definitions of the stacks that a release leaves alone, whose images a rollback would need.
    fn kept_stack_definitions(
        &self,
        untouched: &[String],
    ) -> impl Iterator<Item = (String, TaskDefinitionKey)> {
        let last =
            self.project.releases.iter().rfind(|release| release.is_applied && !release.stacks.is_empty());
        let definitions = last.into_iter().flat_map(|release| release.definitions.clone());
        definitions.filter(|(name, _)| untouched.contains(name))
    }

    pub(super) fn begin(&self, release: Release) -> Command {
        let (project, sealed_key) = (self.key.clone(), self.project.sealed_key.clone());
        Command::Project(Box::new(project::Command::Begin {
            project,
            sealed_key,
            release: Box::new(release),
        }))
    }

    fn seal(
        &self,
        content: pb::ProjectContent,
        options: Option<pb::ReleaseOptions>,
    ) -> Result<Bytes, ApiError> {
        let bytes = pb::DeployProjectRequest { content: Some(content), options, ..Default::default() }
            .encode_to_vec();
        let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
        let compressed =
            encoder.write_all(&bytes).and_then(|()| encoder.finish()).expect("a vector takes every write");
        let sealed = self.data_key.seal("", &BASE64_STANDARD.encode(compressed), &self.shared.parts.entropy);
        if sealed.len() > STORED_BYTES {
            return Err(ApiError::invalid(format!(
                "The project takes {} bytes when it is compressed, and the limit is {STORED_BYTES}. Split it, or mount large configs as files.",
                sealed.len()
            )));
        }
        Ok(sealed.into())
    }
}
