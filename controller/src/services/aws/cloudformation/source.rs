//! Loads a request's template. A `TemplateURL` only names a bucket and a key in Berth's own S3, and is never fetched
//! over HTTP.

use berth_stack::limits::{BODY_BYTES, TEMPLATE_BYTES};
use berth_state::cloudformation::view::invalid;
use berth_state::s3::view::{arn, locate};
use berth_types::core::error::ApiError;
use percent_encoding::percent_decode_str;

use crate::api::error::Error;
use crate::api::handlers::Shared;

/// The bucket and key of a `TemplateURL`.
pub(super) fn location(url: &str) -> Result<(String, String), ApiError> {
    let wrong = || invalid("TemplateURL must be the URL of an S3 object, without a query.");
    let (scheme, rest) = url.split_once("://").filter(|_| !url.contains('?')).ok_or_else(wrong)?;
    let (host, path) = rest.split_once('/').ok_or_else(wrong)?;
    let in_host = host.rfind(".s3.").or_else(|| host.rfind(".s3-")).map(|end| &host[..end]);
    let (bucket, key) = match if scheme == "s3" { Some(host) } else { in_host } {
        Some(bucket) => (bucket, path),
        None => path.split_once('/').ok_or_else(wrong)?,
    };
    Ok((bucket.to_owned(), percent_decode_str(key).decode_utf8().map_err(|_| wrong())?.into_owned()))
}

/// Returns the template from the request's body or URL. The caller's permission to read the S3 object has already been
/// checked.
pub(super) async fn text(shared: &Shared, body: &str, url: &str) -> Result<String, Error> {
    if body.is_empty() == url.is_empty() {
        return Err(invalid("Exactly one of TemplateBody and TemplateURL must be specified.").into());
    }
    if body.len() > BODY_BYTES {
        let message = format!(
            "TemplateBody has more than {BODY_BYTES} bytes. Upload the template to S3 and use TemplateURL."
        );
        return Err(invalid(message).into());
    }
    if url.is_empty() {
        return Ok(body.to_owned());
    }
    let ((bucket, key), deployment) = (location(url)?, shared.installation().await?);
    let arn = arn(&format!("{bucket}/{key}"), &deployment);
    let missing = || {
        invalid(format!(
            "S3 error: the bucket {bucket} has no object {key}. Templates are read from this cluster's S3."
        ))
    };
    let object = locate(&arn, &deployment).ok_or_else(missing)?.object;
    if object.size() > TEMPLATE_BYTES as u64 {
        return Err(invalid(format!("Template may not exceed {TEMPLATE_BYTES} bytes in size.")).into());
    }
    Box::pin(shared.object_text((&bucket, &key), object, TEMPLATE_BYTES)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_bucket_and_a_key_in_any_style() {
        for url in [
            "http://127.0.0.1:7700/my.bucket/a/b%20c.json",
            "https://s3.us-east-1.amazonaws.com/my.bucket/a/b%20c.json",
            "https://my.bucket.s3.amazonaws.com/a/b%20c.json",
            "https://my.bucket.s3-eu-west-1.amazonaws.com/a/b c.json",
            "s3://my.bucket/a/b%20c.json",
        ] {
            assert_eq!(location(url).unwrap(), ("my.bucket".to_owned(), "a/b c.json".to_owned()), "{url}");
        }
        for url in ["", "template.json", "https://host/key", "s3://bucket/key?versionId=1"] {
            assert!(location(url).is_err(), "{url}");
        }
    }
}
