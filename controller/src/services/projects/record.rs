//! Builds the stored form of a release. Its content can hold passwords, so it is encrypted with a key of its project.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use berth_proto::admin::v1 as pb;
use berth_release::{Desired, content};
use berth_state::command::Command;
use berth_state::project::view::active;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::project::limits::{DEFAULT_TIME, LINES, STORED_BYTES};
use berth_types::project::{self, Edit, Key, Project, Release};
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
        })
    }

    /// Returns the next release, without its caller. A rollback keeps the content of the release that it has `restored`.
    pub(super) fn draft(
        &self,
        desired: &Desired,
        untouched: &[String],
        restored: Option<&Release>,
    ) -> Result<Release, ApiError> {
        let content_of = |release: Option<&Release>| {
            release.map(|it| self.content(it)).transpose().map(Option::unwrap_or_default)
        };
        let (newest, number) =
            (self.project.releases.last().map(AsRef::as_ref), self.project.newest_number() + 1);
        // Stacks are not rehearsed, so the templates of an open release may be some that its caller cannot deploy.
        let is_authorised = |it: &&std::sync::Arc<Release>| it.is_applied || it.stacks.is_empty();
        let base = restored.or_else(|| self.project.restorable().rfind(is_authorised).map(AsRef::as_ref));
        let (before, mut whole) = (content_of(newest)?, content_of(base)?);
        if restored.is_none() || whole.express.is_some() {
            whole = content::whole(desired, &whole, untouched);
        }
        let mut definitions = restored.map(|it| it.definitions.clone()).unwrap_or_default();
        for name in untouched.iter().filter(|_| restored.is_none()) {
            let kept = base
                .and_then(|it| it.definitions.get(name))
                .or_else(|| Some(&active(self.view, &self.key, name)?.task_definition));
            definitions.extend(kept.map(|it| (name.clone(), it.clone())));
        }
        let mut differences = content::differences(&before, &whole);
        differences.extend(desired.options.forced_services.iter().map(|name| format!("{name}: recreated")));
        let (now, seconds) = (self.shared.now(), desired.options.timeout_seconds.unsigned_abs());
        Ok(Release {
            number,
            version: restored.or_else(|| newest.filter(|_| before == whole)).map_or(number, |it| it.version),
            compose_project: whole.compose_project.clone(),
            created_at: now,
            deadline: now.plus(if seconds == 0 { DEFAULT_TIME } else { Duration::from_secs(seconds.into()) }),
            commit: restored.map_or(&desired.options.commit, |it| &it.commit).clone(),
            differences: differences.iter().take(LINES).map(|line| format!("{line:.400}")).collect(),
            request: self.seal(desired.content.clone(), Some(desired.options.clone()))?,
            content: self.seal(whole, None)?,
            rollback: restored.map(|it| project::Rollback { to: it.number, ..Default::default() }),
            rolls_back_on_failure: desired.options.rollback_on_failure,
            services: content::services(desired).into_iter().map(|it| (it.name, it.goal)).collect(),
            stacks: content::stacks(&desired.content),
            definitions,
            ..Release::default()
        })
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
