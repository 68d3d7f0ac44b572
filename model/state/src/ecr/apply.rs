//! Applies the commands of the image registry.
//!
//! Whether an image or layer may be removed is checked again here, so the order of the Raft log decides every race
//! between a push, a deployment and a deletion.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::tag;
use berth_types::core::time::Timestamp;
use berth_types::ecr::limits::{CACHE_RULES, ENTRIES, HOSTS, REPOSITORIES};
use berth_types::ecr::repository::exceeded;
use berth_types::ecr::{CacheRule, Command, Deletion, PutImage, Repository, Setting};
use berth_types::events::inbox::{EventPayload, Kind};

use super::view::{self, ImageUser, Usage};
use crate::apply::{APPLIED, Context};
use crate::change::Change;
use crate::command::Reply;
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let (now, level) = (context.now, context.shared.level);
    match command {
        Command::CreateRepository(repository) => create(context, Repository::clone(repository))?,
        Command::DeleteRepository { repository, force } => delete(context, repository, *force)?,
        Command::Configure { repository, setting } => {
            edit(context, repository, |it, _| configure(it, setting))?
        }
        Command::AddLayer { repository, digest, size } => add_layer(context, repository, digest, *size)?,
        Command::MountLayer { repository, digest, from } => {
            let size = view::layer(view::repository(from, context.state)?, digest)?.size;
            add_layer(context, repository, digest, size)?;
        }
        Command::TouchLayers { repository, digests } => edit(context, repository, |repository, _| {
            for digest in digests {
                if let Some(layer) = repository.layers.get_mut(digest) {
                    (layer.used_at, layer.is_released) = (now, false);
                }
            }
            Ok(())
        })?,
        Command::RemoveLayers { repository, digests, unused_since } => {
            edit(context, repository, |repository, _| {
                remove_layers(repository, digests, *unused_since);
                Ok(())
            })?
        }
        Command::PutImage(put) => put_image(context, put)?,
        Command::DeleteImages { repository, deletions } => {
            edit(context, repository, |repository, region| {
                delete_images(repository, deletions, region, now, level);
                Ok(())
            })?
        }
        Command::ExpireImages { repository, images } => edit(context, repository, |repository, region| {
            expire_images(repository, images, region, now, level);
            Ok(())
        })?,
        Command::CreateCacheRule(rule) => create_rule(context.state, rule)?,
        Command::UpdateCacheRule { prefix, credential_arn } => {
            let rule = view::cache_rule(prefix, context.state)?.clone();
            let rule = CacheRule { credential_arn: credential_arn.clone(), updated_at: now, ..rule };
            context.state.ecr.cache_rules.insert(prefix.clone(), rule);
        }
        Command::DeleteCacheRule(prefix) => {
            view::cache_rule(prefix, context.state)?;
            context.state.ecr.cache_rules.remove(prefix);
        }
        Command::AddHost(host) => {
            let hosts = &mut context.state.ecr.hosts;
            hosts.retain(|other| other != host);
            hosts.push(host.clone());
            hosts.drain(..hosts.len().saturating_sub(HOSTS));
        }
    }
    // Snapshots omit a registry that has no repositories or cache rules. Clear its host names too, so that restoring a
    // snapshot gives the same state.
    if context.state.ecr.is_empty() {
        context.state.ecr.hosts.clear();
    }
    APPLIED
}

/// Applies `change` to a copy of the repository, and stores the copy if `change` succeeds and the region stays within
/// its entry limit.
fn edit(
    context: &mut Context<'_>,
    name: &str,
    change: impl FnOnce(&mut Repository, &State) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut repository = view::repository(name, context.state)?.clone();
    let before = repository.entries();
    change(&mut repository, context.state)?;
    let added = repository.entries().saturating_sub(before);
    store(context, repository, added)
}

fn store(context: &mut Context<'_>, repository: Repository, added: usize) -> Result<(), ApiError> {
    if added > 0 && context.state.ecr.entries() + added > ENTRIES {
        return Err(exceeded(format!(
            "The registry is limited to {ENTRIES} images, tags, layers and references to them. Delete images, or add \
             lifecycle policies."
        )));
    }
    context.changed(Change::Repository(repository.name.clone()));
    context.state.ecr.repositories.insert(repository.name.clone(), Arc::new(repository));
    Ok(())
}

fn create(context: &mut Context<'_>, repository: Repository) -> Result<(), ApiError> {
    let (name, account) = (&repository.name, &context.state.scope().account);
    if context.state.ecr.repositories.contains_key(name) {
        let message =
            format!("The repository with name '{name}' already exists in the registry with id '{account}'");
        return Err(ApiError::new(EcrError::RepositoryAlreadyExists.into(), message));
    }
    if context.state.ecr.repositories.len() >= REPOSITORIES {
        return Err(exceeded(format!("A region can have at most {REPOSITORIES} repositories.")));
    }
    let added = repository.entries();
    store(context, repository, added)
}

fn delete(context: &mut Context<'_>, name: &str, force: bool) -> Result<(), ApiError> {
    if !force && view::repository(name, context.state)?.visible().next().is_some() {
        let account = &context.state.scope().account;
        let message = format!(
            "The repository with name '{name}' in registry with id '{account}' cannot be deleted because it still \
             contains images"
        );
        return Err(ApiError::new(EcrError::RepositoryNotEmpty.into(), message));
    }
    view::repository(name, context.state)?;
    context.state.ecr.repositories.remove(name);
    context.changed(Change::Repository(name.to_owned()));
    Ok(())
}

fn configure(repository: &mut Repository, setting: &Setting) -> Result<(), ApiError> {
    match setting {
        Setting::Mutability(mutability) => repository.mutability = mutability.clone(),
        Setting::ScanOnPush(is_on) => repository.scan_on_push = *is_on,
        Setting::Policy(policy) => repository.policy.clone_from(policy),
        Setting::Lifecycle(text) => repository.lifecycle.clone_from(text),
        Setting::Preview(text) => repository.preview = Some(text.clone()),
        Setting::Tags { put, remove } => {
            repository.resource_tags =
                tag::update(&repository.resource_tags, put.clone(), remove, |count| {
                    let message =
                        format!("A repository can have {} tags, not {count}.", tag::TAGS_PER_RESOURCE);
                    ApiError::new(EcrError::TooManyTags.into(), message)
                })?;
        }
    }
    Ok(())
}

fn add_layer(context: &mut Context<'_>, name: &str, digest: &Digest, size: u64) -> Result<(), ApiError> {
    let now = context.now;
    edit(context, name, |repository, _| {
        repository.add_layer(digest, size, now);
        Ok(())
    })
}

fn remove_layers(repository: &mut Repository, digests: &[Digest], unused_since: Option<Timestamp>) {
    for digest in digests {
        let layer = repository.layers.get(digest);
        if layer.is_some_and(|layer| {
            layer.references == 0 && unused_since.is_none_or(|since| layer.used_at <= since)
        }) {
            repository.layers.remove(digest);
        }
    }
}

fn put_image(context: &mut Context<'_>, put: &PutImage) -> Result<(), ApiError> {
    let (now, tables) = (context.now, &context.state.ecr);
    let add = |repository: &mut Repository| repository.check(put).map(|()| repository.put(put, now));
    if put.is_cached && !tables.repositories.contains_key(&put.repository) {
        let mut repository = Repository::new(&put.repository, now);
        add(&mut repository)?;
        return create(context, repository);
    }
    edit(context, &put.repository, |repository, _| add(repository))?;
    if !put.is_cached {
        context.state.events.emit(Kind::Image, context.revision, now, || EventPayload::Image {
            repository: put.repository.clone(),
            digest: put.digest.to_string(),
            tag: put.tag.clone(),
            media_type: put.manifest.media_type.clone(),
        });
    }
    Ok(())
}

/// Deletes tags and images. An image that is still in use is only hidden, and the garbage collector removes it later.
fn delete_images(
    repository: &mut Repository,
    deletions: &[Deletion],
    region: &State,
    now: Timestamp,
    level: u32,
) {
    let usage = Usage::at_level(repository, region, level);
    let mut doomed = BTreeSet::new();
    for Deletion { digest, tag, keeps_image, .. } in deletions {
        if let Some(tag) = tag {
            if repository.tags.get(tag).is_none_or(|tagged| tagged.digest != *digest) {
                continue;
            }
            repository.untag(tag);
        }
        let is_untagged = repository.images.get(digest).is_some_and(|image| image.tags.is_empty());
        if tag.is_none() || (is_untagged && !keeps_image) {
            doomed.insert(digest.clone());
        }
    }
    for digest in view::unlisted(repository, doomed) {
        if !usage.needs(&digest) {
            repository.remove(&digest, now, level);
            continue;
        }
        repository.mark_deleted(&digest);
        if deletions.iter().any(|it| it.gives_up_rollbacks && it.digest == digest) {
            if usage.users(&digest).all(|user| matches!(user, ImageUser::Rollback(_))) {
                repository.remove(&digest, now, level);
            } else if let Some(image) = repository.images.get_mut(&digest) {
                Arc::make_mut(image).gives_up_rollbacks = true;
            }
        }
    }
}

fn expire_images(
    repository: &mut Repository,
    images: &[(Digest, Vec<String>)],
    region: &State,
    now: Timestamp,
    level: u32,
) {
    let usage = Usage::at_level(repository, region, level);
    let is_unchanged =
        |digest, tags: &Vec<String>| repository.images.get(digest).is_some_and(|it| it.tags == *tags);
    let unused = images.iter().filter(|(digest, tags)| is_unchanged(digest, tags) && !usage.needs(digest));
    let doomed = unused.map(|(digest, _)| digest.clone()).collect();
    for digest in view::unlisted(repository, doomed) {
        repository.remove(&digest, now, level);
    }
}

fn create_rule(region: &mut State, rule: &CacheRule) -> Result<(), ApiError> {
    let rules = &mut region.ecr.cache_rules;
    if rules.contains_key(&rule.prefix) {
        let message = format!("A pull through cache rule with the prefix '{}' already exists.", rule.prefix);
        return Err(ApiError::new(EcrError::PullThroughCacheRuleAlreadyExists.into(), message));
    }
    if rules.len() >= CACHE_RULES {
        return Err(exceeded(format!("A region can have at most {CACHE_RULES} pull through cache rules.")));
    }
    rules.insert(rule.prefix.clone(), rule.clone());
    Ok(())
}
