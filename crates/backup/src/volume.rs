//! The host's part of a backup or a restore.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::sync::Arc;

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{MasterKey, Metadata, Node, NodeType};

use crate::archive::{self, Open, Reader};
use crate::entry::{GO_DIRECTORY, ROOT};
use crate::protocol::{self, Job, Method, Pipelined, Remote, Request, Server, Summary};
use crate::spool::Spool;
use crate::unpack::{Sparse, Unpacker};
use crate::{capture, download};

/// The name of the only file in the backup of a dump.
const DUMP_FILE: &str = "dump";

/// A job that a controller has sent, with the connection to it.
pub struct Session {
    pub(crate) job: Job,
    pub(crate) key: MasterKey,
    pub(crate) server: Arc<dyn Server>,
}

// === impl Session ===

impl Session {
    pub fn accept(mut input: File, output: File) -> io::Result<Self> {
        let (job, key) = protocol::read(&mut input)?;
        let server: Arc<dyn Server> = match job {
            Job::Restore { is_concurrent: true, .. } => Arc::new(Pipelined::new(input, output)),
            _ => Arc::new(Remote::new(input, BufWriter::with_capacity(256 << 10, output))),
        };
        Ok(Self { job, key: serde_json::from_slice(&key)?, server })
    }

    pub fn back_up(&self, root: &Path) -> io::Result<()> {
        let summary = match &self.job {
            Job::Files { parent } => capture::run(root, &self.server, &self.key, parent.as_deref())?,
            Job::Dump => self.save_dump(root)?,
            Job::Restore { .. } => return Err(io::Error::other("the job is not a backup")),
        };
        self.server.call(Request::Done(summary), Vec::new()).map(drop)
    }

    /// Unpacks the backup into an empty directory.
    pub fn restore(&self, staging: &Path) -> io::Result<()> {
        let Job::Restore { tree, is_concurrent, concurrent_reads } = &self.job else {
            return Err(io::Error::other("the job is not a restore"));
        };
        let report =
            |request| if *is_concurrent { self.server.call(request, Vec::new()).map(drop) } else { Ok(()) };
        let mut unpacker = Unpacker::new(staging)?;
        let reads = concurrent_reads.unwrap_or(protocol::UNSTATED_CONCURRENT_READS);
        let unpacked = download::read(&self.server, &self.key, tree, reads, &mut |path, node, content| {
            unpacker.add(path, node, &mut |target| {
                let file = File::create_new(target)?;
                content(&mut Sparse { file: &file, offset: 0 })?;
                file.set_len(node.meta.size)
            })
        });
        if let Some(error) = unpacked.as_ref().err().filter(|error| download::is_damage(error)) {
            // If the store has failed, the controller has ended the connection, and this fails too.
            let _ = report(Request::Damaged(error.to_string()));
        }
        unpacked?;
        if !unpacker.finish()? {
            return Err(io::Error::other("the volume was a socket or a device, so its backup holds no data"));
        }
        report(Request::Staged)
    }

    /// The dump goes to the disk first, because rustic stores the size that a file has when it is opened.
    fn save_dump(&self, root: &Path) -> io::Result<Summary> {
        let mut spool = Spool::new(root)?;
        while let Some(part) = self.server.call(Request::Dump, Vec::new())? {
            spool.append(&part)?;
        }
        if spool.end == 0 {
            return Err(io::Error::other("the dump command wrote nothing to its standard output"));
        }
        let item = |path: &Path, kind, mode, size, content: Reader| {
            let meta =
                Metadata { mode: Some(mode), size, mtime: Some(Timestamp::now()), ..Metadata::default() };
            let node = Node::new_node(path.file_name().unwrap_or_default(), kind, meta);
            Ok((path.to_owned(), node, Box::new(|| Ok(content)) as Open))
        };
        let root = Path::new(ROOT);
        let items = [
            item(root, NodeType::Dir, GO_DIRECTORY | 0o755, 0, Box::new(io::empty())),
            item(&root.join(DUMP_FILE), NodeType::File, 0o644, spool.end, Box::new(spool.file)),
        ];
        let pass = archive::save(
            &archive::open_for_dump(&self.server, &self.key)?,
            None,
            Box::new(items.into_iter()),
        )?;
        pass.error.map_or(Ok(Summary { method: Method::Dump, ..pass.summary }), |error| {
            Err(io::Error::other(error))
        })
    }
}
