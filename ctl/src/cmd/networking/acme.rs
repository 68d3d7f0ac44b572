//! `berth acme`: the settings with which certificates are ordered.

use berth_proto::admin::v1::{AcmeSettings, DescribeAcmeSettingsRequest, UpdateAcmeSettingsRequest};
use clap::{Args, Subcommand};

use crate::context::Context;
use crate::details::Details;
use crate::failure::{Exit, Failure};
use crate::input::read_text;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Get trusted certificates from Let's Encrypt or another ACME server
#[derive(Debug, Subcommand)]
#[command(after_help = "\
The settings apply to all clusters and regions, without a restart. An omitted option keeps its value, and an empty one
removes it. See docs/network/domains.md.

Examples:
  berth acme enable --email you@example.com
  berth acme set --dns-zone example.com --dns-program my-provider
  berth acme describe")]
pub(crate) enum Acme {
    /// Order certificates from an ACME server, and accept its terms of service
    Enable(Box<Options>),
    /// Change settings, without enabling or disabling ACME
    Set(Box<Options>),
    /// Stop ordering and renewing certificates. New ones come from the private CA
    Disable,
    /// Show the settings
    #[command(visible_alias = "get")]
    Describe,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server's directory [default: the current value, or Let's Encrypt]
    #[arg(long, env = "BERTH_ACME_DIRECTORY", value_name = "URL")]
    directory: Option<String>,
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// CA certificates (PEM) to trust for a private ACME server
    #[arg(long, env = "BERTH_ACME_CA_FILE", value_name = "FILE")]
    ca_file: Option<String>,
    /// Key id for external account binding
    #[arg(long, value_name = "ID")]
    eab_key_id: Option<String>,
    /// File with the HMAC key for external account binding, or - for standard input
    #[arg(long, value_name = "FILE")]
    eab_key_file: Option<String>,
    /// The zone in which DNS-01 records are written
    #[arg(long, value_name = "ZONE")]
    dns_zone: Option<String>,
    /// Write them with RFC 2136 updates to this server
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "dns_program")]
    dns_server: Option<String>,
    /// Name of the key that signs the updates
    #[arg(long, value_name = "NAME")]
    tsig_key_name: Option<String>,
    /// File with the key's secret in base64, or - for standard input
    #[arg(long, value_name = "FILE")]
    tsig_secret_file: Option<String>,
    /// hmac-sha256, hmac-sha384 or hmac-sha512 [default: hmac-sha256]
    #[arg(long, value_name = "NAME")]
    tsig_algorithm: Option<String>,
    /// Write them with this program in the controllers' --acme-dns-dir
    #[arg(long, value_name = "NAME")]
    dns_program: Option<String>,
    /// Check DNS records with this resolver [default: the controllers' own]
    #[arg(long, env = "BERTH_ACME_RESOLVER", value_name = "ADDRESS[:PORT]")]
    resolver: Option<String>,
    /// The addresses that domains should point to [default: the hosts' own]
    #[arg(long, value_name = "ADDRESS,...")]
    public_addresses: Option<String>,
}

// === impl Acme ===

impl Acme {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let request = match self {
            Self::Enable(options) => {
                Some(UpdateAcmeSettingsRequest { enabled: Some(true), ..options.request()? })
            }
            Self::Set(options) => Some(options.request()?),
            Self::Disable => Some(UpdateAcmeSettingsRequest { enabled: Some(false), ..Default::default() }),
            Self::Describe => None,
        };
        let client = context.connect()?.client;
        let mut settings = client.call(DescribeAcmeSettingsRequest {}).await?;
        if let Some(mut request) = request {
            if request.enabled() && settings.directory.is_empty() {
                request.directory.get_or_insert_with(|| LETS_ENCRYPT.to_owned());
            }
            settings = client.call(request).await?;
        }
        let text = || details(&settings).render(context.output.render_options());
        context.output.result(&settings, || vec![settings.directory.clone()], text)?;
        Ok(Exit::Success)
    }
}

// === impl Options ===

impl Options {
    fn request(self) -> Result<UpdateAcmeSettingsRequest, Failure> {
        Ok(UpdateAcmeSettingsRequest {
            enabled: None,
            directory: self.directory,
            email: self.email,
            ca_pem: content(self.ca_file)?,
            eab_key_id: self.eab_key_id,
            eab_hmac_key: content(self.eab_key_file)?,
            dns_zone: self.dns_zone,
            dns_server: self.dns_server,
            tsig_key_name: self.tsig_key_name,
            tsig_algorithm: self.tsig_algorithm,
            tsig_secret: content(self.tsig_secret_file)?,
            dns_program: self.dns_program,
            resolver: self.resolver,
            public_addresses: self.public_addresses,
        })
    }
}

fn content(file: Option<String>) -> Result<Option<String>, Failure> {
    match file.as_deref() {
        None | Some("") => Ok(file),
        Some(path) => Ok(Some(read_text(path)?.trim().to_owned())),
    }
}

fn details(settings: &AcmeSettings) -> Details {
    let status = match settings.enabled {
        true if settings.from_flags => "enabled by --acme-directory",
        true => "enabled",
        false => "disabled",
    };
    let mut details = Details::new();
    details
        .field("ACME", status)
        .field("Directory", &settings.directory)
        .field("Email", &settings.email)
        .field("Server's CA", if settings.ca_pem.is_empty() { "" } else { "custom" })
        .field("EAB key id", &settings.eab_key_id)
        .field("DNS-01 zone", &settings.dns_zone)
        .field("DNS server", &settings.dns_server)
        .field("TSIG key", format!("{} {}", settings.tsig_key_name, settings.tsig_algorithm).trim())
        .field("DNS program", &settings.dns_program)
        .field("Resolver", &settings.resolver)
        .field("Public addresses", settings.public_addresses.join(", "));
    details
}
