//! The flags that put a login in front of a service.

use berth_proto::ecs::v1::GatewayConnectorLogin;
use clap::Args;

use crate::context::Context;

#[derive(Debug, Default, Args)]
pub(crate) struct LoginArgs {
    /// Require a login with the cluster's identity provider, for these groups [default: all that have a role]
    #[arg(long, num_args = 0..=1, require_equals = true, value_delimiter = ',', value_name = "GROUPS")]
    login: Option<Vec<String>>,
    /// Stop requiring a login
    #[arg(long, conflicts_with = "login")]
    no_login: bool,
}

// === impl LoginArgs ===

impl LoginArgs {
    /// Returns `None` to keep the service's setting.
    pub(crate) fn setting(&self) -> Option<GatewayConnectorLogin> {
        let groups = self.login.clone().or_else(|| self.no_login.then(Vec::new))?;
        Some(GatewayConnectorLogin { enabled: Some(!self.no_login), groups })
    }

    /// Tells the user what the login still needs at each of the service's URLs.
    pub(crate) fn advise(&self, context: &Context, urls: &[String]) {
        for url in urls.iter().filter(|_| self.login.is_some()) {
            context.output.note(&if url.starts_with("https://") {
                format!(
                    "The identity provider must allow the redirect URI {}/oauth2/idpresponse",
                    url.trim_end_matches('/')
                )
            } else {
                format!("{url} rejects all requests, because a login needs HTTPS. Add `--domain NAME`.")
            });
        }
    }
}
