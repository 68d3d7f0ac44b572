//! Runs the user's `docker` command, so that its contexts, `DOCKER_HOST`, builders and credentials apply.
//!
//! Standard output belongs to the program, so Docker never writes to it.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::Command;

use super::blob::Descriptor;
use super::limits::{ERROR_LINES, QUERY_TIMEOUT, SAVE_TIMEOUT};
use crate::failure::{Failure, OrUsage as _};

/// The destination of a `docker` command's output.
pub(super) enum Sink<'a> {
    /// Standard output and standard error go to these places as they are written.
    Shown(Stdio, Stdio),
    /// The output is shown only if the command fails.
    Hidden,
    /// The command's standard output goes to this file.
    File(&'a File),
}

/// An image of the local Docker.
pub(super) struct LocalImage {
    pub(super) id: String,
    /// A digest of the image's layers and settings. With the containerd image store, the ID changes in every build,
    /// because it covers an attestation.
    pub(super) fingerprint: String,
}

pub(super) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Returns the architecture of the Docker daemon, such as `arm64`. Fails if Docker is not usable.
pub(super) async fn architecture() -> Result<String, Failure> {
    query("docker version", &["version", "--format", "{{.Server.Arch}}"]).await
}

/// Returns the run-time settings of a local image as JSON, in the form that they have in its configuration blob.
pub(super) async fn configuration(image: &str) -> Result<String, Failure> {
    let format = r#"{"config": {{json .Config}} }"#;
    query("docker image inspect", &["image", "inspect", "--format", format, "--", image]).await
}

pub(super) async fn inspect(image: &str) -> Result<LocalImage, Failure> {
    let output = query("docker image inspect", &["image", "inspect", "--", image]).await?;
    let listed: Value = serde_json::from_str(&output)
        .or_usage(|| "reading the output of `docker image inspect`".to_owned())?;
    let content =
        ["Os", "Architecture", "Variant", "Created", "Config", "RootFS"].map(|field| &listed[0][field]);
    Ok(LocalImage {
        id: listed[0]["Id"].as_str().unwrap_or_default().to_owned(),
        fingerprint: Descriptor::of(json!(content).to_string().as_bytes()).digest,
    })
}

/// Returns whether the Docker daemon may run on this machine, because it is reached through a Unix socket.
pub(super) async fn is_local() -> bool {
    let arguments = ["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"];
    query("docker context inspect", &arguments).await.is_ok_and(|address| address.starts_with("unix://"))
}

/// Exports one local image to an unnamed temporary file.
pub(super) async fn save(image: &LocalImage) -> Result<File, Failure> {
    let file = temporary_file()?;
    // Save the image by ID. Given a name without a tag, `docker save` would export every tag of that name.
    run("docker save", command(&["save", &image.id]), Sink::File(&file), SAVE_TIMEOUT).await?;
    Ok(file)
}

/// Pushes a tag, and returns what Docker has printed.
pub(super) async fn push(tag: &str) -> Result<String, Failure> {
    let mut push = command(&["push", tag]);
    // Otherwise Docker may ask for a signing key.
    push.env_remove("DOCKER_CONTENT_TRUST");
    output("docker push", push, SAVE_TIMEOUT).await
}

/// Gives an image another tag, if the image exists.
pub(super) async fn tag(image: &str, tag: &str) {
    let _ = query("docker tag", &["tag", image, tag]).await;
}

/// Removes a tag, and the image if it has no other. Errors are ignored, because a leftover tag is harmless.
pub(super) async fn untag(tag: &str) {
    let _ = query("docker image rm", &["image", "rm", tag]).await;
}

pub(super) async fn has_deleted_an_image(within: Duration) -> bool {
    // Docker rounds both times down to whole seconds, so the end must lie in the next second.
    let since = format!("--since={}s", within.as_secs() + 1);
    let arguments = ["events", &since, "--until=-1s", "--filter=type=image", "--filter=event=delete"];
    query("docker events", &arguments).await.is_ok_and(|events| !events.is_empty())
}

/// Runs a command to completion. `name` identifies the command in error messages.
pub(super) async fn run(
    name: &str,
    mut command: Command,
    sink: Sink<'_>,
    timeout: Duration,
) -> Result<(), Failure> {
    let log = temporary_file()?;
    let share = |file: &File| file.try_clone().or_usage(|| format!("starting `{name}`"));
    match sink {
        Sink::Shown(out, error) => command.stdout(out).stderr(error),
        Sink::Hidden => command.stdout(share(&log)?).stderr(share(&log)?),
        Sink::File(file) => command.stdout(share(file)?).stderr(share(&log)?),
    };
    let status = match tokio::time::timeout(timeout, command.status()).await {
        Err(_) => return Err(Failure::timed_out(format!("`{name}` did not finish within {timeout:?}"))),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Failure::usage("this needs Docker, but there is no `docker` command in PATH").hint(
                "install Docker, or push an archive from another builder with `berth image push --archive`",
            ));
        }
        Ok(status) => status.or_usage(|| format!("running `{name}`"))?,
    };
    if status.success() {
        return Ok(());
    }
    let text = content(&log).unwrap_or_default();
    let lines: Vec<&str> = text.trim().lines().collect();
    let tail = lines[lines.len().saturating_sub(ERROR_LINES)..].join("\n");
    Err(Failure::usage(format!("`{name}` failed ({status})\n{tail}").trim_end()))
}

/// Creates an unnamed temporary file, so that an interrupted run leaves nothing behind.
pub(super) fn temporary_file() -> Result<File, Failure> {
    tempfile::tempfile().or_usage(|| format!("creating a file in {}", std::env::temp_dir().display()))
}

pub(super) async fn query(name: &str, arguments: &[&str]) -> Result<String, Failure> {
    output(name, command(arguments), QUERY_TIMEOUT).await
}

async fn output(name: &str, command: Command, timeout: Duration) -> Result<String, Failure> {
    let file = temporary_file()?;
    run(name, command, Sink::File(&file), timeout).await?;
    Ok(content(&file).or_usage(|| format!("reading the output of `{name}`"))?.trim().to_owned())
}

fn content(mut file: &File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
