//! A task definition under construction, with the errors and notes for its Compose service.

use std::ops::RangeInclusive;

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::Report;
use super::load::{Project, entries, items, text};
use crate::deploy::notes::Note;
use crate::json::nearest::suggestion;

pub(super) struct Mapping<'a> {
    pub project: &'a Project,
    pub key: &'a str,
    pub service: &'a Value,
    pub task: ecs::RegisterTaskDefinitionRequest,
    pub container: ecs::ContainerDefinition,
    pub(super) linux: ecs::LinuxParameters,
    pub docker: ecs::DockerOptions,
    report: &'a mut Report,
}

pub(super) fn owned(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

pub(super) fn strings(value: &Value) -> Vec<String> {
    items(value).filter_map(owned).collect()
}

pub(super) fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

// === impl Mapping ===

impl<'a> Mapping<'a> {
    pub(super) fn new(project: &'a Project, key: &'a str, family: &str, report: &'a mut Report) -> Self {
        Self {
            project,
            key,
            service: &project.model["services"][key],
            task: ecs::RegisterTaskDefinitionRequest {
                family: Some(family.to_owned()),
                ..Default::default()
            },
            container: ecs::ContainerDefinition::default(),
            linux: ecs::LinuxParameters::default(),
            docker: ecs::DockerOptions::default(),
            report,
        }
    }

    pub(super) fn finish(mut self) -> ecs::RegisterTaskDefinitionRequest {
        self.container.linux_parameters = unless_default(self.linux);
        self.container.docker_options = unless_default(self.docker);
        self.task.container_definitions = vec![self.container];
        self.task
    }

    /// Iterates over the project's other services.
    pub(super) fn others(&self) -> impl Iterator<Item = &'a Value> {
        entries(&self.project.model["services"])
            .filter(|(key, _)| *key != self.key)
            .map(|(_, service)| service)
    }

    /// Returns the value at a dotted path in the Compose service.
    pub(super) fn at(&self, path: &str) -> &'a Value {
        path.split('.').fold(self.service, |value, key| &value[key])
    }

    pub(super) fn reject(&mut self, path: &str, predicate: &str) {
        self.report.errors.push(format!("service {}: `{path}` {predicate}", self.key));
    }

    pub(super) fn unsupported(&mut self, path: &str, remedy: &str) {
        self.reject(path, &format!("is not supported: {remedy}"));
    }

    pub(super) fn note(&mut self, path: &str, predicate: &str) {
        self.report.notes.push(Note::of_service(self.key, format!("`{path}` {predicate}")));
    }

    pub(super) fn no_effect(&mut self, path: &str, reason: &str) {
        self.note(path, &format!("has no effect: {reason}"));
    }

    /// Rejects the keys of a mapping that are not in `known`.
    pub(super) fn allow_only(&mut self, path: &str, value: &Value, known: &[&str]) {
        for (key, _) in entries(value).filter(|(key, _)| !known.contains(&key.as_str())) {
            self.reject(
                &format!("{path}.{key}"),
                &format!("is not supported{}", suggestion(key, known.iter().copied())),
            );
        }
    }

    /// Returns the value of the Compose service's setting `key`, if it is set. Rejects a value that is not in
    /// `allowed`.
    pub(super) fn choice(&mut self, key: &str, allowed: &[&str]) -> Option<&'a str> {
        let value = self.service[key].as_str()?;
        if !allowed.contains(&value) {
            self.unsupported(
                &format!("{key}: {value}"),
                &format!("use {}, or remove it", allowed.join(" or ")),
            );
        }
        Some(value)
    }

    pub(super) fn integer(&mut self, path: &str, range: RangeInclusive<i32>) -> Option<i32> {
        self.number_in_range(path, self.at(path), range)
    }

    /// Parses a number or a numeric string, if it is set. Rejects a value outside `range`.
    pub(super) fn number_in_range(
        &mut self,
        path: &str,
        value: &Value,
        range: RangeInclusive<i32>,
    ) -> Option<i32> {
        let number = value.as_i64().or_else(|| text(value).parse().ok());
        let number =
            number.and_then(|number| i32::try_from(number).ok()).filter(|number| range.contains(number));
        if number.is_none() && !value.is_null() {
            self.reject(path, &format!("must be between {} and {}", range.start(), range.end()));
        }
        number
    }

    /// Returns the normalised path of a mount point. Rejects a relative path.
    pub(super) fn mount_point(&mut self, key: &str, path: &str) -> String {
        let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if !path.starts_with('/') || parts.is_empty() || parts.contains(&"..") || path.contains([':', '\0']) {
            self.reject(key, &format!("needs an absolute path without `..` or `:`, not `{path}`"));
        }
        format!("/{}", parts.join("/"))
    }
}
