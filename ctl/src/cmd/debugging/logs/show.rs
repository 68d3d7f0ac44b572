//! Shows logs in two steps: what they have now, and then, with `--follow`, what is added to them.
//!
//! A stream that follows a log does not tell when it has caught up, so only the first step can be merged exactly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use berth_proto::agent::v1::LogChunk;
use tokio::time::Instant;

use super::Logs;
use super::origins::{Origin, Origins};
use crate::context::Context;
use crate::failure::Failure;
use crate::logs::{Event, LinePrinter, Merge, Position, Problem, Reader, Start};
use crate::names::short_id;

/// How often a followed service is polled for new tasks.
const TASK_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How far the second step reaches back into the first, because hosts' clocks differ. What it repeats is skipped.
const OVERLAP: Duration = Duration::from_secs(60);

struct Show<'a> {
    logs: &'a Logs,
    context: &'a Context,
    origins: Origins<'a>,
    printer: LinePrinter,
    began: Instant,
    /// The age of the oldest line to show, at `began`.
    since: Option<Duration>,
    until_ms: i64,
    /// The logs that the second step follows, and how far the first has read them.
    reached: Vec<(Origin, Position)>,
    /// The tasks that run or that the command names. If there is only one, its failure is the command's.
    current: BTreeSet<String>,
    failure: Option<Failure>,
    /// For each service, the stopped tasks whose logs could not be read, and why the first of them could not.
    missing: BTreeMap<String, (BTreeSet<String>, String)>,
}

pub(super) async fn all<'a>(
    logs: &'a Logs,
    context: &'a Context,
    origins: Origins<'a>,
    found: Vec<Origin>,
    printer: LinePrinter,
) -> Result<(), Failure> {
    let now = context.now_unix_ms();
    let mut show = Show {
        logs,
        context,
        origins,
        printer,
        began: Instant::now(),
        since: logs.filter.since.map(|since| since.age(now)),
        until_ms: logs.filter.span_ms(now).1,
        reached: Vec::new(),
        current: found.iter().filter(|it| !it.is_earlier).map(|it| it.task_arn.clone()).collect(),
        failure: None,
        missing: BTreeMap::new(),
    };
    match logs.tail {
        Some(0) => show
            .reached
            .extend(found.into_iter().filter(|it| !it.is_earlier).map(|it| (it, Position::default()))),
        Some(count) => show.last_lines(found, usize::try_from(count).unwrap_or(usize::MAX)).await?,
        None => show.everything(found).await?,
    }
    show.note_missing();
    if logs.follow {
        show.follow().await?;
    }
    show.failure.map_or(Ok(()), Err)
}

// === impl Show ===

impl Show<'_> {
    async fn everything(&mut self, found: Vec<Origin>) -> Result<(), Failure> {
        let mut reader = self.reader(found);
        while let Some(line) = self.next_line(&mut reader).await {
            self.printer.line(&line)?;
        }
        Ok(())
    }

    /// Prints the last `count` lines of each current container. Earlier tasks, newest first, add what a service then lacks.
    async fn last_lines(&mut self, found: Vec<Origin>, count: usize) -> Result<(), Failure> {
        let (mut earlier, current): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| it.is_earlier);
        let mut merge = Merge::default();
        // By service and container.
        let mut lacking = BTreeMap::new();
        let mut last =
            self.collect(current.clone(), count, |line| (line.task_id.clone(), line.container.clone())).await;
        for origin in current {
            let lines =
                last.get(&(crate::names::short(&origin.task_arn).to_owned(), origin.container.clone()));
            let lacks: &mut usize = lacking.entry((origin.service, origin.container)).or_insert(count);
            *lacks = lacks.saturating_sub(lines.map_or(0, VecDeque::len));
        }
        earlier.sort_by_key(|it| std::cmp::Reverse(it.begins_ms));
        std::mem::take(&mut last).into_values().flatten().for_each(|line| merge.push(line));
        for origin in earlier {
            let is_its = |(service, name): &(String, String)| {
                *service == origin.service && (origin.container.is_empty() || *name == origin.container)
            };
            if lacking.iter().filter(|(key, _)| is_its(key)).map(|(_, lacks)| *lacks).max() == Some(0) {
                continue;
            }
            let service = origin.service.clone();
            for (key, lines) in
                self.collect(vec![origin], count, |line| (service.clone(), line.container.clone())).await
            {
                let lacks = lacking.entry(key).or_insert(count);
                let surplus = lines.len().saturating_sub(*lacks);
                *lacks -= lines.len() - surplus;
                lines.into_iter().skip(surplus).for_each(|line| merge.push(line));
            }
        }
        std::iter::from_fn(|| merge.pop(i64::MAX)).try_for_each(|line| self.printer.line(&line))
    }

    /// Reads logs, and returns the last `count` lines for each key.
    async fn collect(
        &mut self,
        origins: Vec<Origin>,
        count: usize,
        key: impl Fn(&LogChunk) -> (String, String),
    ) -> BTreeMap<(String, String), VecDeque<LogChunk>> {
        let (mut reader, mut last) = (self.reader(origins), BTreeMap::<_, VecDeque<_>>::new());
        while let Some(line) = self.next_line(&mut reader).await {
            let lines = last.entry(key(&line)).or_default();
            if lines.len() == count {
                lines.pop_front();
            }
            lines.push_back(line);
        }
        last
    }

    /// Returns the number of last lines that the controllers are asked for, unless all have to be read to find them.
    fn requested_tail(&self) -> Option<u32> {
        self.logs.tail.filter(|count| *count == 0 || !self.logs.filter.hides_last_lines())
    }

    fn reader(&self, origins: Vec<Origin>) -> Reader<Origin> {
        let mut reader = Reader::new(self.until_ms);
        for origin in origins {
            let chunks =
                self.origins.open(&origin, false, Start { tail: self.requested_tail(), since: self.since });
            let begins_ms = origin.begins_ms;
            if self.logs.follow && !origin.is_earlier {
                reader.add_beginning(origin, chunks, begins_ms);
            } else {
                reader.add(origin, chunks, begins_ms);
            }
        }
        reader
    }

    async fn next_line(&mut self, reader: &mut Reader<Origin>) -> Option<LogChunk> {
        loop {
            match reader.next().await? {
                Event::Line(line) if self.logs.filter.passes(&line) => return Some(line),
                Event::Line(_) => {}
                Event::Reached(origin, position) => self.reached.push((origin, position)),
                // The second step tries again, and reports it.
                Event::Problem(origin, _) if self.logs.follow && !origin.is_earlier => {}
                Event::Problem(origin, problem) => self.report(&origin, problem),
            }
        }
    }

    async fn follow(&mut self) -> Result<(), Failure> {
        let (mut reader, tail) = (Reader::new(i64::MAX), self.requested_tail());
        let elapsed = self.began.elapsed() + Duration::from_secs(1);
        for (origin, position) in std::mem::take(&mut self.reached) {
            let start = if position.has_lines() {
                Start { tail: None, since: Some(OVERLAP + elapsed) }
            } else {
                Start { tail, since: self.since.map(|since| since.saturating_add(elapsed)) }
            };
            let chunks = self.origins.open(&origin, true, start);
            reader.follow(origin, chunks, if tail.is_some() { position.after_tail() } else { position });
        }
        let mut look = tokio::time::interval_at(Instant::now() + TASK_POLL_INTERVAL, TASK_POLL_INTERVAL);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_reading = true;
        while self.failure.is_none() {
            tokio::select! {
                // Cancel-safe: the reader keeps what it has received.
                event = reader.next(), if is_reading => match event {
                    Some(Event::Line(line)) if self.logs.filter.passes(&line) => self.printer.line(&line)?,
                    Some(Event::Problem(origin, problem)) => {
                        self.report(&origin, problem);
                        self.note_missing();
                    }
                    Some(Event::Line(_) | Event::Reached(..)) => {}
                    None => is_reading = false,
                },
                // Cancel-safe: a cancelled wait consumes no tick.
                _ = look.tick(), if self.origins.has_services() => {
                    for origin in self.origins.find_new().await? {
                        self.current.insert(origin.task_arn.clone());
                        let chunks = self.origins.open(&origin, true, Start::default());
                        reader.follow(origin, chunks, Position::default());
                        is_reading = true;
                    }
                }
                else => break,
            }
        }
        Ok(())
    }

    fn report(&mut self, origin: &Origin, problem: Problem) {
        let output = &self.context.output;
        match problem {
            // Controllers up to 0.6.0 take the request for one that lacks its task.
            Problem::Failed(failure) if origin.is_forgotten() && failure.is("InvalidParameterException") => {}
            Problem::Ended(reason) | Problem::Failed(Failure { message: reason, .. })
                if origin.is_forgotten() =>
            {
                output.note(&format!("Older logs of {} are not shown: {reason}", origin.service));
            }
            Problem::Ended(reason) | Problem::Failed(Failure { message: reason, .. })
                if origin.is_earlier =>
            {
                let (tasks, _) =
                    self.missing.entry(origin.service.clone()).or_insert((BTreeSet::new(), reason));
                tasks.insert(origin.task_arn.clone());
            }
            Problem::Ended(reason) => {
                output.note(&format!("the log stream of {} ended: {reason}", short_id(&origin.task_arn)))
            }
            // If one of several logs fails, report the error and continue with the others.
            Problem::Failed(failure) if self.current.len() > 1 => output.failure(&failure),
            Problem::Failed(failure) => self.failure = Some(failure),
        }
    }

    fn note_missing(&mut self) {
        for (service, (tasks, reason)) in std::mem::take(&mut self.missing) {
            let count = if tasks.len() == 1 {
                "1 stopped task".to_owned()
            } else {
                format!("{} stopped tasks", tasks.len())
            };
            self.context.output.note(&format!(
                "The logs of {count} of {service} are not shown: {}. Only the logs of `awslogs`, and those of a project \
                 without a log driver, outlast their host and their container.",
                reason.trim_end_matches('.')
            ));
        }
    }
}
