//! Finds the stored policies that Berth cannot enforce as they are written.

use berth_types::iam::policy::Document;

use crate::state::Installation;

/// The number of warnings that are listed. The rest are counted, which bounds the size of a response.
const LISTED: usize = 200;

// === impl Installation ===

impl Installation {
    /// Returns a sentence for each stored `Deny` statement that depends on a condition key which Berth never sets.
    pub fn policy_warnings(&self) -> Vec<String> {
        let (mut warnings, mut unlisted) = (Vec::new(), 0_usize);
        let mut check = |name: std::fmt::Arguments<'_>, document: Option<&Document>| {
            for found in document.into_iter().flat_map(Document::unset_keys) {
                if warnings.len() < LISTED {
                    warnings.push(format!("{name}: {found}."));
                } else {
                    unlisted += 1;
                }
            }
        };
        let users = self.users().map(|it| ("user", &it.header.name, &it.inline));
        let groups = self.groups().map(|it| ("group", &it.header.name, &it.inline));
        let roles = self.roles().map(|it| ("role", &it.name, &it.inline));
        for (kind, owner, inline) in users.chain(groups).chain(roles) {
            for (name, document) in inline {
                check(format_args!("Policy {name} of the {kind} {owner}"), Some(document));
            }
        }
        for role in self.roles() {
            check(format_args!("Trust policy of the role {}", role.name), Some(&role.trust));
        }
        for policy in self.customer_policies() {
            check(format_args!("Managed policy {}", policy.header.name), policy.document());
        }
        for (name, bucket) in self.s3().buckets() {
            check(format_args!("Policy of the bucket {name}"), bucket.policy.as_ref());
        }
        for state in self.every_region() {
            let region = &state.scope().region;
            for secret in state.secrets() {
                check(
                    format_args!("Policy of the secret {} in {region}", secret.name),
                    secret.policy.as_ref(),
                );
            }
            for (name, repository) in &state.ecr().repositories {
                check(
                    format_args!("Policy of the repository {name} in {region}"),
                    repository.policy.as_ref(),
                );
            }
            for (name, topic) in &state.sns().topics {
                check(format_args!("Policy of the topic {name} in {region}"), Some(&topic.policy));
            }
        }
        warnings.extend((unlisted > 0).then(|| format!("{unlisted} more statements are not listed.")));
        warnings
    }
}
