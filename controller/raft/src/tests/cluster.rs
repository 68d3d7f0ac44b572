//! Tests of a Raft cluster: writes, reads, the loss of the leader, and restarts.

use berth_process::telemetry::test::capture;
use berth_state::command::Outcome;
use futures::future::join_all;
use tokio::time::Instant;

use super::harness::*;
use super::throttled_stream;
use crate::Condition;
use crate::consensus::ReadError;
use crate::feed::Event;
use crate::proposer::ProposeError;

const UNREACHABLE_MESSAGE: &str = "a controller is unreachable";
const REACHABLE_MESSAGE: &str = "a controller is reachable again";

#[tokio::test]
async fn a_write_through_any_controller_is_read_through_any_other() {
    let controllers = Cluster::new(1).of(3).await;
    let (revision, outcome) = controllers[1].put("through a follower").await.unwrap();
    assert_eq!(outcome, Outcome::Applied);
    assert!(controllers[1].has("through a follower"), "whoever wrote it finds it where it was written");
    let view = controllers[2].consensus.linearize().await.unwrap();
    assert!(view.access_key("through a follower").is_some() && view.revision() >= revision);
    controllers[0].put("through the leader").await.unwrap();
    for controller in &controllers {
        let view = controller.consensus.linearize().await.unwrap();
        assert!(view.access_key("through the leader").is_some());
    }
}

#[tokio::test]
async fn replication_works_with_controllers_of_the_first_release() {
    let mut cluster = Cluster::new(16);
    cluster.stream_error = Some(tonic::Code::Unimplemented);
    let controllers = cluster.of(3).await;
    controllers[1].put("early").await.unwrap();
    let (view, _term) = controllers[2].consensus.basis().await.unwrap();
    assert!(view.access_key("early").is_some());
}

#[tokio::test]
async fn a_write_conditional_on_a_term_fails_in_any_other_term() {
    let controllers = Cluster::new(17).of(3).await;
    for (name, controller) in ["through the leader", "through a follower"].into_iter().zip(&controllers) {
        let proposer = controller.consensus.proposer();
        let Some((_view, Condition::Term(term))) = controller.consensus.basis().await else {
            panic!("{name}")
        };
        let late = proposer.propose_if(Condition::Term(term + 1), put("late", 10)).await;
        assert_eq!(late, Err(ProposeError::NoLeader), "{name}");
        proposer.propose_if(Condition::Term(term), put(name, 10)).await.unwrap();
        let (view, _term) = controllers[2].consensus.basis().await.unwrap();
        assert!(view.access_key(name).is_some(), "{name}: what was acknowledged is there to decide by");
        assert!(view.access_key("late").is_none());
    }
}

#[tokio::test]
async fn a_follower_writes_without_a_read_index_only_if_its_view_is_current() {
    let controllers = Cluster::new(18).of(3).await;
    let (follower, proposer) = (&controllers[1], controllers[1].consensus.proposer());
    // Retry, because the leader appends entries after its election, which can make the follower's view stale.
    let condition = within("a write on the local view", async {
        loop {
            if let Some((_view, condition)) = follower.consensus.local_basis().await
                && proposer.propose_if(condition, put("current", 10)).await.is_ok()
            {
                return condition;
            }
            tokio::task::yield_now().await;
        }
    });
    let condition = condition.await;
    assert!(matches!(condition, Condition::Revision(_)));
    assert_eq!(proposer.propose_if(condition, put("stale", 10)).await, Err(ProposeError::NoLeader));
    let view = follower.consensus.linearize().await.unwrap();
    assert!(view.access_key("current").is_some() && view.access_key("stale").is_none());
}

#[tokio::test]
async fn changes_arrive_at_every_controller() {
    let controllers = Cluster::new(2).of(2).await;
    let (_view, mut changes) = controllers[1].consensus.feed().subscribe();
    let (revision, _) = controllers[0].put("seen").await.unwrap();
    let event = within("the change", changes.next()).await.unwrap();
    assert!(
        matches!(event, Event::Changed(changed) if changed.revision == revision && changed.changes.len() == 1)
    );
}

#[tokio::test]
async fn writes_continue_when_the_leader_is_lost() {
    let cluster = Cluster::new(3);
    let mut controllers = cluster.of(3).await;
    controllers[0].put("before").await.unwrap();
    let leader = controllers.remove(0);
    let former = leader.id();
    let stopped_at = Instant::now();
    let stopped = leader.stop().await;
    controllers[0].put("after").await.unwrap();
    tracing::info!(elapsed = ?stopped_at.elapsed(), "writes went on");
    assert!(controllers[0].has("before") && controllers[0].has("after"));
    assert_ne!(controllers[1].wait_for_leader_other_than(former).await, former);

    let again = cluster.restart(stopped).await;
    assert_eq!(again.id(), former);
    again.wait_for_key("after").await;
    again.put("from the former leader").await.unwrap();
    controllers[1].wait_for_key("from the former leader").await;
}

#[tokio::test]
async fn a_restarted_controller_recovers_its_state() {
    let cluster = Cluster::new(4);
    let controller = cluster.bootstrap().await;
    for number in 0..20 {
        controller.put(&number.to_string()).await.unwrap();
    }
    let term = controller.consensus.leadership().borrow().term;
    let stopped = controller.stop().await;
    let again = cluster.restart(stopped).await;
    assert!(again.has("0") && again.has("18"), "the log is replayed before anybody is served");
    again.wait_until_leader().await;
    assert!(again.consensus.leadership().borrow().term > term, "a leader never resumes its term");
    assert!(again.consensus.linearize().await.unwrap().access_key("19").is_some());
    again.consensus.bootstrap().await.unwrap();
    assert_eq!(again.consensus.members().len(), 1);
}

#[tokio::test]
async fn an_unreachable_controller_is_logged_once() {
    let captured = capture();
    let cluster = Cluster::new(9);
    let mut controllers = cluster.of(3).await;
    let away = controllers.pop().unwrap().stop().await;
    let reported = async {
        while !captured.contains(UNREACHABLE_MESSAGE) {
            controllers[1].put("meanwhile").await.unwrap();
        }
    };
    within("the word that it is away", reported).await;
    for number in 0..100 {
        controllers[0].put(&number.to_string()).await.unwrap();
    }
    let again = cluster.restart(away).await;
    again.wait_for_key("99").await;
    // The leader logs that the follower is reachable again only when it gets the follower's acknowledgement, which may
    // not have arrived yet.
    let reported = async {
        while !captured.contains(REACHABLE_MESSAGE) {
            controllers[0].put("once more").await.unwrap();
        }
    };
    within("the word that it is back", reported).await;
    let count = |text| captured.lines().iter().filter(|line| line.contains(text)).count();
    assert_eq!(
        (count(UNREACHABLE_MESSAGE), count(REACHABLE_MESSAGE)),
        (1, 1),
        "{:?}",
        captured.unexpected(&["openraft"])
    );
}

#[tokio::test]
async fn without_a_majority_nothing_is_written_and_nothing_stale_is_read() {
    let mut cluster = Cluster::new(5);
    cluster.config = with_short_timeouts(cluster.config);
    let mut controllers = cluster.of(3).await;
    controllers.pop().unwrap().stop().await;
    controllers.pop().unwrap().stop().await;
    let alone = &controllers[0];
    assert_eq!(alone.put("lost").await, Err(ProposeError::Unknown));
    assert!(!alone.has("lost"));
    let read = alone.consensus.linearize().await.map(|_view| ());
    assert!(matches!(read, Err(ReadError::NoLeader(_))), "{read:?}");
    assert!(
        alone.consensus.basis().await.is_none(),
        "nothing is decided of which nobody learns what becomes"
    );
    let mut leadership = alone.consensus.leadership();
    within("step back", leadership.wait_for(|leadership| !leadership.is_leader)).await.unwrap();
}

#[tokio::test]
async fn without_a_leader_a_write_fails_definitely() {
    let mut cluster = Cluster::new(6);
    cluster.config = with_short_timeouts(cluster.config);
    let alone = cluster.start().await;
    assert_eq!(alone.put("nowhere").await, Err(ProposeError::NoLeader));
    let too_large = alone.consensus.proposer().propose(put("large", 2_000_000)).await;
    assert!(matches!(too_large, Err(ProposeError::TooLarge { bytes }) if bytes > 2_000_000));
}

#[tokio::test]
async fn concurrent_writes_share_log_entries() {
    const WRITES: u64 = 400;
    let controllers = Cluster::new(7).of(3).await;
    let first = controllers[0].consensus.view().revision();
    let names: Vec<String> = (0..WRITES).map(|number| number.to_string()).collect();
    let writers = names.iter().zip(controllers.iter().cycle()).map(|(name, controller)| controller.put(name));
    let written = join_all(writers).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    let last = controllers[0].consensus.view().revision();
    assert!(last - first < WRITES / 4, "{WRITES} writes took {} entries", last - first);
    let view = controllers[2].consensus.linearize().await.unwrap();
    assert!(names.iter().all(|name| view.access_key(name).is_some()));
}

#[tokio::test]
async fn large_commands_arrive_whole() {
    const TRIES: usize = 5;
    let controllers = Cluster::new(8).of(2).await;
    let proposer = controllers[1].consensus.proposer();
    let names = ["a", "b", "c", "d"];
    // Each byte of the secret takes one or two bytes in MessagePack.
    let write = async |name| {
        let mut written = proposer.propose(put(name, 1_400_000)).await;
        for _ in 0..TRIES {
            // On a busy machine, a late Raft heartbeat can make a proposal fail. Retrying is safe, because the retry
            // writes the same key.
            if !matches!(written, Err(ProposeError::Unknown | ProposeError::NoLeader)) {
                break;
            }
            written = proposer.propose(put(name, 1_400_000)).await;
        }
        written
    };
    let written = join_all(names.map(write)).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    for controller in &controllers {
        let view = controller.consensus.linearize().await.unwrap();
        assert!(names.iter().all(|name| view.access_key(name).unwrap().sealed_secret.len() == 1_400_000));
    }
}

#[tokio::test]
async fn large_commands_arrive_over_a_slow_link() {
    let mut cluster = Cluster::new(9);
    let bytes_per_heartbeat = 200_000;
    cluster.connector = throttled_stream::connector(bytes_per_heartbeat * 10);
    let controllers = cluster.of(2).await;
    let proposer = controllers[0].consensus.proposer();
    proposer.propose(put("large", bytes_per_heartbeat * 3)).await.unwrap();
    controllers[1].wait_for_key("large").await;
}
