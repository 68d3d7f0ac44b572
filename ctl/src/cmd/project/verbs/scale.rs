//! `berth scale`: reads names with their counts, and sets each as `berth service scale` does.

use berth_client::autoscale;
use clap::Args;

use crate::cmd::deployment::service;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::subject::{Access, Subject};
use crate::wait::WaitArgs;

/// Change how many tasks services run
#[derive(Debug, Args)]
#[command(after_help = "\
A project of one service stands for that service.

Examples:
  berth scale web 3 --wait
  berth scale web=3 worker=2
  berth scale 3             the only service of this folder's project")]
pub(crate) struct Scale {
    /// A service and a count, or several of SERVICE=COUNT
    #[arg(required = true, value_name = "SERVICE COUNT")]
    words: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Scale ===

impl Scale {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let counts = counts(&self.words).ok_or_else(|| {
            Failure::usage(format!("`{}` is not a service with a count", self.words.join(" ")))
                .hint("write `berth scale web 3`, or `berth scale web=3 worker=2`")
        })?;
        let session = context.connect()?;
        let mut changes = Vec::new();
        for (given, desired_count) in counts {
            let subject = Box::pin(Subject::find(&session, given, Access::Change)).await?;
            let name = subject.only_service()?.service_name().to_owned();
            changes.push(service::Scale { name, desired_count, wait: self.wait.clone() });
        }
        for change in changes {
            let name = &change.name;
            if let Ok(Some(target)) = autoscale::target(&session, name).await {
                context.reporter.warn(&format!(
                    "auto scaling keeps {name} between {} and {} tasks, and may change this count. To keep it, set `--min` of \
                     `berth up` or `berth service autoscale`",
                    target.min_capacity(),
                    target.max_capacity()
                ));
            }
            Box::pin(change.run(context, &session)).await?;
        }
        Ok(Exit::Success)
    }
}

fn counts(words: &[String]) -> Option<Vec<(Option<&str>, i32)>> {
    let count = |text: &str| text.parse::<i32>().ok().filter(|count| *count >= 0);
    match words {
        [only] if !only.contains('=') => Some(vec![(None, count(only)?)]),
        [name, number] if !name.contains('=') => Some(vec![(Some(name), count(number)?)]),
        pairs => pairs
            .iter()
            .map(|pair| {
                let (name, number) = pair.split_once('=').filter(|(name, _)| !name.is_empty())?;
                Some((Some(name), count(number)?))
            })
            .collect(),
    }
}
