//! Work within another network namespace. A thread of its own enters it: one that is in another network is of no use for
//! anything else.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;

use nix::sched::{CloneFlags, setns, unshare};
use tokio::sync::oneshot;

/// The namespace of whoever looks.
const OWN: &str = "/proc/thread-self/ns/net";

/// A network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Namespace {
    /// The one that this agent is in.
    Own,
    /// The one that this process is in.
    OfProcess(u32),
    /// One that is made for the work, and gone after it.
    New,
}

// === impl Namespace ===

impl Namespace {
    /// Does the work in it. The work goes on to its end also when nobody waits for it any more.
    pub(crate) async fn run<T, F>(self, work: impl FnOnce() -> F + Send + 'static) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, String>>,
    {
        let (reply, answer) = oneshot::channel();
        let thread = std::thread::Builder::new().name("task namespace".to_owned());
        let spawned = thread.spawn(move || {
            // Whoever asked may be gone.
            let _ = reply.send(self.enter().and_then(|()| block_on(work)));
        });
        spawned.map_err(|error| format!("start a thread: {error}"))?;
        answer.await.map_err(|_| format!("the thread in {self:?} exited without a result"))?
    }

    fn enter(self) -> Result<(), String> {
        match self {
            Self::Own => Ok(()),
            Self::New => {
                unshare(CloneFlags::CLONE_NEWNET).map_err(|error| format!("create a namespace: {error}"))
            }
            Self::OfProcess(pid) => {
                let path = format!("/proc/{pid}/ns/net");
                let told = |error: std::io::Error| format!("open {path}: {error}");
                let namespace = File::open(&path).map_err(told)?;
                let own = std::fs::metadata(OWN).map_err(told)?;
                // The number of a process that ended may be another's by now.
                if namespace.metadata().map_err(told)?.ino() == own.ino() {
                    return Err(format!("{path} is the agent's own namespace"));
                }
                setns(&namespace, CloneFlags::CLONE_NEWNET).map_err(|error| format!("enter {path}: {error}"))
            }
        }
    }
}

fn block_on<T, F>(work: impl FnOnce() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, String>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("start a runtime: {error}"))?.block_on(async { work().await })
}
