//! The permissions that one request needs: actions on resources, and the condition keys that policies can test.

use std::collections::BTreeMap;

use berth_state::state::{RegionView, View};
use berth_types::access::role_name;
use berth_types::iam::policy::Document;

use super::resources;
use crate::api::auth::Principal;
use crate::limits::AUTHORIZATION_CHECKS;

/// Collects the permissions that a request needs. The operation's permission declaration adds them.
pub(crate) struct Needs<'a> {
    /// The state of the request's region.
    pub(crate) view: &'a RegionView,
    /// The state of the whole installation, which contains IAM and the access keys.
    pub(crate) deployment: &'a View,
    pub(crate) principal: &'a Principal,
    /// The IAM action that authorised the Session Manager session, if such a session makes this call.
    pub(crate) granted_by: Option<&'a str>,
    action: &'a str,
    /// Whether the operation's declared permissions already cover the IAM action named after the operation. If not,
    /// that action is required on the resource `*`.
    has_own: bool,
    pub(super) keys: Vec<(String, Vec<String>)>,
    /// The keys of [`Self::add_key`].
    pub(super) added: Vec<(String, Vec<String>)>,
    /// The sizes of a task that has no task-level size. The request must be allowed both with and without these keys.
    pub(super) implied: Vec<(&'static str, u64)>,
    list: Vec<Need>,
}

/// A resource, with the tags, condition keys and resource policy that authorisation uses.
#[derive(Clone, Debug)]
pub(crate) struct Resource {
    /// The canonical ARN, or `*`.
    pub(crate) arn: String,
    pub(super) tags: BTreeMap<String, String>,
    /// Condition keys of this resource. They override the request's condition keys.
    pub(super) keys: Vec<(&'static str, String)>,
    /// The keys of [`Self::add_key`].
    pub(super) added: Vec<(String, Option<String>)>,
    /// The service that uses the resource on the caller's behalf.
    pub(super) via: Option<&'static str>,
    pub(super) policy: Option<Document>,
}

/// One required permission: an action on a resource.
#[derive(Clone, Debug)]
pub(super) struct Need {
    pub(super) action: String,
    pub(super) resource: Resource,
    pub(super) rule: Rule,
}

/// An additional rule that applies to a required permission, besides the caller's policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// IAM policies alone decide whether the request is allowed.
    Policies,
    /// Only administrators are allowed, regardless of policies. The text completes the sentence "only an administrator
    /// may".
    Administrator(&'static str),
    /// The caller passes the role with this name to tasks.
    PassToTasks(String),
    /// The caller assumes the role with this name.
    Assume(String),
    /// A task without an execution role will read the secret with the caller's permissions.
    Delegated,
    /// Denies the request with this reason if the caller is a task whose role has no policy. Ignored for other callers.
    Foreign(&'static str),
}

// === impl Needs ===

impl<'a> Needs<'a> {
    pub(super) fn new(
        action: &'a str,
        view: &'a RegionView,
        deployment: &'a View,
        principal: &'a Principal,
        granted_by: Option<&'a str>,
    ) -> Self {
        Self {
            view,
            deployment,
            principal,
            granted_by,
            action,
            has_own: false,
            keys: Vec::new(),
            added: Vec::new(),
            implied: Vec::new(),
            list: Vec::new(),
        }
    }

    /// Requires the operation's own action on `resource`. If the declaration names no resource, the action is required
    /// on `*`.
    pub(crate) fn on(&mut self, resource: Resource) {
        self.has_own = true;
        self.push(self.action, resource, Rule::Policies);
    }

    /// Requires the operation's own action on the resource of each item in `references`.
    pub(crate) fn on_each<T>(&mut self, references: &[T], resource: impl Fn(&T) -> Resource) {
        for reference in references.iter().take(AUTHORIZATION_CHECKS + 1) {
            self.on(resource(reference));
        }
    }

    /// Requires an additional action on `resource`.
    pub(crate) fn also(&mut self, action: &str, resource: Resource) {
        self.push(action, resource, Rule::Policies);
    }

    /// Declares that the caller needs no permission for the operation's own action.
    pub(crate) fn no_permission(&mut self) {
        self.has_own = true;
    }

    /// Restricts the request to administrators. `what` completes the sentence "only an administrator may".
    pub(crate) fn administrator(&mut self, what: &'static str) {
        self.has_own = true;
        self.push(self.action, Resource::any(), Rule::Administrator(what));
    }

    /// Requires `iam:PassRole` for a role that is passed to an AWS service. For roles passed to ECS tasks, use
    /// [`Self::run`].
    pub(crate) fn pass_role(&mut self, role: &str, service: &str) {
        self.also("iam:PassRole", resources::role(role, self.deployment).key("iam:PassedToService", service));
    }

    /// Requires `action` on a role, in place of the IAM action named after the operation. The role's trust policy must
    /// also allow `action`.
    pub(crate) fn assume(&mut self, action: &str, role: &str) {
        self.has_own = true;
        self.push(action, resources::role(role, self.deployment), Rule::Assume(role_name(role).to_owned()));
    }

    /// Sets a condition key for the whole request.
    pub(crate) fn key(&mut self, name: &str, value: impl ToString) {
        self.keys.push((name.to_owned(), vec![value.to_string()]));
    }

    /// Sets a condition key, unless `value` is `None`.
    pub(crate) fn optional_key(&mut self, name: &str, value: Option<impl ToString>) {
        self.keys(name, value);
    }

    /// Sets a multi-valued condition key, unless `values` is empty.
    pub(crate) fn keys(&mut self, name: &str, values: impl IntoIterator<Item = impl ToString>) {
        let values = values.into_iter().take(AUTHORIZATION_CHECKS + 1).map(|value| value.to_string());
        let values: Vec<String> = values.collect();
        if !values.is_empty() {
            self.keys.push((name.to_owned(), values));
        }
    }

    /// Like [`Self::keys`], for a value that the operation did not set before feature level 22. It cannot cut off a
    /// running service at the upgrade: see `Context::add`.
    pub(crate) fn add_key(&mut self, name: &str, values: impl IntoIterator<Item = impl ToString>) {
        let known = self.keys.len();
        self.keys(name, values);
        self.added.extend(self.keys.drain(known..));
    }

    /// Sets the condition keys `aws:RequestTag/*` and `aws:TagKeys`.
    pub(crate) fn request_tags<K: AsRef<str>, V: AsRef<str>>(
        &mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) {
        let mut names = Vec::new();
        // Policies compare tag keys case-insensitively, so tags that differ only in case share one condition key.
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in tags.into_iter().take(AUTHORIZATION_CHECKS + 1) {
            let name = format!("aws:RequestTag/{}", key.as_ref().to_lowercase());
            values.entry(name).or_default().push(value.as_ref().to_owned());
            names.push(key.as_ref().to_owned());
        }
        self.keys.extend(values);
        self.tag_keys(&names);
    }

    /// Sets the condition key `aws:TagKeys`.
    pub(crate) fn tag_keys(&mut self, keys: &[String]) {
        self.keys("aws:TagKeys", keys);
    }

    /// The name of the operation, such as `RunTask`.
    pub(crate) fn operation(&self) -> &'a str {
        self.action.rsplit(':').next().unwrap_or(self.action)
    }

    /// Returns whether the request exceeds the limit on permission checks or on condition values.
    pub(super) fn is_full(&self) -> bool {
        let values: usize = self.keys.iter().chain(&self.added).map(|(_, values)| values.len()).sum();
        self.list.len() > AUTHORIZATION_CHECKS || values > AUTHORIZATION_CHECKS
    }

    pub(super) fn push(&mut self, action: &str, resource: Resource, rule: Rule) {
        if self.list.len() <= AUTHORIZATION_CHECKS {
            self.list.push(Need { action: action.to_owned(), resource, rule });
        }
    }

    /// Takes all required permissions, with the operation's own action first.
    pub(super) fn take(&mut self) -> Vec<Need> {
        if !self.has_own {
            let need =
                Need { action: self.action.to_owned(), resource: Resource::any(), rule: Rule::Policies };
            self.list.insert(0, need);
        }
        std::mem::take(&mut self.list)
    }

    /// Returns the own action and the ECS actions in `list` again, with the implied sizes.
    pub(super) fn with_implied_sizes(&self, list: &[Need]) -> Vec<Need> {
        let applies = |need: &&Need| {
            !self.implied.is_empty()
                && need.rule == Rule::Policies
                && (need.action == self.action || need.action.starts_with("ecs:"))
        };
        let sized = |need: &Need| {
            let sizes = self.implied.iter().map(|(key, size)| ((*key).to_owned(), Some(size.to_string())));
            let added = sizes.chain(need.resource.added.iter().cloned()).collect();
            Need {
                action: need.action.clone(),
                resource: Resource { added, ..need.resource.clone() },
                rule: Rule::Policies,
            }
        };
        list.iter().filter(applies).map(sized).collect()
    }
}

// === impl Resource ===

impl Resource {
    pub(crate) fn new(arn: impl Into<String>) -> Self {
        Self {
            arn: arn.into(),
            tags: BTreeMap::new(),
            keys: Vec::new(),
            added: Vec::new(),
            via: None,
            policy: None,
        }
    }

    /// Returns the resource `*`. It is used for actions that have no resource, and for invalid resource names, which
    /// the handler will reject.
    pub(crate) fn any() -> Self {
        Self::new("*")
    }

    /// Adds the resource's tags, for the condition keys `aws:ResourceTag/*`.
    pub(crate) fn tags<K: AsRef<str>, V: AsRef<str>>(
        mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.tags.extend(
            tags.into_iter().map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned())),
        );
        self
    }

    /// Adds a condition key that applies to this resource only.
    pub(crate) fn key(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.keys.push((name, value.into()));
        self
    }

    /// Like [`Needs::add_key`], for this resource only. `None` makes the key absent.
    pub(crate) fn add_key(mut self, name: &str, value: Option<impl ToString>) -> Self {
        self.added.push((name.to_owned(), value.map(|value| value.to_string())));
        self
    }

    /// Declares that `service` uses the resource on the caller's behalf, for `aws:CalledVia`.
    pub(crate) fn via(self, service: &'static str) -> Self {
        Self { via: Some(service), ..self }
    }

    /// Sets the resource policy.
    pub(crate) fn policy(self, policy: Option<&Document>) -> Self {
        Self { policy: policy.cloned(), ..self }
    }

    /// Returns a sub-resource with the same tags and condition keys, such as a deployment of a service.
    pub(crate) fn sub_resource(&self, arn: impl Into<String>) -> Self {
        Self { arn: arn.into(), ..self.clone() }
    }
}

impl Default for Resource {
    fn default() -> Self {
        Self::any()
    }
}
