//! Runs the host's command-line tools that configure the kernel, such as `nft` and `wg`.

use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::limits;

/// Runs a command with `input` on its standard input. Returns its standard output, or an error message if it fails.
pub(crate) async fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let reported = || format!("{program} {}", arguments.join(" "));
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().map_err(|error| format!("{}: {error}", reported()))?;
    let talk = async {
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore write errors: a command that exits without reading its input reports its own error.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(limits::QUERY_TIMEOUT, talk).await;
    let output = output.map_err(|_| format!("{}: timed out", reported()))?;
    let output = output.map_err(|error| format!("{}: {error}", reported()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("{}: {}", reported(), String::from_utf8_lossy(&output.stderr).trim()))
}

/// The path of this agent's binary. After an upgrade on disk, it is the new binary.
pub(crate) fn own_path() -> std::io::Result<String> {
    Ok(std::env::current_exe()?.to_string_lossy().trim_end_matches(" (deleted)").to_owned())
}
