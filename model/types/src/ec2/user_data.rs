//! Reads `ECS_CLUSTER` and `ECS_INSTANCE_ATTRIBUTES` from user data, without running it.
//!
//! A value that cannot be determined is an error, so that machines never join a cluster by a guess. Errors never quote the
//! user data, which may hold secrets. Work is bounded by [`MAX_DEPTH`] and [`EXPANDED_USER_DATA_BYTES`].

use std::collections::BTreeMap;
use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde::{Deserialize, Serialize};

use super::limits::EXPANDED_USER_DATA_BYTES;

mod cloud_config;
mod multipart;
mod shell;

use shell::{Shell, UNKNOWN};

const CLUSTER: &str = "ECS_CLUSTER";
const ATTRIBUTES: &str = "ECS_INSTANCE_ATTRIBUTES";
/// The maximum nesting depth of archives, MIME parts and scripts within scripts.
const MAX_DEPTH: u8 = 5;
/// The precedence rank of a value found in a shell variable. If a setting occurs several times, the lowest rank wins.
/// Values in a script's output take precedence, because their rank is the script's nesting depth.
const VARIABLE_RANK: u8 = MAX_DEPTH + 1;
/// The lowest-priority rank, for a setting that the user data mentions in an unsupported form, such as a `sed`
/// expression. Every other occurrence of the setting takes precedence.
const MENTION_RANK: u8 = MAX_DEPTH + 2;

/// The ECS settings in user data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// `ECS_CLUSTER`: a name or an ARN.
    pub cluster: Option<String>,
    /// The custom instance attributes from `ECS_INSTANCE_ATTRIBUTES`.
    pub attributes: BTreeMap<String, String>,
}

/// An error in reading the ECS settings from user data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The value depends on a command, on the environment, or on unsupported syntax.
    #[error(
        "The value of {0} cannot be determined without running the user data. Write it literally, as in: \
         echo '{0}=VALUE' >> /etc/ecs/ecs.config"
    )]
    Unknown(&'static str),
    /// A setting has several different values. Shell conditions are not evaluated, so none of them can be chosen.
    #[error("The user data sets {0} to different values. Set it once.")]
    Conflict(&'static str),
    #[error("ECS_INSTANCE_ATTRIBUTES in the user data must be a JSON object of strings. Check its quoting.")]
    Attributes,
    /// A part of the user data is in a recognised format, but is malformed.
    #[error("The user data is not valid {0}.")]
    Format(&'static str),
    #[error(
        "The user data is nested more than {MAX_DEPTH} deep, or expands to more than {EXPANDED_USER_DATA_BYTES} bytes."
    )]
    TooLarge,
}

/// Decodes base64, which may be wrapped into lines.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.split_ascii_whitespace().collect::<String>()).ok()
}

/// Extracts the ECS settings from a shell script, a cloud-config document, Bottlerocket's TOML, or a gzip or MIME
/// archive of these.
pub fn settings(user_data: &[u8]) -> Result<Settings, Error> {
    let mut reader = Reader { found: Vec::new(), budget: EXPANDED_USER_DATA_BYTES };
    reader.document(user_data, 0)?;
    let attributes = reader.value(ATTRIBUTES)?.map(serde_json::from_str).transpose();
    Ok(Settings {
        cluster: reader.value(CLUSTER)?.map(str::to_owned),
        attributes: attributes.map_err(|_| Error::Attributes)?.unwrap_or_default(),
    })
}

struct Reader {
    /// The name, precedence rank and value of each occurrence of a setting.
    found: Vec<(&'static str, u8, String)>,
    /// How many more bytes decompression and expansion may produce.
    budget: usize,
}

// === impl Reader ===

impl Reader {
    fn value(&self, name: &'static str) -> Result<Option<&str>, Error> {
        let all = || self.found.iter().filter(|(of, ..)| *of == name);
        let best = all().map(|(_, rank, _)| *rank).min();
        let values: Vec<&str> =
            all().filter(|(_, rank, _)| Some(*rank) == best).map(|found| &*found.2).collect();
        if values.iter().any(|value| value.contains(UNKNOWN)) {
            return Err(Error::Unknown(name));
        }
        if values.windows(2).any(|pair| pair[0] != pair[1]) {
            return Err(Error::Conflict(name));
        }
        Ok(values.first().copied())
    }

    fn document(&mut self, bytes: &[u8], depth: u8) -> Result<(), Error> {
        if depth > MAX_DEPTH {
            return Err(Error::TooLarge);
        }
        if let Some(plain) = self.gunzip(bytes)? {
            return self.document(&plain, depth + 1);
        }
        let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
        let text = text.trim_start();
        if let Some(parts) = multipart::parts(text)? {
            return parts.iter().try_for_each(|part| self.document(part, depth + 1));
        }
        let has_line = |start: &str| text.lines().any(|line| line.trim_start().starts_with(start));
        if text.starts_with("#!") {
            self.script(text, 0)
        } else if text.starts_with("#cloud-config")
            || ["write_files:", "runcmd:", "bootcmd:"].into_iter().any(has_line)
        {
            self.cloud_config(text)
        } else if has_line("[settings") || has_line("settings.") {
            self.bottlerocket(text)
        } else {
            self.script(text, 0)
        }
    }

    fn gunzip(&mut self, bytes: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        if !bytes.starts_with(&[0x1f, 0x8b]) {
            return Ok(None);
        }
        let mut plain = Vec::new();
        let most = u64::try_from(self.budget + 1).unwrap_or(u64::MAX);
        GzDecoder::new(bytes).take(most).read_to_end(&mut plain).map_err(|_| Error::Format("gzip"))?;
        self.spend(plain.len())?;
        Ok(Some(plain))
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.budget = self.budget.checked_sub(bytes).ok_or(Error::TooLarge)?;
        Ok(())
    }

    fn bottlerocket(&mut self, text: &str) -> Result<(), Error> {
        let malformed = Error::Format("Bottlerocket TOML");
        let table: toml::Table = text.parse().map_err(|_| malformed)?;
        let Some(ecs) = table.get("settings").and_then(|settings| settings.get("ecs")) else { return Ok(()) };
        if let Some(cluster) = ecs.get("cluster") {
            self.found.push((CLUSTER, 0, cluster.as_str().ok_or(malformed)?.to_owned()));
        }
        if let Some(attributes) = ecs.get("instance-attributes") {
            self.found.push((ATTRIBUTES, 0, serde_json::to_string(attributes).map_err(|_| malformed)?));
        }
        Ok(())
    }

    fn cloud_config(&mut self, text: &str) -> Result<(), Error> {
        if !text.contains("ECS_") && !text.contains("encoding") {
            return Ok(());
        }
        let config = cloud_config::parse(text, &mut self.budget)?;
        for bytes in config.files {
            let bytes = self.gunzip(&bytes)?.unwrap_or(bytes);
            self.text(&String::from_utf8_lossy(&bytes), 0)?;
        }
        for script in &config.scripts {
            self.script(script, 0)?;
        }
        Ok(())
    }

    fn script(&mut self, script: &str, depth: u8) -> Result<(), Error> {
        let output = Shell::read(script, &mut self.budget).ok_or(Error::TooLarge)?;
        for name in [CLUSTER, ATTRIBUTES] {
            let assigned = output.variables.get(name).filter(|value| !value.is_empty());
            self.found.extend(assigned.map(|value| (name, VARIABLE_RANK, value.clone())));
        }
        output.texts.iter().try_for_each(|text| self.text(text, depth))
    }

    /// Searches for settings in text that may be written to `ecs.config`. If a setting occurs other than as a plain
    /// assignment, the text may be a script, such as the argument of `sh -c`. It is then also parsed as a script.
    fn text(&mut self, text: &str, depth: u8) -> Result<(), Error> {
        let is_script = text.starts_with("#!");
        let mut is_mentioned = false;
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            for name in [CLUSTER, ATTRIBUTES] {
                let Some((before, value)) = line.split_once(&format!("{name}=")) else { continue };
                // Skip a different variable whose name only ends with the setting's name.
                if before.ends_with(|char: char| char.is_ascii_uppercase() || char == '_') {
                    continue;
                }
                if is_script || !matches!(before, "" | "export " | "--env=") {
                    is_mentioned = true;
                    self.found.push((name, MENTION_RANK, UNKNOWN.to_string()));
                } else if !unquoted(value).is_empty() {
                    self.found.push((name, depth, unquoted(value).to_owned()));
                }
            }
        }
        if is_mentioned && depth < MAX_DEPTH { self.script(text, depth + 1) } else { Ok(()) }
    }
}

/// Strips the surrounding quotes from a value in an environment file.
fn unquoted(value: &str) -> &str {
    let inside = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value).trim()
}

#[cfg(test)]
mod tests;
