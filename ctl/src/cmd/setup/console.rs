//! `berth console`: opens the web console, which every controller serves, with a login link.

use std::io::IsTerminal as _;
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use berth_process::token;
use berth_proto::admin::v1::{ListControllersRequest, ListControllersResponse};
use clap::Args;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::profile::Profiles;

/// Open the web console and log in
#[derive(Debug, Args)]
#[command(after_help = "\
The login link is valid for one minute, once on each controller. You can open it on any machine that reaches
the controller. Keep it secret even after you have used it.

Examples:
  berth console
  berth console --url https://berth.example.com")]
pub(crate) struct Console {
    /// Base URL of the console [default: the address that the controller reports]
    #[arg(long, env = "BERTH_CONSOLE_URL", value_name = "URL")]
    url: Option<String>,
    /// Print the login link without opening a browser
    #[arg(long)]
    no_browser: bool,
}

/// How long the login link is valid.
const LINK_DURATION: Duration = Duration::from_secs(60);

/// The default offset from a controller's port to the port of its AWS API. Used with early controller releases, which
/// do not report the address of the AWS API.
const AWS_PORT_OFFSET: u16 = 2;

/// The commands that open a URL in a browser, on Linux and on macOS.
const OPENERS: [&str; 2] = ["xdg-open", "open"];

// === impl Console ===

impl Console {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let profiles = Profiles::load(&context.home)?;
        if let Some(login) = profiles.login(&context.overrides) {
            let url = self.url.as_ref().or(login.console_url.as_ref());
            let url = url.ok_or_else(|| {
                Failure::usage("the console's address is not known").hint("set it with --url")
            })?;
            return self.show(context, &format!("{}/console/", url.trim_end_matches('/')));
        }
        let connection = profiles.connection(&context.overrides, &context.home)?;
        let Some((id, secret)) = &connection.access_key else {
            return Err(Failure::usage("the profile has no access key to log in with"));
        };
        if connection.session_token.is_some() {
            return Err(Failure::usage("the console does not support temporary credentials")
                .hint("use an access key"));
        }
        let url = match &self.url {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => {
                let reported = context.connect()?.client.call(ListControllersRequest {}).await?;
                address(&reported, &connection.endpoints)?
            }
        };
        let token = token::sign(id, secret, context.now_unix_ms(), LINK_DURATION);
        self.show(context, &format!("{url}/console/#login={token}"))
    }

    fn show(&self, context: &Context, address: &str) -> Result<Exit, Failure> {
        context.output.line(address)?;
        if !self.no_browser && std::io::stdout().is_terminal() {
            open(address);
        }
        Ok(Exit::Success)
    }
}

/// Returns the base URL of the console and the AWS API, from a controller's `ListControllers` response.
pub(crate) fn address(reported: &ListControllersResponse, endpoints: &[String]) -> Result<String, Failure> {
    let endpoint = endpoints.first().map_or("", String::as_str);
    if reported.aws_address.is_empty() {
        let above = |(host, port): (&str, &str)| Some((host.to_owned(), port.parse::<u16>().ok()?));
        let (host, port) = endpoint.rsplit_once(':').and_then(above).ok_or_else(|| {
            Failure::usage(format!("`{endpoint}` has no port")).hint("set the console's address with --url")
        })?;
        return Ok(format!("http://{host}:{}", port.saturating_add(AWS_PORT_OFFSET)));
    }
    if is_loopback(&reported.aws_address) && !endpoints.iter().any(|endpoint| is_loopback(endpoint)) {
        return Err(Failure::rejected(format!(
            "the console and the AWS API listen only on {}, which is not reachable from other hosts",
            reported.aws_address
        ))
        .hint("start the controller with --aws-listen 0.0.0.0:7402, or forward the port and pass --url"));
    }
    let scheme = if reported.aws_tls { "https" } else { "http" };
    Ok(format!("{scheme}://{}", reported.aws_address))
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// Tries to open `address` in a browser. Failures are ignored, because the link has already been printed.
pub(crate) fn open(address: &str) {
    let _ = OPENERS.iter().any(|opener| {
        let mut command = Command::new(opener);
        command.arg(address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(aws_address: &str, aws_tls: bool, endpoint: &str) -> Result<String, String> {
        let reported =
            ListControllersResponse { aws_address: aws_address.to_owned(), aws_tls, ..Default::default() };
        address(&reported, &[endpoint.to_owned()]).map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_console_url_uses_the_address_that_the_controller_reports() {
        assert_eq!(found("10.0.0.1:443", true, "10.0.0.1:7400"), Ok("https://10.0.0.1:443".to_owned()));
        assert_eq!(found("127.0.0.1:9", false, "[::1]:7400"), Ok("http://127.0.0.1:9".to_owned()));
        assert!(
            found("127.0.0.1:7402", false, "10.0.0.1:7400")
                .is_err_and(|said| said.contains("not reachable from other hosts"))
        );
        assert_eq!(
            found("", false, "10.0.0.1:7400"),
            Ok("http://10.0.0.1:7402".to_owned()),
            "an early release"
        );
    }
}
