//! Plays an operator: draws sequences of real commands and accidents, and checks that no acknowledged row is lost unasked
//! and that no volume gets an undeclared second writer.
//!
//! `BERTH_OPERATOR_SEED` and `BERTH_OPERATOR_SEQUENCES` choose other and more sequences, and `BERTH_OPERATOR_STEPS` shorter
//! ones. A failure is shortened for `BERTH_OPERATOR_SHRINK_MINUTES`.

mod earlier;
mod oracle;
mod project;
mod sequence;
mod stage;
mod without_compose;

use std::time::Duration;

use anyhow::Result;
use berth_tests::harness::site::System;
use futures::future::join_all;
use tokio::time::Instant;

use self::oracle::Fault;
use self::project::Project;
use self::sequence::{Action, Event, Sequence, Step, Tool};
use self::stage::{Effect, Stage, Tools, require_tools};

const SEED: u64 = 2054;
const SEQUENCES: usize = 10;

#[derive(Debug)]
struct Finding {
    fault: Fault,
    detail: String,
    /// The sequence up to the step that has failed.
    sequence: Sequence,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sequence_loses_a_row_unasked_or_adds_a_writer() {
    let Some(tools) = require_tools(System::Debian13) else { return };
    let seed = setting("BERTH_OPERATOR_SEED", SEED);
    let mut sequences = sequence::round(seed, setting("BERTH_OPERATOR_SEQUENCES", SEQUENCES));
    sequences.iter_mut().for_each(|it| it.steps.truncate(setting("BERTH_OPERATOR_STEPS", usize::MAX)));
    sequences.iter().enumerate().for_each(|(number, sequence)| say(&format!("p{number}: {sequence:?}")));
    let stage = Stage::start(&tools, None).await.unwrap();
    let findings = play(&stage, &sequences, "p").await;
    let Some(first) = findings.iter().min_by_key(|finding| finding.sequence.steps.len()) else { return };
    say(&stage.site.journals());
    drop(stage);
    let shortest = Box::pin(shorten(&tools, first)).await.unwrap();
    panic!(
        "seed {seed} has {} findings. The shortest is {}",
        findings.len(),
        shortest.as_ref().unwrap_or(first)
    );
}

/// These are the steps that lost data in versions 0.4.0 and 0.5.0.
#[test]
fn the_default_seed_draws_the_known_faults() {
    assert!(draws_the_known_faults(SEED), "take seed {:?}", (0..).find(|seed| draws_the_known_faults(*seed)));
}

fn draws_the_known_faults(seed: u64) -> bool {
    let sequences = sequence::round(seed, SEQUENCES);
    let has = |holds: &dyn Fn(&Sequence, &[Step]) -> bool| {
        sequences.iter().any(|it| (0..it.steps.len()).any(|start| holds(it, &it.steps[start..])))
    };
    // The preview comes first, while the project is in its original folder.
    sequences.iter().any(|it| it.has_data_folder && it.steps[0] == Step::Own(Action::Preview))
        && [Tool::Compose, Tool::Up, Tool::Stack].into_iter().all(|tool| {
            let does = |action| has(&|it, steps| it.tool == tool && steps[0] == Step::Own(action));
            does(Action::RenameService) && does(Action::Restart)
        })
        && has(&|_, steps| matches!(steps[0], Step::Shared(Event::Night, _)))
        && has(&|_, steps| {
            matches!(steps, [Step::Own(Action::UndoMistake), Step::Shared(Event::Rebuild, _), ..])
        })
        && has(&|_, steps| matches!(steps, [Step::Shared(Event::Drill, _)]))
}

/// Plays the sequences of one round side by side, as projects whose names begin with `prefix`.
async fn play(stage: &Stage, sequences: &[Sequence], prefix: &str) -> Vec<Finding> {
    let project = |(number, sequence)| (Project::new(stage, sequence, format!("{prefix}{number}")), sequence);
    let mut projects: Vec<(Project<'_>, &Sequence)> = sequences.iter().enumerate().map(project).collect();
    let mut findings = Vec::new();
    for length in 0..=sequences[0].steps.len() {
        let (start, step) = (Instant::now(), |sequence: &Sequence| sequence.steps[..length].last().copied());
        let mut effect = Effect::Keeps;
        if let Some(Step::Shared(event, host)) = step(&sequences[0]) {
            // The projects go on after a failed command, so that one fault does not hide the others.
            effect = stage.play(event, host).await.unwrap_or_else(|error| {
                projects[0].0.faults.push((Fault::Stuck, format!("{error:#}")));
                if event == Event::Rebuild { Effect::Discards } else { Effect::Keeps }
            });
            say(&format!("{event:?} of {host}: {:.0?}", start.elapsed()));
        }
        let results = join_all(projects.iter_mut().map(async |(project, sequence)| match step(sequence) {
            None => project.deploy().await.map(drop),
            Some(Step::Own(action)) => Box::pin(project.act(action)).await,
            Some(Step::Shared(..)) => project.check(effect, start).await.map(drop),
        }));
        let mut results = results.await.into_iter();
        projects.retain_mut(|(project, sequence)| {
            let error = results.next().and_then(Result::err);
            project.faults.extend(error.iter().map(|error| (Fault::Stuck, format!("{error:#}"))));
            let sequence = Sequence { steps: sequence.steps[..length].to_vec(), ..**sequence };
            let finding = |(fault, detail)| Finding { fault, detail, sequence: sequence.clone() };
            findings.extend(project.faults.drain(..).map(finding).inspect(|it| say(&it.to_string())));
            error.is_none()
        });
        say(&format!("step {length}: {:.0?}, {} findings so far", start.elapsed(), findings.len()));
        if projects.is_empty() {
            break;
        }
    }
    findings
}

/// Leaves out earlier steps, first all and then one by one, as long as the fault stays and there is time.
async fn shorten(tools: &Tools, finding: &Finding) -> Result<Option<Finding>> {
    let time = Duration::from_secs(60 * setting("BERTH_OPERATOR_SHRINK_MINUTES", 8));
    let (end, earlier) = (Instant::now() + time, finding.sequence.steps.len().saturating_sub(1));
    if earlier == 0 || time.is_zero() {
        return Ok(None);
    }
    let (stage, mut shortest) = (Stage::start(tools, None).await?, None::<Finding>);
    let cuts = std::iter::once(0..earlier).chain((0..earlier).rev().map(|step| step..step + 1));
    for (attempt, cut) in cuts.enumerate().take_while(|_| Instant::now() < end) {
        let mut sequence = shortest.as_ref().unwrap_or(finding).sequence.clone();
        if cut.end < sequence.steps.len() {
            sequence.steps.drain(cut);
            let again = play(&stage, &[sequence], &format!("short{attempt}p")).await;
            shortest = again.into_iter().find(|again| again.fault == finding.fault).or(shortest);
        }
    }
    Ok(shortest)
}

fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is no number")))
}

#[expect(clippy::print_stderr, reason = "a long test should show its progress, and all that it has found")]
fn say(text: &str) {
    eprintln!("{text}");
}

impl std::fmt::Display for Finding {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?} after {:?}\n    {}", self.fault, self.sequence, self.detail)
    }
}
