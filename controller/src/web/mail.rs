//! Email through the operator's SMTP server: the `--smtp-*` flags, the table `[smtp]` of the configuration file, and sending.
//!
//! The credentials and the CA are read for each message, so they can be replaced without a restart.

use std::path::{Path, PathBuf};

use http::Uri;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use serde::{Deserialize, Serialize};

use crate::limits::WEB_TIMEOUT;

// The flags of the SMTP server. This is not a doc comment, because clap would use that as the binary's description.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "smtp")]
#[expect(rustdoc::broken_intra_doc_links, reason = "help texts put optional parts in brackets")]
pub(crate) struct Args {
    /// SMTP server for email subscriptions: smtp://HOST[:587] (STARTTLS), smtps://HOST[:465] or
    /// smtp+plain://HOST[:25] (no encryption).
    #[arg(long, env = "BERTH_SMTP_URL", value_name = "URL")]
    smtp_url: Option<String>,
    /// Sender of email, such as "Berth <berth@example.com>".
    #[arg(long, env = "BERTH_SMTP_FROM", value_name = "ADDRESS")]
    smtp_from: Option<String>,
    /// JSON file with "username" and "password" for the SMTP server.
    #[arg(long, env = "BERTH_SMTP_CREDENTIALS", value_name = "FILE")]
    smtp_credentials: Option<PathBuf>,
    /// Additional CA certificates (PEM) to trust for the SMTP server.
    #[arg(long, value_name = "FILE")]
    smtp_ca: Option<PathBuf>,
    /// Domain name with which to greet the SMTP server (EHLO) [default: the host's name if it is fully qualified, or
    /// else the domain of --smtp-from].
    #[arg(long, env = "BERTH_SMTP_HELLO_NAME", value_name = "NAME")]
    smtp_hello_name: Option<String>,
}

/// The settings of the SMTP server. Each field corresponds to the `--smtp-*` flag of the same name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    url: Option<String>,
    from: Option<String>,
    credentials: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    hello_name: Option<String>,
}

/// A plain-text email.
pub(crate) struct Mail<'a> {
    /// The message id. It is the same for every delivery attempt, so that mail clients can drop duplicates.
    pub(crate) id: &'a str,
    /// The display name of the sender. If empty, the name in the configured address is used.
    pub(crate) sender_name: &'a str,
    pub(crate) to: &'a str,
    pub(crate) subject: &'a str,
    pub(crate) body: String,
}

/// Why an email was not sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("no SMTP server is configured: start the controllers with --smtp-url and --smtp-from")]
    NotConfigured,
    #[error("{0}")]
    Settings(String),
    #[error("cannot compose the email: {0}")]
    Message(String),
    /// An SMTP error. It is not marked as a `source`, because lettre's message already includes its cause.
    #[error("the SMTP server did not accept the email: {0}")]
    Smtp(lettre::transport::smtp::Error),
    /// The server refuses this recipient or this message for good.
    #[error("the SMTP server did not accept the email: {0}")]
    Refused(lettre::transport::smtp::Error),
    #[error("the SMTP server did not respond within {WEB_TIMEOUT:?}")]
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encryption {
    StartTls,
    Tls,
    Plain,
}

#[derive(Deserialize)]
struct Login {
    username: String,
    password: String,
}

// === impl Args ===

impl Args {
    /// Overrides the settings from the file with these flags.
    pub(crate) fn apply_to(self, file: Config) -> Config {
        Config {
            url: self.smtp_url.or(file.url),
            from: self.smtp_from.or(file.from),
            credentials: self.smtp_credentials.or(file.credentials),
            ca: self.smtp_ca.or(file.ca),
            hello_name: self.smtp_hello_name.or(file.hello_name),
        }
    }
}

// === impl Config ===

impl Config {
    /// Validates the SMTP settings, and returns a message for each error.
    pub(crate) fn validation_errors(&self) -> Vec<String> {
        if self.url.is_none() {
            let has_others = self.from.is_some()
                || self.credentials.is_some()
                || self.ca.is_some()
                || self.hello_name.is_some();
            return has_others.then(|| "the --smtp-* flags need --smtp-url".to_owned()).into_iter().collect();
        }
        let errors = [self.transport().err(), self.sender().err()];
        errors.into_iter().flatten().map(|error| error.to_string()).collect()
    }

    /// Sends an email through the SMTP server.
    pub(crate) async fn send(&self, mail: Mail<'_>) -> Result<(), Error> {
        let transport = self.transport()?;
        let sending = Box::pin(transport.send(self.compose(mail)?));
        let sent = tokio::time::timeout(WEB_TIMEOUT, sending).await.map_err(|_| Error::Timeout)?;
        let Err(error) = sent else { return Ok(()) };
        if !error.status().is_some_and(|code| is_about_message(code.into(), &error.to_string())) {
            return Err(Error::Smtp(error));
        }
        // The error does not say which command failed, and servers reject greetings and logins with the same codes.
        let login = tokio::time::timeout(WEB_TIMEOUT, Box::pin(transport.test_connection())).await;
        Err(if matches!(login, Ok(Ok(_))) { Error::Refused(error) } else { Error::Smtp(error) })
    }

    fn compose(&self, mail: Mail<'_>) -> Result<Message, Error> {
        let line = |text: &str| text.replace(char::is_control, " ");
        let mut from = self.sender()?;
        if !mail.sender_name.is_empty() {
            from.name = Some(line(mail.sender_name));
        }
        let to = mail.to.parse::<Address>().map_err(|error| Error::Message(error.to_string()))?;
        Message::builder()
            .message_id(Some(format!("<{}@{}>", mail.id, from.email.domain())))
            .from(from)
            .to(to.into())
            .subject(line(mail.subject))
            .header(ContentType::TEXT_PLAIN)
            // This prevents out-of-office replies. Source: RFC 3834, section 5.
            .raw_header(HeaderValue::new(
                HeaderName::new_from_ascii_str("Auto-Submitted"),
                "auto-generated".to_owned(),
            ))
            .body(mail.body)
            .map_err(|error| Error::Message(error.to_string()))
    }

    fn sender(&self) -> Result<Mailbox, Error> {
        let from = self.from.as_deref().and_then(|from| from.parse().ok());
        from.ok_or_else(|| Error::Settings("--smtp-from must be an email address".into()))
    }

    fn transport(&self) -> Result<AsyncSmtpTransport<Tokio1Executor>, Error> {
        let (encryption, host, port) =
            server(self.url.as_deref().ok_or(Error::NotConfigured)?).ok_or_else(|| {
                Error::Settings(
                    "--smtp-url must be smtp://, smtps:// or smtp+plain:// and HOST[:PORT]".into(),
                )
            })?;
        let tls = match encryption {
            Encryption::StartTls => Tls::Required(self.tls(&host)?),
            Encryption::Tls => Tls::Wrapper(self.tls(&host)?),
            Encryption::Plain if self.credentials.is_some() => {
                return Err(Error::Settings("--smtp-credentials needs smtp:// or smtps://".into()));
            }
            Encryption::Plain => Tls::None,
        };
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
        if let Some(path) = &self.credentials {
            // Discard the parser's error, because it could quote the password.
            let login: Login = serde_json::from_slice(&read(path)?).map_err(|_| {
                Error::Settings(format!("{} must be JSON with \"username\" and \"password\"", path.display()))
            })?;
            builder = builder.credentials(Credentials::new(login.username, login.password));
        }
        let own_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        Ok(builder.hello_name(ClientId::Domain(self.hello_name(own_name.trim())?)).build())
    }

    /// Returns the name for EHLO. Google's relay rejects loopback names, and Postfix is often set to reject short ones.
    fn hello_name(&self, own_name: &str) -> Result<String, Error> {
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.chars().all(|char| char.is_ascii_alphanumeric() || char == '-')
        };
        let is_name = |name: &str| name.len() <= 253 && name.split('.').all(is_label);
        let is_local =
            own_name.split('.').any(|label| ["localhost", "localdomain", "local"].contains(&label));
        match &self.hello_name {
            Some(name) if is_name(name) => Ok(name.clone()),
            Some(_) => Err(Error::Settings("--smtp-hello-name must be a domain name".into())),
            None if is_name(own_name) && own_name.contains('.') && !is_local => Ok(own_name.to_owned()),
            None => {
                Ok(self.sender().map_or_else(|_| own_name.to_owned(), |from| from.email.domain().to_owned()))
            }
        }
    }

    fn tls(&self, host: &str) -> Result<TlsParameters, Error> {
        let invalid = |error| Error::Settings(format!("cannot set up TLS for the SMTP server: {error}"));
        let mut builder = TlsParameters::builder(host.to_owned());
        if let Some(path) = &self.ca {
            builder = builder.add_root_certificate(Certificate::from_pem(&read(path)?).map_err(invalid)?);
        }
        builder.build_rustls().map_err(invalid)
    }
}

// === impl Error ===

impl Error {
    /// Returns whether a retry may succeed. Missing or wrong settings count as temporary, because the operator can
    /// correct them meanwhile.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::NotConfigured | Self::Settings(_) | Self::Timeout | Self::Smtp(_) => true,
            Self::Message(_) | Self::Refused(_) => false,
        }
    }
}

/// Returns whether an SMTP reply can be a verdict on the recipient or the content. The excluded enhanced codes concern
/// the sender, quotas, the protocol and permissions, which the operator can correct. Source: RFC 3463.
fn is_about_message(code: u16, reply: &str) -> bool {
    (550..=554).contains(&code)
        && ![" 5.1.7 ", " 5.1.8 ", " 5.4.5 ", " 5.5.", " 5.7."].iter().any(|it| reply.contains(it))
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| Error::Settings(format!("cannot read {}: {error}", path.display())))
}

/// Parses an SMTP URL into its encryption mode, host and port.
fn server(url: &str) -> Option<(Encryption, String, u16)> {
    let uri = url.parse::<Uri>().ok().filter(|uri| !url.contains(['@', '?']) && uri.path().len() <= 1)?;
    let (encryption, default_port) = match uri.scheme_str()? {
        "smtp" => (Encryption::StartTls, 587),
        "smtps" => (Encryption::Tls, 465),
        "smtp+plain" => (Encryption::Plain, 25),
        _ => return None,
    };
    let host = uri.host().filter(|host| !host.is_empty())?;
    let port = if uri.authority()?.as_str() == host { default_port } else { uri.port_u16()? };
    Some((encryption, host.trim_matches(['[', ']']).to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(url: &str, from: &str) -> Config {
        Config { url: Some(url.to_owned()), from: Some(from.to_owned()), ..Config::default() }
    }

    #[test]
    fn wrong_settings_are_reported() {
        assert_eq!(Config::default().validation_errors(), Vec::<String>::new());
        assert_eq!(
            config("smtp+plain://[::1]:2525", "Berth <b@example.com>").validation_errors(),
            Vec::<String>::new()
        );
        assert_eq!(server("smtps://example.com"), Some((Encryption::Tls, "example.com".to_owned(), 465)));
        let invalid = [
            config("example.com:25", "b@example.com"),
            config("smtp://user:password@example.com", "b@example.com"),
            config("smtp://example.com:99999", "b@example.com"),
            config("smtp+plain://example.com", "berth"),
            Config {
                credentials: Some("a.json".into()),
                ..config("smtp+plain://example.com", "b@example.com")
            },
            Config { from: Some("b@example.com".to_owned()), ..Config::default() },
        ];
        for config in invalid {
            assert_eq!(config.validation_errors().len(), 1, "{config:?}");
        }
    }

    #[test]
    fn the_greeting_has_a_fully_qualified_name() {
        let mut config = config("smtp://example.com", "b@example.com");
        assert_eq!(config.hello_name("m1.example.org").unwrap(), "m1.example.org");
        for own_name in ["", "m1", "localhost.localdomain"] {
            assert_eq!(config.hello_name(own_name).unwrap(), "example.com");
        }
        config.hello_name = Some("out.example.net".to_owned());
        assert_eq!(config.hello_name("m1.example.org").unwrap(), "out.example.net");
        config.hello_name = Some("a\r\nQUIT".to_owned());
        assert_eq!(config.validation_errors(), ["--smtp-hello-name must be a domain name"]);
    }

    #[test]
    fn user_text_cannot_add_headers() {
        let text = "a\r\nBcc: other@example.com";
        let mail =
            Mail { id: "1", sender_name: text, to: "ops@example.com", subject: text, body: "b".into() };
        let message = config("smtp+plain://example.com", "b@example.com").compose(mail).unwrap();
        assert_eq!(message.envelope().to().len(), 1);
        assert!(!String::from_utf8(message.formatted()).unwrap().contains("\nBcc"));
    }
}
