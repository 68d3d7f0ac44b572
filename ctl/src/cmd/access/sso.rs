//! `berth sso`: the identity provider that people log in with, and their sessions.

use berth_process::tls::Pin;
use berth_proto::admin::v1 as pb;
use clap::{Args, Subcommand};

use super::login::flow;
use crate::client::Client;
use crate::context::Context;
use crate::details::Details;
use crate::failure::{Exit, Failure};
use crate::input::value_of;
use crate::profile::{Connection, Profiles};
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time, parse_duration, span_ms};

/// Manage single sign-on
#[derive(Debug, Subcommand)]
pub(crate) enum Sso {
    /// Set the identity provider, or change the given settings
    Configure(Box<Configure>),
    /// Show the settings, the redirect URIs and the command for a first login
    #[command(visible_alias = "get")]
    Describe,
    /// List who is logged in
    Sessions,
    /// End a person's sessions
    Revoke {
        /// The person's name, or the id of one session
        name: String,
    },
    /// Remove the provider and its mappings, and end all sessions
    Disable,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A role is viewer, deployer, admin or role/NAME. A person's first matching mapping is their default.
Changing the issuer or the client ID ends all sessions. See docs/security/access.md.

Examples:
  berth sso configure --issuer https://id.example.com --client-id berth --client-secret-file secret.txt \\
      --map ops=admin --map shop-team=deployer:shop --map staff=viewer
  berth sso configure --unmap staff --map auditors=role/audit")]
pub(crate) struct Configure {
    /// The provider's issuer URL
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The ID of the client that you registered with the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A file with the client's secret, or - for standard input
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<String>,
    /// Give a group a role, in all clusters or in one; repeatable
    #[arg(long, value_name = "GROUP=ROLE[:CLUSTER]", value_parser = mapping)]
    map: Vec<pb::LoginMapping>,
    /// Remove a group's existing mappings; repeatable
    #[arg(long, value_name = "GROUP")]
    unmap: Vec<String>,
    /// The claim that lists a person's groups [default: groups]
    #[arg(long, value_name = "NAME")]
    groups_claim: Option<String>,
    /// Scopes, separated by spaces [default: openid email profile groups offline_access, if supported]
    #[arg(long, value_name = "SCOPES")]
    scope: Option<String>,
    /// All addresses at which people open the console [default: the one that the controller reports]
    #[arg(long, value_delimiter = ',', value_name = "URL,...")]
    console_url: Vec<String>,
    /// The lifetime of new sessions, from 15m to 30 days [default: 12h]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    session_duration: Option<u32>,
    /// How often each session is checked with the provider, up to 1h [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    refresh_interval: Option<u32>,
}

// === impl Sso ===

impl Sso {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let connection = Profiles::load(&context.home)?.connection(&context.overrides, &context.home)?;
        let client = Client::new(&connection, &context.clock);
        match self {
            Self::Configure(configure) => {
                show(context, &connection, &configure.send(&client, &connection).await?)?
            }
            Self::Describe => {
                show(context, &connection, &client.call(pb::DescribeLoginProviderRequest {}).await?)?
            }
            Self::Sessions => list(context, &client.call(pb::ListLoginSessionsRequest {}).await?)?,
            Self::Revoke { name } => {
                let ended = client.call(pb::RevokeLoginSessionsRequest { name }).await?;
                context.output.note(
                    "Ended these sessions. To prevent a new login, disable the person at the provider.",
                );
                list(context, &ended)?;
            }
            Self::Disable => {
                client.call(pb::DeleteLoginProviderRequest {}).await?;
                context.output.note("Single sign-on is disabled, and all sessions have ended.");
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Configure ===

impl Configure {
    async fn send(mut self, client: &Client, connection: &Connection) -> Result<pb::LoginProvider, Failure> {
        let client_secret =
            self.client_secret_file.as_deref().map(|file| value_of(None, Some(file))).transpose()?;
        if self.console_url.is_empty()
            && client.call(pb::DescribeLoginProviderRequest {}).await?.console_urls.is_empty()
        {
            let reported = client.call(pb::ListControllersRequest {}).await?;
            self.console_url
                .extend(crate::cmd::setup::console::address(&reported, &connection.endpoints).ok());
        }
        let request = pb::UpdateLoginProviderRequest {
            issuer: self.issuer,
            client_id: self.client_id,
            client_secret,
            scope: self.scope,
            groups_claim: self.groups_claim,
            add_mappings: self.map,
            remove_groups: self.unmap,
            console_urls: self.console_url,
            session_seconds: self.session_duration,
            refresh_seconds: self.refresh_interval,
        };
        client.call(request).await
    }
}

fn show(context: &Context, connection: &Connection, provider: &pb::LoginProvider) -> Result<(), Failure> {
    let text = || {
        if provider.issuer.is_empty() {
            return "Single sign-on is not configured. See `berth sso configure --help`.".to_owned();
        }
        let mut mappings = Table::new(&[("GROUP", Visibility::Always), ("ROLE", Visibility::Always)]);
        for mapping in &provider.mappings {
            mappings.row([mapping.group.as_str().into(), super::login::role_label(mapping).into()]);
        }
        let consoles = provider.console_urls.iter().map(|url| format!("{url}/console/"));
        let pin = connection.ca_pem.as_deref().and_then(|ca| Pin::of(ca).ok());
        let login = pin.map(|pin| format!("berth login {} --ca-pin {pin}", connection.endpoints.join(",")));
        Details::new()
            .field("Issuer", &provider.issuer)
            .field("Client ID", &provider.client_id)
            .field("Client secret", if provider.confidential { "stored" } else { "none" })
            .field("Scope", &provider.scope)
            .field("Groups claim", &provider.groups_claim)
            .field("Device flow", if provider.supports_device_flow { "supported" } else { "not supported" })
            .field("Session duration", span_ms(i64::from(provider.session_seconds) * 1_000))
            .field("Refresh interval", span_ms(i64::from(provider.refresh_seconds) * 1_000))
            .table("Mappings", mappings)
            .lines("Redirect URIs to register", consoles.chain([flow::redirect_uri(flow::PORT)]).collect())
            .lines("First login", login.into_iter().collect())
            .render(context.output.render_options())
    };
    context.output.result(provider, || vec![provider.issuer.clone()], text)
}

fn list(context: &Context, all: &pb::LoginSessions) -> Result<(), Failure> {
    let text = || {
        let mut table = Table::new(&[
            ("NAME", Visibility::Always),
            ("ROLES", Visibility::Always),
            ("REFRESHED", Visibility::Always),
            ("EXPIRES", Visibility::IfRoom(1)),
            ("ERROR", Visibility::Always),
            ("ID", Visibility::Wide),
        ]);
        for session in &all.sessions {
            table.row([
                session.name.as_str().into(),
                session.roles.join(", ").into(),
                age(session.refreshed_at.as_ref(), context.now_unix_ms()).into(),
                date_time(session.expires_at.as_ref()).into(),
                Cell::with_tone(&session.refresh_error, Tone::Bad),
                session.id.as_str().into(),
            ]);
        }
        context.output.table(&table, "Nobody is logged in.")
    };
    context.output.result(all, || all.sessions.iter().map(|session| session.id.clone()).collect(), text)
}

/// Splits at the last `=`, because the name of an LDAP group contains that character.
fn mapping(text: &str) -> Result<pb::LoginMapping, &'static str> {
    // An empty cluster, as from an unset shell variable, must not mean all clusters.
    let parts = text.rsplit_once('=').filter(|_| !text.ends_with(':'));
    let (group, role) = parts.ok_or("expected GROUP=ROLE or GROUP=ROLE:CLUSTER")?;
    let (role, cluster) = role.split_once(':').unwrap_or((role, ""));
    Ok(pb::LoginMapping {
        group: group.into(),
        role: role.into(),
        cluster: cluster.into(),
        region: String::new(),
    })
}

fn seconds(text: &str) -> Result<u32, String> {
    Ok(u32::try_from(parse_duration(text)?.as_secs()).unwrap_or(u32::MAX))
}
