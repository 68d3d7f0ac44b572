//! Lists the objects of a bucket, sorted bytewise by key.

use std::ops::Bound;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::s3::limits::KEYS_PER_CALL;

use super::object::describe;

/// Returns a page for `ListObjects`. A common prefix counts as one entry. If a page ends with a common prefix, the next
/// page starts after all keys with that prefix.
pub fn objects(
    request: &pb::ListObjectsRequest,
    view: &Installation,
) -> Result<pb::ListObjectsResponse, ApiError> {
    let bucket = view.s3().bucket(&request.bucket_name)?;
    let limit = request.max_keys.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(KEYS_PER_CALL);
    let (prefix, after) = (request.prefix.as_str(), request.start_after.as_str());
    let (mut page, mut last) = (pb::ListObjectsResponse::default(), after);
    let from = (Bound::Included(prefix.max(after)), Bound::Unbounded);
    for (key, object) in bucket.objects.range::<_, str>(from).take_while(|(key, _)| key.starts_with(prefix)) {
        let end = key[prefix.len()..].find(&request.delimiter).filter(|_| !request.delimiter.is_empty());
        let common = end.map(|at| &key[..prefix.len() + at + request.delimiter.len()]);
        let entry = common.unwrap_or(key);
        if entry == last {
            continue;
        }
        if page.objects.len() + page.common_prefixes.len() == limit.min(KEYS_PER_CALL) {
            page.next_marker = if limit == 0 { String::new() } else { last.to_owned() };
            break;
        }
        match common {
            Some(common) => page.common_prefixes.push(common.to_owned()),
            None => page.objects.push(describe(key, object)),
        }
        last = entry;
    }
    Ok(page)
}
