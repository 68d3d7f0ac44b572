//! The options that reach a backup store. Secrets come from files or the environment, never from the command line.

use berth_proto::backup::v1::Store;
use clap::Args;

use crate::failure::Failure;
use crate::input;

#[derive(Debug, Args)]
#[command(next_help_heading = "Backup store")]
pub(crate) struct StoreOptions {
    /// File with the passphrase, or - for standard input [default: BERTH_BACKUP_PASSPHRASE]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<String>,
    /// JSON file with accessKeyId and secretAccessKey [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE")]
    store_credentials: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    store_region: Option<String>,
    /// Additional CA certificates of the store, as PEM
    #[arg(long, value_name = "FILE")]
    store_ca: Option<String>,
}

// === impl StoreOptions ===

impl StoreOptions {
    /// The environment counts only beside a URL. Otherwise, changing an interval could replace the stored access key.
    pub(crate) fn read(&self, url: Option<&str>) -> Result<Store, Failure> {
        let variable = |name| url.and_then(|_| std::env::var(name).ok()).filter(|value| !value.is_empty());
        let is_folder = url.is_some_and(|url| url.starts_with('/') || url.starts_with("file:"));
        let (access_key_id, secret_access_key) = match &self.store_credentials {
            Some(file) => credentials(file)?,
            None if is_folder => (None, None),
            None if variable("AWS_SESSION_TOKEN").is_some() => {
                return Err(Failure::usage(
                    "the credentials in the environment expire, and backups would then fail",
                )
                .hint("give a lasting access key with --store-credentials"));
            }
            None => (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")),
        };
        let passphrase = self.passphrase_file.as_deref().map(input::read_text).transpose()?;
        Ok(Store {
            url: url.unwrap_or_default().to_owned(),
            region: self.store_region.clone(),
            ca: self.store_ca.as_deref().map(input::read_text).transpose()?,
            access_key_id,
            secret_access_key,
            passphrase: passphrase
                .or_else(|| variable("BERTH_BACKUP_PASSPHRASE"))
                .map(|text| super::passphrase::trimmed(&text)),
        })
    }
}

fn credentials(file: &str) -> Result<(Option<String>, Option<String>), Failure> {
    // The parser's message could quote the secret.
    let document = input::parse_document(&input::read_text(file)?).unwrap_or_default();
    let field =
        |names: [&str; 2]| names.iter().find_map(|name| Some(document.get(name)?.as_str()?.to_owned()));
    match (field(["accessKeyId", "AccessKeyId"]), field(["secretAccessKey", "SecretAccessKey"])) {
        both @ (Some(_), Some(_)) => Ok(both),
        _ => {
            Err(Failure::usage(format!(r#"{file}: expected JSON with "accessKeyId" and "secretAccessKey""#)))
        }
    }
}
