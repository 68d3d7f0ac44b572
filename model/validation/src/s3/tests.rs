//! Tests of conditional writes, multipart uploads, quotas, expiry, re-encryption and paging.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::s3 as plan;
use berth_proto::s3::v1 as pb;
use berth_state::command::{Command, Rejection};
use berth_state::host::view::sealed_values;
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::host::{self, ResealedValue};
use berth_types::s3::limits::{INDEX_BYTES, MIN_PART_BYTES, OBJECT_BYTES};
use berth_types::s3::{Part, UploadedPart};
use proptest::prelude::*;

use super::{bucket, list, object, upload};
use crate::tests::world::World;

const NOW: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);
const DAY: Duration = Duration::from_secs(24 * 3_600);
const BUCKET: &str = "files";

fn world() -> World {
    let mut world = World::new();
    let request = pb::CreateBucketRequest { bucket_name: BUCKET.to_owned(), ..Default::default() };
    world.apply(bucket::create(&request, &world.state, NOW).unwrap().1.unwrap());
    world
}

fn stored(content: u8, size: u64) -> UploadedPart {
    let part =
        Part { size, blob: Digest::new(Algorithm::Sha256, &[content; 32]), blob_size: size + 16, salt: 0 };
    UploadedPart { part, etag: content.to_string(), checksum: None, stored_at: NOW }
}

fn put(world: &World, key: &str, content: u8, conditions: pb::Conditions) -> Result<Command, ApiError> {
    let (bucket_name, key, conditions) = (BUCKET.to_owned(), key.to_owned(), Some(conditions));
    let request = pb::PutObjectRequest { bucket_name, key, conditions, ..Default::default() };
    object::check_put(&request, 1, &world.state)?;
    Ok(object::put(&request, (stored(content, 1), b"old key".to_vec()), &world.state, NOW)?.1)
}

fn write(world: &mut World, key: &str, content: u8) {
    world.apply(put(world, key, content, pb::Conditions::default()).unwrap());
}

fn start(world: &mut World, key: &str, sizes: &[u64]) -> pb::UploadRequest {
    let (bucket_name, key, mut admission) = (BUCKET.to_owned(), key.to_owned(), world.admission());
    let request = pb::CreateMultipartUploadRequest {
        bucket_name: bucket_name.clone(),
        key: key.clone(),
        ..Default::default()
    };
    let (created, command) =
        upload::create(&request, b"old key".to_vec(), &world.state, &mut admission).unwrap();
    world.apply(command);
    let named = pb::UploadRequest { bucket_name, key, upload_id: created.upload_id };
    for (number, size) in (1..).zip(sizes) {
        world.apply(upload::put_part(&named, number.into(), stored(number, *size), &world.state).unwrap().1);
    }
    named
}

fn complete(world: &World, named: &pb::UploadRequest, numbers: &[u32]) -> Result<Option<Command>, ApiError> {
    let part =
        |number: &u32| pb::Part { part_number: *number, etag: number.to_string(), ..Default::default() };
    let (upload, parts) = (Some(named.clone()), numbers.iter().map(part).collect());
    let request = pb::CompleteMultipartUploadRequest { upload, parts, ..Default::default() };
    Ok(upload::complete(&request, "0-2", &world.state, NOW)?.1)
}

fn code<T>(result: Result<T, ApiError>) -> &'static str {
    result.err().map_or("accepted", |error| error.exception.name())
}

fn keys(world: &World) -> Vec<&str> {
    world.state.s3().bucket(BUCKET).unwrap().objects.keys().map(String::as_str).collect()
}

#[test]
fn only_the_first_of_two_racing_conditional_writes_is_applied() {
    let mut world = world();
    let absent = pb::Conditions { if_none_match: Some("*".to_owned()), ..Default::default() };
    let unchanged = pb::Conditions { if_match: Some("1".to_owned()), ..Default::default() };
    assert_eq!(code(put(&world, "lock", 1, unchanged.clone())), "NoSuchKey");
    for (conditions, content) in [(absent, 1), (unchanged, 3)] {
        let [first, second] = [content, 9].map(|it| put(&world, "lock", it, conditions.clone()).unwrap());
        world.apply(first);
        let Err(Rejection::Refused(error)) = world.try_apply(second) else { panic!("it was applied") };
        assert_eq!(error.exception.name(), "PreconditionFailed");
    }
}

#[test]
fn a_write_never_reuses_blobs_that_may_have_been_deleted() {
    let mut world = world();
    write(&mut world, "a", 1);
    let source =
        Some(pb::CopySource { bucket_name: BUCKET.to_owned(), key: "a".to_owned(), conditions: None });
    let request = pb::CopyObjectRequest {
        bucket_name: BUCKET.to_owned(),
        key: "b".to_owned(),
        source,
        ..Default::default()
    };
    let copy = object::copy(&request, |_, _| Ok(Vec::new()), &world.state, NOW).unwrap().1;
    write(&mut world, "a", 2);
    assert!(matches!(world.try_apply(copy), Err(Rejection::Gone { .. })));

    let named = start(&mut world, "c", &[1]);
    let completion = complete(&world, &named, &[1]).unwrap().unwrap();
    world.apply(upload::put_part(&named, 1, stored(7, 1), &world.state).unwrap().1);
    assert!(matches!(world.try_apply(completion), Err(Rejection::Gone { .. })));
}

#[test]
fn an_upload_is_completed_once_from_valid_parts_and_frees_the_others() {
    let mut world = world();
    let named = start(&mut world, "large", &[MIN_PART_BYTES, 1, 1]);
    for (numbers, expected) in
        [([2, 1], "InvalidPartOrder"), ([1, 4], "InvalidPart"), ([2, 3], "EntityTooSmall")]
    {
        assert_eq!(code(complete(&world, &named, &numbers)), expected);
    }
    assert_eq!(code(upload::check_part(&named, (4, OBJECT_BYTES), None, &world.state)), "EntityTooLarge");
    let other = pb::UploadRequest { key: "other".to_owned(), ..named.clone() };
    assert_eq!(code(upload::find(&other, &world.state)), "NoSuchUpload");
    assert_eq!(world.state.s3().blobs().count(), 3);
    world.apply(complete(&world, &named, &[1, 3]).unwrap().unwrap());
    assert_eq!(complete(&world, &named, &[1, 3]), Ok(None));
    assert_eq!(world.state.s3().blobs().count(), 2);
    world.apply(object::delete(BUCKET, &[named.key], None, &world.state).unwrap().1.unwrap());
    assert_eq!(world.state.s3().bucket(BUCKET).unwrap().index_bytes, 0);
}

#[test]
fn a_full_index_rejects_new_objects_but_allows_replacements() {
    let mut world = world();
    write(&mut world, "state", 1);
    world.state.s3.bucket_mut(BUCKET).unwrap().index_bytes = INDEX_BYTES;
    assert_eq!(code(put(&world, "new", 1, pb::Conditions::default())), "LimitExceededException");
    write(&mut world, "state", 2);
}

#[test]
fn uploads_and_selected_objects_expire() {
    let mut world = world();
    ["keep", "tmp/again", "tmp/old"].into_iter().for_each(|key| write(&mut world, key, 1));
    start(&mut world, "abandoned", &[1]);
    let rule = pb::LifecycleRule {
        enabled: true,
        prefix: "tmp/".to_owned(),
        expiration_days: Some(2),
        ..Default::default()
    };
    let rules = bucket::lifecycle(&pb::BucketSettings { lifecycle_rules: vec![rule], ..Default::default() });
    world.apply(bucket::configure(BUCKET, rules.unwrap(), &world.state).unwrap().1);
    assert!(plan::plan(&world.state, NOW.plus(DAY / 2)).has_no_commands());
    assert_eq!(plan::plan(&world.state, NOW.plus(2 * DAY)).commands.len(), 1, "objects wait for midnight");
    let due = plan::plan(&world.state, NOW.plus(3 * DAY));
    let request =
        pb::PutObjectRequest { bucket_name: BUCKET.into(), key: "tmp/again".into(), ..Default::default() };
    world
        .apply(object::put(&request, (stored(2, 1), Vec::new()), &world.state, NOW.plus(3 * DAY)).unwrap().1);
    for command in due.commands {
        world.apply(command);
    }
    assert_eq!(keys(&world), ["keep", "tmp/again"]);
    assert!(world.state.s3().bucket(BUCKET).unwrap().uploads.is_empty());
}

#[test]
fn only_objects_that_meet_the_whole_filter_expire_and_transitions_delete_nothing() {
    let mut world = world();
    for (key, size, value) in
        [("due", 5, "yes"), ("large", 9, "yes"), ("other", 5, "no"), ("small", 2, "yes")]
    {
        let attributes = Some(pb::Attributes {
            tags: [("old".to_owned(), value.to_owned())].into(),
            ..Default::default()
        });
        let request = pb::PutObjectRequest {
            bucket_name: BUCKET.into(),
            key: key.into(),
            attributes,
            ..Default::default()
        };
        world.apply(object::put(&request, (stored(1, size), Vec::new()), &world.state, NOW).unwrap().1);
    }
    let tags = vec![pb::LifecycleTag { key: "old".into(), value: "yes".into() }];
    let filter = Some(pb::LifecycleFilter {
        tags,
        size_greater_than: Some(2),
        size_less_than: Some(9),
        ..Default::default()
    });
    let date = Timestamp::from_unix_ms(20_000 * 86_400_000);
    let transitions = vec![pb::LifecycleTransition {
        storage_class: "GLACIER".into(),
        days: Some(1),
        ..Default::default()
    }];
    let lifecycle_rules = vec![
        pb::LifecycleRule {
            enabled: true,
            filter,
            expiration_date: Some(date.to_message()),
            ..Default::default()
        },
        pb::LifecycleRule { enabled: true, transitions, ..Default::default() },
    ];
    let rules = bucket::lifecycle(&pb::BucketSettings { lifecycle_rules, ..Default::default() });
    let command = bucket::configure(BUCKET, rules.unwrap(), &world.state).unwrap().1;
    assert_eq!(command.level(), 23, "an older controller would drop the filter");
    world.apply(command);
    assert!(plan::plan(&world.state, date.minus(DAY)).has_no_commands());
    for command in plan::plan(&world.state, date).commands {
        world.apply(command);
    }
    assert_eq!(keys(&world), ["large", "other", "small"]);
}

#[test]
fn a_rotation_reseals_the_keys_of_objects_and_uploads() {
    let mut world = world();
    write(&mut world, "a", 1);
    start(&mut world, "b", &[]);
    let resealed = sealed_values(&world.state, &world.state)
        .map(|value| ResealedValue {
            record: value.record,
            old_prefix: "old".into(),
            sealed: "new key".into(),
        })
        .collect();
    world.apply(crate::host::command(host::Command::Reseal(resealed)));
    let found: Vec<_> =
        sealed_values(&world.state, &world.state).map(|value| (value.subject, value.sealed)).collect();
    assert_eq!(found, ["s3://files/a", "s3://files/b"].map(|subject| (subject.to_owned(), &b"new key"[..])));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn pages_list_every_entry_once(
        all in prop::collection::btree_set("[ab/é]{1,4}", 0..20),
        prefix in "[a/]{0,2}",
        delimiter in "[/é]?",
        max_keys in 1..4_u32,
    ) {
        let mut world = world();
        all.iter().for_each(|key| write(&mut world, key, 1));
        let entry = |rest: &str| match rest.split_once(&delimiter).filter(|_| !delimiter.is_empty()) {
            Some((dir, _)) => format!("{prefix}{dir}{delimiter}"),
            None => format!("{prefix}{rest}"),
        };
        let expected: BTreeSet<_> = all.iter().filter_map(|key| key.strip_prefix(&prefix)).map(entry).collect();
        let (bucket_name, max_keys, mut listed) = (BUCKET.to_owned(), Some(max_keys), Vec::new());
        let mut request = pb::ListObjectsRequest { bucket_name, prefix, delimiter, max_keys, ..Default::default() };
        loop {
            let page = list::objects(&request, &world.state).unwrap();
            listed.extend(page.objects.into_iter().map(|object| object.key).chain(page.common_prefixes));
            request.start_after = page.next_marker;
            if request.start_after.is_empty() {
                break;
            }
        }
        listed.sort();
        prop_assert_eq!(listed, Vec::from_iter(expected));
    }
}
