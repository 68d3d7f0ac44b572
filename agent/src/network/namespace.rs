//! Runs work inside another network namespace. Each call uses a dedicated thread, because a thread that has switched
//! namespaces cannot be reused for anything else.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;

use nix::sched::{CloneFlags, setns, unshare};
use tokio::sync::oneshot;

/// The path of the calling thread's network namespace.
const OWN: &str = "/proc/thread-self/ns/net";

/// A network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Namespace {
    /// The agent's own network namespace.
    Own,
    /// The namespace of the process with this id.
    OfProcess(u32),
    /// A temporary network namespace that exists only for the duration of one call.
    New,
}

// === impl Namespace ===

impl Namespace {
    /// Runs `work` in this namespace. The work runs to completion even if the returned future is dropped.
    pub(crate) async fn run<T, F>(self, work: impl FnOnce() -> F + Send + 'static) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, String>>,
    {
        let (reply, response) = oneshot::channel();
        let thread = std::thread::Builder::new().name("task namespace".to_owned());
        let spawned = thread.spawn(move || {
            // Ignore a failed send, because the caller may have stopped waiting.
            let _ = reply.send(self.enter().and_then(|()| block_on(work)));
        });
        spawned.map_err(|error| format!("start a thread: {error}"))?;
        response.await.map_err(|_| format!("the thread in {self:?} exited without a result"))?
    }

    fn enter(self) -> Result<(), String> {
        match self {
            Self::Own => Ok(()),
            Self::New => {
                unshare(CloneFlags::CLONE_NEWNET).map_err(|error| format!("create a namespace: {error}"))
            }
            Self::OfProcess(pid) => {
                let path = format!("/proc/{pid}/ns/net");
                let reported = |error: std::io::Error| format!("open {path}: {error}");
                let namespace = File::open(&path).map_err(reported)?;
                let own = std::fs::metadata(OWN).map_err(reported)?;
                // Refuse to enter the agent's own namespace. The target process may have exited, and a process in the
                // agent's namespace may have reused its PID.
                if namespace.metadata().map_err(reported)?.ino() == own.ino() {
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
