//! The condition keys of a request. Their names are case-insensitive, and their values are not.

use std::collections::BTreeMap;

use crate::core::arn::Scope;
use crate::core::time::Timestamp;

/// Condition keys and their values. A key without values is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    keys: BTreeMap<String, Vec<String>>,
    /// The values of [`Self::add`]. They take precedence.
    added: BTreeMap<String, Vec<String>>,
}

// === impl Context ===

impl Context {
    /// Returns the keys of a service principal, such as `events.amazonaws.com`, that acts for the resource `source_arn`.
    pub fn of_service(service: &str, source_arn: &str, scope: &Scope, now: Timestamp) -> Self {
        let region = source_arn.split(':').nth(3).filter(|region| !region.is_empty());
        let mut context = Self::default();
        context.set("aws:SourceArn", source_arn);
        context.set("aws:SourceAccount", scope.account.as_str());
        context.add("aws:PrincipalIsAWSService", ["true"]);
        context.add("aws:PrincipalServiceName", [service]);
        context.add("aws:PrincipalServiceNamesList", [service]);
        context.add("aws:RequestedRegion", [region.unwrap_or(&scope.region)]);
        context.add("aws:ResourceAccount", [&scope.account]);
        context.add("aws:SecureTransport", ["true"]);
        context.add("aws:ViaAWSService", ["false"]);
        let mut time = Self::default();
        time.set_time(now);
        context.added.extend(time.keys);
        context
    }

    /// Sets a key to one value.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.set_all(key, [value.into()]);
    }

    /// Sets a multivalued key, such as `aws:TagKeys`.
    pub fn set_all(&mut self, key: &str, values: impl IntoIterator<Item = String>) {
        let key = key.to_lowercase();
        self.added.remove(&key);
        self.keys.insert(key, values.into_iter().collect());
    }

    /// Sets a key that was absent, or had another value, before feature level 22. Such a key can activate a stored
    /// `Deny`, so an upgraded installation also consults [`Self::without_added`] until it enforces the new rules.
    pub fn add(&mut self, key: &str, values: impl IntoIterator<Item = impl ToString>) {
        self.added.insert(key.to_lowercase(), values.into_iter().map(|value| value.to_string()).collect());
    }

    /// Returns the keys that the request would have had before feature level 22.
    #[must_use]
    pub fn without_added(&self) -> Self {
        Self { keys: self.keys.clone(), added: BTreeMap::new() }
    }

    /// Adds the keys of temporary credentials. Berth has no MFA devices.
    pub fn add_session(&mut self, issued_at: Timestamp) {
        self.add("aws:TokenIssueTime", [issued_at.rfc3339(3)]);
        self.add("aws:MultiFactorAuthPresent", ["false"]);
    }

    /// Appends a service to the chain of services that call on the principal's behalf.
    pub fn add_called_via(&mut self, service: &str) {
        let mut chain = self.get("aws:CalledVia").to_vec();
        chain.push(service.to_owned());
        chain.dedup();
        self.add("aws:ViaAWSService", ["true"]);
        self.add("aws:CalledViaFirst", chain.first());
        self.add("aws:CalledViaLast", [service]);
        self.add("aws:CalledVia", chain);
    }

    /// Returns the names of the keys that are present, in lower case.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let all = self.keys.keys().chain(self.added.keys());
        all.map(String::as_str).filter(|key| !self.values(key).is_empty())
    }

    /// Adds `PREFIX/KEY` for each tag. Tags whose keys differ only in case become values of one key.
    pub fn set_tags(&mut self, prefix: &str, tags: &BTreeMap<String, String>) {
        for (key, value) in tags {
            self.keys.entry(format!("{prefix}/{key}").to_lowercase()).or_default().push(value.clone());
        }
    }

    /// Sets `aws:CurrentTime` and `aws:EpochTime`.
    pub fn set_time(&mut self, now: Timestamp) {
        self.set("aws:CurrentTime", now.rfc3339(0));
        self.set("aws:EpochTime", now.unix_ms().div_euclid(1_000).to_string());
    }

    /// Returns the values of a condition key, or an empty slice if the key is absent.
    pub fn get(&self, key: &str) -> &[String] {
        self.values(&key.to_lowercase())
    }

    /// Returns the values of a condition key that is already in lower case.
    pub(super) fn values(&self, key: &str) -> &[String] {
        self.added.get(key).or_else(|| self.keys.get(key)).map_or(&[], Vec::as_slice)
    }
}
