//! Bootstraps a new machine as a host: generates a shell script that runs `berth join`, and cloud-init user data that
//! contains the script.
//!
//! Every value is quoted for the shell. The join token is passed in the environment, so it appears in no command line
//! or log.

mod multipart;

use std::borrow::Cow;
use std::io::Read as _;

use flate2::read::MultiGzDecoder;

use crate::contract::Create;
use multipart::Part;

/// The maximum size of decompressed user data. User data that exceeds it is passed to the machine still compressed. EC2
/// allows 16 KiB before decompression.
const USER_DATA_BYTES: u64 = 4 << 20;

/// The start of cloud-init's last script, which leaves the join to the unit of [`prepare`] if there is one.
const UNLESS_UNIT: &str = "#!/bin/sh\n[ ! -e /var/lib/berth-join/installed ] || exit 0\n";

/// The operator's `berth join` settings for the hosts that a driver creates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The value of `--config-dir` for `berth join`.
    pub config_dir: Option<String>,
    /// The value of `--state-dir` for `berth join`.
    pub state_dir: Option<String>,
    /// Extra flags for `berth-agent`.
    pub agent_flags: Vec<String>,
    /// Extra flags for `berth-proxy`.
    pub proxy_flags: Vec<String>,
}

/// Returns an idempotent POSIX shell script that joins a machine to the installation. It must run as root on that
/// machine, with Berth installed.
///
/// The script contains the join token: pass it in a private file or on standard input, not as an argument.
pub fn script(request: &Create, options: &Options) -> String {
    if request.join.controllers.is_empty() {
        return "#!/bin/sh\necho 'The request names no controllers, so this machine does not join.'\n"
            .to_owned();
    }
    let mut arguments = request.join_arguments();
    arguments.extend(options.config_dir.iter().map(|directory| format!("--config-dir={directory}")));
    arguments.extend(options.state_dir.iter().map(|directory| format!("--state-dir={directory}")));
    arguments.extend(options.proxy_flags.iter().map(|flag| format!("--proxy-flag={flag}")));
    arguments.push("--".to_owned());
    arguments.extend_from_slice(&options.agent_flags);
    let arguments: Vec<String> = arguments.iter().map(|argument| quote(argument)).collect();
    format!(
        "#!/bin/sh\nset +xv\ntoken={}\nset -- {}\n{}",
        quote(&request.join.token),
        arguments.join(" "),
        without_header(include_str!("bootstrap/join.sh")),
    )
}

/// Returns user data for cloud-init: the request's user data, in any format that cloud-init accepts, followed by
/// [`script`]. On a machine with systemd, a unit repeats the script until it succeeds, also after a reboot.
pub fn cloud_init(request: &Create, options: &Options) -> Vec<u8> {
    let (own, join) = (expand(&request.user_data), script(request, options));
    let parts = [
        Some(Part::file("text/cloud-boothook", "berth-prepare", prepare(request, &join).as_bytes())),
        (!own.is_empty()).then(|| Part::user_data(&own)),
        // cloud-init runs scripts in the order of their names. As on ECS, the agent starts after the user's scripts.
        Some(Part::file("text/x-shellscript", "zzz-berth-join", format!("{UNLESS_UNIT}{join}").as_bytes())),
    ];
    multipart::message(&parts.into_iter().flatten().collect::<Vec<_>>()).into_bytes()
}

/// Quotes text as one word for a POSIX shell. NUL, which a shell cannot represent, is removed.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\0', "").replace('\'', r"'\''"))
}

/// Decompresses user data if it is gzip-compressed.
pub(crate) fn expand(user_data: &[u8]) -> Cow<'_, [u8]> {
    let mut expanded = Vec::new();
    match MultiGzDecoder::new(user_data).take(USER_DATA_BYTES).read_to_end(&mut expanded) {
        Ok(count) if (count as u64) < USER_DATA_BYTES => Cow::Owned(expanded),
        _ => Cow::Borrowed(user_data),
    }
}

// === impl Options ===

impl Options {
    /// Rejects flags that `berth join` would reject on every machine.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_special = |char: char| char.is_whitespace() || char.is_control() || "\"'\\$`".contains(char);
        let mut flags = self.agent_flags.iter().chain(&self.proxy_flags);
        match flags.find(|flag| flag.is_empty() || flag.contains(is_special)) {
            Some(flag) => {
                Err(format!("the flag {flag:?} is empty or contains a space, quote, backslash or $"))
            }
            None => Ok(()),
        }
    }
}

/// Returns a script that installs the unit that runs `join`. It also creates `/etc/ecs`, because user data written for
/// ECS appends to a file in that directory.
fn prepare(request: &Create, join: &str) -> String {
    format!(
        "#!/bin/sh\nset +xv\nmkdir -p /etc/ecs\nmachine={}\njoin={}\n{}",
        quote(&request.token),
        quote(join),
        without_header(include_str!("bootstrap/unit.sh")),
    )
}

fn without_header(script: &str) -> &str {
    script.split_once("\n\n").map_or("", |(_header, body)| body)
}

#[cfg(test)]
mod tests;
