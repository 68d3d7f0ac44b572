//! `berth login`, `berth logout` and `berth credentials`: a person's session, which is stored in a profile.

use std::path::PathBuf;

use berth_process::net::Connector;
use berth_process::tls::{Pin, Trust};
use berth_proto::admin::v1::{CompleteLoginResponse, LoginMapping, LogoutRequest, WhoAmIRequest};
use clap::Args;
use serde_json::json;

use crate::client::Client;
use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::profile::{Connection, DEFAULT_PROFILE, Overrides, Profile, Profiles, SavedLogin, normalise};
use crate::time::date_time;

pub(crate) mod flow;

/// Log in with your identity provider
#[derive(Debug, Args)]
#[command(after_help = "\
Opens a browser, or shows a device code in an SSH session. `berth sso describe` shows an administrator the
command for a person's first login. See docs/security/access.md.

Examples:
  berth login c1.example.com --ca ca.pem
  berth login --device
  berth login --role deployer:shop")]
pub(crate) struct Login {
    /// Controller addresses, for the first login [default: those of the profile]
    #[arg(value_delimiter = ',', value_name = "HOST:PORT,...")]
    controllers: Vec<String>,
    /// The SHA-256 of the cluster's CA certificate
    #[arg(long, value_name = "sha256:HEX", conflicts_with = "ca")]
    ca_pin: Option<Pin>,
    /// The cluster's CA certificate, as a PEM file
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// One of your roles [default: that of the first matching group]
    #[arg(long, value_name = "ROLE[:CLUSTER]")]
    role: Option<String>,
    /// Show a code to confirm on another device
    #[arg(long, conflicts_with = "browser")]
    device: bool,
    /// Use a browser even in an SSH session
    #[arg(long)]
    browser: bool,
    /// The local port that the provider redirects the browser to; 0 selects a free one
    #[arg(long, default_value_t = flow::PORT)]
    port: u16,
}

/// Ends the profile's session. It is removed from the profile even if no controller can be told.
pub(crate) async fn logout(context: &Context) -> Result<Exit, Failure> {
    let mut all = Profiles::load(&context.home)?;
    let name = all.select(context.overrides.profile.as_deref())?.0;
    let connection = all.connection(&without_keys(context), &context.home);
    let Some(login) = all.profiles.get_mut(&name).and_then(|profile| profile.login.take()) else {
        context.output.note(&format!("Profile `{name}` is not logged in."));
        return Ok(Exit::Success);
    };
    all.store(&context.home)?;
    if let Err(failure) = Client::new(&connection?, &context.clock).call(LogoutRequest {}).await
        && !failure.is("ExpiredTokenException")
        && !failure.is("UnrecognizedClientException")
    {
        return Err(failure.hint(
            "the session is removed from this machine, but copies stay valid until `berth sso revoke`",
        ));
    }
    context.output.note(&format!("Logged out {}.", login.name));
    Ok(Exit::Success)
}

/// Prints the profile's credentials in the format of AWS's `credential_process`.
pub(crate) async fn credentials(context: &Context) -> Result<Exit, Failure> {
    let all = Profiles::load(&context.home)?;
    let connection = all.connection(&context.overrides, &context.home)?;
    // AWS's tools show this command's error, which says what to do about a session that has ended.
    Client::new(&connection, &context.clock).call(WhoAmIRequest {}).await?;
    let (id, secret) = connection.access_key.unwrap_or_default();
    let mut document = json!({ "Version": 1, "AccessKeyId": id, "SecretAccessKey": secret });
    if let Some(token) = connection.session_token {
        document["SessionToken"] = token.into();
    }
    if let Some(login) = all.login(&context.overrides) {
        document["Expiration"] = login.expires_at.as_str().into();
    }
    context.output.json_line(&document)?;
    Ok(Exit::Success)
}

/// Returns a mapping's role as `berth login --role` takes it.
pub(crate) fn role_label(mapping: &LoginMapping) -> String {
    let part = |mark: char, text: &str| if text.is_empty() { String::new() } else { format!("{mark}{text}") };
    format!("{}{}{}", mapping.role, part(':', &mapping.cluster), part('@', &mapping.region))
}

// === impl Login ===

impl Login {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (name, mut profile) = self.profile(context)?;
        let client = self.client(&profile, context)?;
        let role = self.role.clone().unwrap_or_default();
        let response = if self.device || (!self.browser && std::env::var_os("SSH_CONNECTION").is_some()) {
            flow::device(context, &client, role).await?
        } else {
            flow::browser(context, &client, role, self.port).await?
        };
        // A CA in a file stays the user's to maintain. One in the profile follows the cluster's rotations.
        let is_inline =
            profile.ca.as_ref().map_or_else(|| profile.identity.is_none(), |ca| ca.contains("-----BEGIN"));
        if is_inline || self.ca_pin.is_some() || self.ca.is_some() {
            profile.ca = Some(response.ca_pem.clone());
        }
        profile.login = Some(saved(&response));
        // Loaded again, because the login may have taken minutes.
        let mut all = Profiles::load(&context.home)?;
        if all.profiles.is_empty() || (!self.controllers.is_empty() && context.overrides.profile.is_none()) {
            all.current = Some(name.clone());
        }
        all.profiles.insert(name.clone(), profile);
        all.store(&context.home)?;
        report(context, &name, response)
    }

    /// Returns the profile to log in to. A profile of other controllers is never changed.
    fn profile(&self, context: &Context) -> Result<(String, Profile), Failure> {
        let (all, named) = (Profiles::load(&context.home)?, context.overrides.profile.as_deref());
        let given =
            if self.controllers.is_empty() { &context.overrides.endpoints } else { &self.controllers };
        let endpoints: Vec<String> = given.iter().map(|one| normalise(one)).collect::<Result<_, _>>()?;
        let Some(first) = endpoints.first() else {
            let (name, profile) = all.select(named)?;
            let hint = "name it: `berth login HOST --ca-pin PIN`. An administrator gets both from `berth sso describe`";
            return Ok((
                name,
                profile.cloned().ok_or_else(|| Failure::usage("no cluster is configured yet").hint(hint))?,
            ));
        };
        let is_same = |it: &Profile| {
            it.endpoints.iter().any(|one| normalise(one).is_ok_and(|one| endpoints.contains(&one)))
        };
        let mut names = all.current.iter().chain(all.profiles.keys());
        let known = names.find(|name| all.profiles.get(*name).is_some_and(is_same)).map(String::as_str);
        let is_first = all.profiles.is_empty() && !context.home.join("admin.json").exists();
        let new = if is_first { DEFAULT_PROFILE } else { first.as_str() };
        let name = named.or(known).unwrap_or(new).to_owned();
        match all.profiles.get(&name) {
            Some(profile) if is_same(profile) => Ok((name, profile.clone())),
            Some(_) => Err(Failure::usage(format!("profile `{name}` has other controllers"))
                .hint("name a new one with --profile")),
            None => Ok((name, Profile { endpoints, ..Profile::default() })),
        }
    }

    /// Returns a client without credentials that verifies the controllers.
    fn client(&self, profile: &Profile, context: &Context) -> Result<Client, Failure> {
        let mut connection = Connection {
            access_key: None,
            ..profile.clone().connection(&without_keys(context), &context.home)?
        };
        if let Some(path) = &self.ca {
            connection.ca_pem =
                Some(std::fs::read_to_string(path).or_usage(|| format!("reading {}", path.display()))?);
        }
        if let Some(pin) = &self.ca_pin {
            let trust = Trust::pinned(pin.clone()).or_usage(|| "using the CA pin".to_owned())?;
            return Ok(Client::with_connector(Connector::trusting(trust), &connection, &context.clock));
        }
        if connection.ca_pem.is_none() {
            return Err(Failure::usage("the cluster's CA is not known").hint(
                "add --ca FILE or --ca-pin PIN. An administrator gets the pin from `berth sso describe`",
            ));
        }
        Ok(Client::new(&connection, &context.clock))
    }
}

fn without_keys(context: &Context) -> Overrides {
    Overrides { access_key_id: None, secret_access_key: None, ..context.overrides.clone() }
}

fn saved(response: &CompleteLoginResponse) -> SavedLogin {
    let (session, mapping) =
        (response.session.clone().unwrap_or_default(), response.mapping.clone().unwrap_or_default());
    let seconds = session.expires_at.map_or(0, |time| time.seconds);
    SavedLogin {
        name: session.name,
        access_key_id: response.access_key_id.clone(),
        secret_access_key: response.secret_access_key.clone(),
        session_token: response.session_token.clone(),
        expires_at: prost_types::Timestamp { seconds, nanos: 0 }.to_string(),
        cluster: Some(mapping.cluster).filter(|name| !name.is_empty()),
        region: Some(mapping.region).filter(|name| !name.is_empty()),
        console_url: response.console_urls.first().cloned(),
    }
}

fn report(context: &Context, profile: &str, response: CompleteLoginResponse) -> Result<Exit, Failure> {
    let (session, role) =
        (response.session.unwrap_or_default(), role_label(&response.mapping.unwrap_or_default()));
    let (name, until) = (&session.name, date_time(session.expires_at.as_ref()));
    let text = || format!("Logged in as {name} with the role {role} until {until} (profile `{profile}`).");
    context.output.result(&session, || vec![name.clone()], text)?;
    if session.roles.len() > 1 {
        context.output.note(&format!("--role selects one of your roles: {}", session.roles.join(", ")));
    }
    if !session.refreshable {
        context.output.note("The session is short because the provider issued no refresh token.");
    }
    if context.overrides.access_key_id.is_some() {
        context.output.note("BERTH_ACCESS_KEY_ID is set, and overrides this login.");
    }
    Ok(Exit::Success)
}
