//! Tests of request validation for log groups, streams and events.

use berth_state::command::Envelope;
use berth_state::state::Installation;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::elbv2::address::Pool;
use berth_types::logs::Position;

use super::*;

const NOW: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

fn admission() -> Admission {
    Admission {
        now: NOW,
        ids: Ids::from_seed(7),
        principal: String::new(),
        traceparent: None,
        pool: Pool::default(),
        domain: String::new(),
        has_issuer: false,
        installation: std::sync::Arc::default(),
    }
}

fn apply(state: &mut Installation, command: Command) {
    let envelope = Envelope { command, issued_at: NOW, traceparent: None };
    let revision = state.revision() + 1;
    state.apply(revision, &envelope).reply.expect("the command is applied");
}

fn with_group(name: &str) -> Installation {
    let mut state = Installation::default();
    let request = pb::CreateLogGroupRequest { log_group_name: Some(name.into()), ..Default::default() };
    let ((), command) = create(&request, &state, &mut admission()).expect("the request is accepted");
    apply(&mut state, command);
    state
}

fn name_of_error<T: std::fmt::Debug>(result: Result<T, ApiError>) -> &'static str {
    result.expect_err("the request is rejected").exception.name()
}

#[test]
fn a_group_is_created_once_and_found_by_name_and_arn() {
    let state = with_group("/ecs/web");
    let again = pb::CreateLogGroupRequest { log_group_name: Some("/ecs/web".into()), ..Default::default() };
    assert_eq!(name_of_error(create(&again, &state, &mut admission())), "ResourceAlreadyExistsException");
    let bad = pb::CreateLogGroupRequest { log_group_name: Some("no spaces".into()), ..Default::default() };
    assert_eq!(name_of_error(create(&bad, &state, &mut admission())), "InvalidParameterException");
    let arn = state.scope().log_group("/ecs/web");
    for named in ["/ecs/web".to_owned(), arn.clone(), format!("{arn}:*")] {
        assert_eq!(find(None, Some(&named), &state).expect("the group is found").name, "/ecs/web");
    }
    let elsewhere = "arn:aws:logs:eu-west-1:000000000000:log-group:/ecs/web";
    assert_eq!(name_of_error(find(None, Some(elsewhere), &state)), "ResourceNotFoundException");
    assert_eq!(name_of_error(find(Some("other"), None, &state)), "ResourceNotFoundException");
}

#[test]
fn valid_retention_and_tag_changes_update_a_group() {
    let mut state = with_group("g");
    let retain = |days| pb::PutRetentionPolicyRequest {
        log_group_name: Some("g".into()),
        retention_in_days: Some(days),
    };
    assert_eq!(name_of_error(put_retention(&retain(2), &state)), "InvalidParameterException");
    let ((), command) = put_retention(&retain(7), &state).expect("the request is accepted");
    apply(&mut state, command);
    assert_eq!(state.log_group("g").expect("the group exists").retention_days, Some(7));
    let arn = state.scope().log_group("g");
    let tag = pb::TagResourceRequest {
        resource_arn: Some(arn.clone()),
        tags: BTreeMap::from([("team".into(), "a".into())]),
    };
    let ((), command) = super::change_resource_tags(tag.resource_arn(), &tag.tags, &[], &state)
        .expect("the request is accepted");
    apply(&mut state, command);
    let request = pb::ListTagsForResourceRequest { resource_arn: Some(arn.clone()) };
    assert_eq!(tags_of(request.resource_arn(), &state).expect("the group exists"), tag.tags);
    let untag = pb::UntagResourceRequest { resource_arn: Some(arn), tag_keys: vec!["team".into()] };
    let ((), command) =
        super::change_resource_tags(untag.resource_arn(), &Default::default(), &untag.tag_keys, &state)
            .expect("the request is accepted");
    apply(&mut state, command);
    assert!(state.log_group("g").expect("the group exists").tags.is_empty());
    assert_eq!(state.log_group("g").expect("the group exists").generation, 4);
}

fn put(events: &[(i64, &str)]) -> pb::PutLogEventsRequest {
    let event = |(timestamp, message): &(i64, &str)| pb::InputLogEvent {
        timestamp: Some(*timestamp),
        message: Some((*message).to_owned()),
    };
    pb::PutLogEventsRequest {
        log_group_name: Some("g".into()),
        log_stream_name: Some("s".into()),
        log_events: events.iter().map(event).collect(),
        ..Default::default()
    }
}

#[test]
fn an_invalid_or_oversized_batch_of_events_is_rejected() {
    let state = with_group("g");
    let now = NOW.unix_ms();
    let long = "x".repeat(1 << 20);
    let refused: [&[(i64, &str)]; 6] = [
        &[],
        &[(now, "")],
        &[(now, &long)],
        &[(now, "b"), (now - 1, "a")],
        &[(now - 90_000_000, "a"), (now, "b")],
        &[(-1, "a")],
    ];
    for events in refused {
        assert_eq!(name_of_error(event::put(&put(events), &state, NOW)), "InvalidParameterException");
    }
    assert!(event::put(&put(&vec![(now, "x"); 10_001]), &state, NOW).is_err());
    assert_eq!(
        event::put(&put(&[(now, "a"), (now, "b")]), &state, NOW).expect("the batch is accepted").accepted,
        0..2
    );
}

#[test]
fn events_that_are_too_old_or_too_new_are_skipped_and_reported() {
    let mut state = with_group("g");
    let (now, hour) = (NOW.unix_ms(), 3_600_000);
    let old = event::put(&put(&[(now - 15 * 24 * hour, "a"), (now - 14 * 24 * hour, "b")]), &state, NOW);
    let old = old.expect("the batch is accepted");
    assert_eq!(
        (
            old.accepted,
            old.rejected.expect("the old event is reported as rejected").too_old_log_event_end_index
        ),
        (1..2, Some(1))
    );
    let new =
        event::put(&put(&[(now, "a"), (now + 3 * hour, "b")]), &state, NOW).expect("the batch is accepted");
    assert_eq!(
        (
            new.accepted,
            new.rejected.expect("the future event is reported as rejected").too_new_log_event_start_index
        ),
        (0..1, Some(1))
    );
    let retain =
        pb::PutRetentionPolicyRequest { log_group_name: Some("g".into()), retention_in_days: Some(1) };
    let ((), command) = put_retention(&retain, &state).expect("the request is accepted");
    apply(&mut state, command);
    let expired = event::put(&put(&[(now - 25 * hour, "a"), (now - 2 * hour, "b")]), &state, NOW);
    let expired = expired.expect("the batch is accepted");
    assert_eq!(
        (
            expired.accepted,
            expired.rejected.expect("the expired event is reported as rejected").expired_log_event_end_index
        ),
        (1..2, Some(1))
    );
}

#[test]
fn a_token_resumes_a_read_and_is_unchanged_at_the_end_of_the_stream() {
    let state = with_group("g");
    let request = |token: Option<String>, start_from_head| pb::GetLogEventsRequest {
        log_group_name: Some("g".into()),
        log_stream_name: Some("s".into()),
        next_token: token,
        start_from_head: Some(start_from_head),
        ..Default::default()
    };
    let head = event::get(&request(None, true), &state, NOW).expect("the request is valid");
    assert!(!head.events.descending);
    let seen = (Position::at(10), Position::at(20));
    let (forward, backward) = head.tokens(Some(seen));
    let next =
        event::get(&request(Some(forward.clone()), true), &state, NOW).expect("the forward token is valid");
    assert_eq!(next.events.from, Some(Position::at(20).next().to_message()));
    assert_eq!(next.tokens(None).0, forward, "nothing new: the same token");
    let before =
        event::get(&request(Some(backward), true), &state, NOW).expect("the backward token is valid");
    assert!(before.events.descending);
    assert_eq!(before.events.until, Some(Position::at(10).to_message()));
    assert!(event::get(&request(None, false), &state, NOW).expect("the request is valid").events.descending);
    assert!(event::get(&request(Some("x/1".into()), false), &state, NOW).is_err());
}

#[test]
fn the_token_at_the_end_is_unchanged_after_all_events_have_expired() {
    let mut state = with_group("g");
    let retain =
        pb::PutRetentionPolicyRequest { log_group_name: Some("g".into()), retention_in_days: Some(1) };
    let ((), command) = put_retention(&retain, &state).expect("the request is accepted");
    apply(&mut state, command);
    let two_days_ago = Position::at(NOW.unix_ms() - 48 * 3_600_000);
    let token = format!("f/{}", two_days_ago.to_text());
    let request = pb::GetLogEventsRequest {
        log_group_name: Some("g".into()),
        log_stream_name: Some("s".into()),
        next_token: Some(token.clone()),
        start_from_head: Some(true),
        ..Default::default()
    };
    let read = event::get(&request, &state, NOW).expect("the request is valid");
    assert_eq!(read.tokens(None).0, token, "whoever reads until it stays the same would never stop");
}

#[test]
fn log_group_name_patterns_are_case_sensitive() {
    let state = with_group("/ecs/DataLogs");
    let found = |pattern: &str| {
        let request = pb::DescribeLogGroupsRequest {
            log_group_name_pattern: Some(pattern.into()),
            ..Default::default()
        };
        describe(&request, &state).expect("the request is valid").items.len()
    };
    assert_eq!((found("taLo"), found("datalogs")), (1, 0));
}

#[test]
fn filtering_includes_the_end_time_and_rejects_invalid_patterns() {
    let state = with_group("g");
    let request = |pattern: &str| pb::FilterLogEventsRequest {
        log_group_name: Some("g".into()),
        filter_pattern: Some(pattern.into()),
        end_time: Some(5),
        ..Default::default()
    };
    let read = event::filter(&request("ERROR"), &state, NOW).expect("the pattern is valid");
    assert_eq!(read.events.until, Some(Position::at(6).to_message()), "the end is in it");
    let refused =
        event::filter(&request("{ $.a = "), &state, NOW).expect_err("the incomplete pattern is rejected");
    assert!(refused.message.starts_with("Invalid filter pattern"), "{refused}");
}

#[test]
fn a_group_cannot_be_deleted_while_deletion_protection_is_on() {
    let mut state = with_group("g");
    let protect = |is_protected| pb::PutLogGroupDeletionProtectionRequest {
        log_group_identifier: Some("g".into()),
        deletion_protection_enabled: Some(is_protected),
    };
    let delete = pb::DeleteLogGroupRequest { log_group_name: Some("g".into()) };
    let ((), command) = super::protect(&protect(true), &state).expect("the request is accepted");
    apply(&mut state, command);
    assert_eq!(super::delete(&delete, &state).unwrap_err().exception, Exception::Validation);
    let ((), command) = super::protect(&protect(false), &state).expect("the request is accepted");
    apply(&mut state, command);
    assert!(super::delete(&delete, &state).is_ok());
}
