//! `berth token`: a bearer token for gRPC clients. It is signed locally, so no controller has to be reachable.

use std::time::Duration;

use berth_process::token;
use clap::Args;
use prost_types::Timestamp;
use serde_json::json;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::profile::Profiles;
use crate::time::parse_duration;

/// Print a bearer token for the gRPC API
#[derive(Debug, Args)]
#[command(after_help = "\
The token is signed with the profile's access key. `-o json` adds its expiry time, the controller addresses
and the CA certificate. See docs/reference/api.md.

Example:
  grpcurl -cacert ca.pem -authority berth -H \"authorization: Bearer $(berth token)\" HOST:7400 list")]
pub(crate) struct Token {
    /// Lifetime of the token, from 1s to 5m
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = lifetime)]
    ttl: Duration,
}

// === impl Token ===

impl Token {
    pub(crate) fn run(self, context: &Context) -> Result<Exit, Failure> {
        let connection = Profiles::load(&context.home)?.connection(&context.overrides, &context.home)?;
        let Some((id, secret)) = &connection.access_key else {
            return Err(Failure::usage("the profile has no access key").hint(
                "set BERTH_ACCESS_KEY_ID and BERTH_SECRET_ACCESS_KEY, or see `berth profile set --help`",
            ));
        };
        let now_unix_ms = context.now_unix_ms();
        let token = token::sign(id, secret, now_unix_ms, self.ttl);
        let seconds = now_unix_ms.div_euclid(1_000).saturating_add_unsigned(self.ttl.as_secs());
        let mut document = json!({
            "token": token,
            "expiresAt": Timestamp { seconds, nanos: 0 }.to_string(),
            "endpoints": connection.endpoints,
            "caCertificate": connection.ca_pem,
            "region": connection.region,
        });
        if let Some(session_token) = &connection.session_token {
            document["sessionToken"] = session_token.as_str().into();
            context
                .output
                .note("Also send the `sessionToken` of `-o json` as the metadata x-amz-security-token.");
        }
        context.output.document(&document, || vec![token.clone()], || token.clone())?;
        Ok(Exit::Success)
    }
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text)?;
    if (Duration::from_secs(1)..=token::MAX_LIFETIME).contains(&ttl) {
        Ok(ttl)
    } else {
        Err(format!("must be between 1 and {} seconds", token::MAX_LIFETIME.as_secs()))
    }
}
