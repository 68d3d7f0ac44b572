//! Local images that are ready to be pushed.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::archive::{self, Image};
use super::docker;
use crate::failure::{Failure, OrUsage as _};
use crate::report::Activity;
use crate::report::Reporter;

/// An image for one platform, and the archive that contains its layers.
pub struct Source {
    pub archive: Arc<File>,
    pub image: Image,
}

// === impl Source ===

impl Source {
    /// Exports an image from the local Docker, and returns one `Source` for each of the image's platforms.
    pub async fn of_docker(reporter: &Reporter, image: &str) -> Result<Vec<Self>, Failure> {
        let _progress = Activity::start(reporter, "exporting the image from Docker");
        Self::of_saved(&docker::inspect(image).await?).await
    }

    pub(super) async fn of_saved(image: &docker::LocalImage) -> Result<Vec<Self>, Failure> {
        Self::all(docker::save(image).await?).or_usage(|| "reading the archive of `docker save`".to_owned())
    }

    /// Reads an image archive, and returns one image for each platform in it.
    pub fn of_file(path: &Path) -> Result<Vec<Self>, Failure> {
        let open = || {
            let mut file = File::open(path)?;
            if !file.metadata()?.is_file() {
                // Copy the input to a temporary file: layers are read by offset, which a pipe does not allow.
                let mut copy = tempfile::tempfile()?;
                io::copy(&mut file, &mut copy)?;
                file = copy;
            }
            Self::all(file)
        };
        open().or_usage(|| format!("reading the archive {}", path.display()))
    }

    fn all(file: File) -> io::Result<Vec<Self>> {
        let archive = Arc::new(file);
        let images = archive::read(archive.as_ref())?;
        Ok(images.into_iter().map(|image| Self { archive: Arc::clone(&archive), image }).collect())
    }
}
