//! Tests that a command is not proposed if some controller may be too old to understand it.

use berth_process::shutdown::Shutdown;
use berth_state::command::Command;
use berth_state::level::SUPPORTED;

use super::harness::Cluster;
use crate::proposer::ProposeError;

#[tokio::test(start_paused = true)]
async fn a_command_above_the_feature_level_is_not_proposed() {
    let consensus = Cluster::new(51).in_memory(&Shutdown::new()).await;
    let command = Command::SetInstanceHealth("01".repeat(16).parse().unwrap(), Default::default());
    assert!(command.level() > consensus.view().level());
    assert_eq!(consensus.proposer().propose(command.clone()).await.unwrap_err(), ProposeError::TooNew);
    consensus.bootstrap().await.unwrap();
    consensus.proposer().propose(Command::RaiseLevel(SUPPORTED)).await.unwrap();
    let applied = consensus.proposer().propose(command).await;
    assert!(matches!(applied, Ok(_) | Err(ProposeError::Rejected(_))), "{applied:?}");
}
