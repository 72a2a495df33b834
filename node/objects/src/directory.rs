//! Objects as files. Each is written under a temporary name, synced, and renamed.

use std::fs::{self, File, Permissions, ReadDir};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tempfile::TempPath;

use crate::backend::{Backend, Call, Download, FollowsLink, Object, Writer};
use crate::error::{Error, Result};

/// For network file systems that hang. Long enough to sync a large file.
const TIMEOUT: Duration = Duration::from_secs(300);
const CHUNK_BYTES: u64 = 1 << 20;
const PAGE_OBJECTS: usize = 1_000;
/// How the names of unfinished files begin.
const PARTIAL: &str = ".raftduck-partial-";
/// An unfinished file that has not changed for so long was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone)]
pub(crate) struct Directory {
    root: Arc<Path>,
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.into() }
    }

    /// The path for `key`, unless a symbolic link leads it out of the root.
    fn locate(&self, key: impl AsRef<Path>) -> Result<PathBuf> {
        let path = self.root.join(&key);
        let existing = self.within(&path).find_map(|ancestor| ancestor.canonicalize().ok());
        match existing {
            Some(real) if !real.starts_with(self.root.canonicalize()?) => {
                Err(Error::Invalid(format!("{:?} leads out of the location by a symbolic link", key.as_ref())))
            }
            _ => Ok(path),
        }
    }

    /// `path` and its ancestors below the root.
    fn within<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors().take_while(|ancestor| **ancestor != *self.root)
    }

    fn open(&self, key: &str) -> Result<File> {
        let path = self.locate(key)?;
        // Opening a named pipe would block.
        if fs::metadata(&path)?.is_file() { Ok(File::open(path)?) } else { Err(Error::not_found()) }
    }

    fn entries(&self, folder: impl AsRef<Path>) -> Result<Option<ReadDir>> {
        match fs::read_dir(self.locate(folder)?) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            entries => Ok(Some(entries?)),
        }
    }

    fn begin(&self, key: &str) -> Result<PartialFile> {
        let target = self.locate(key)?;
        let folder = target.parent().unwrap_or(&self.root);
        let mut builder = tempfile::Builder::new();
        builder.prefix(PARTIAL).permissions(Permissions::from_mode(0o660));
        let attempt = || create_folder(folder).and_then(|()| builder.tempfile_in(folder));
        // A concurrent delete may remove the folder while it is empty.
        let (file, temporary) = attempt().or_else(|_| attempt()).or_else(|_| attempt())?.into_parts();
        Ok(PartialFile { file: Arc::new(file), temporary, target })
    }

    fn run<T: Send + 'static>(&self, work: impl FnOnce(Self) -> Result<T> + Send + 'static) -> Call<'static, T> {
        let directory = self.clone();
        blocking(move || work(directory))
    }
}

impl Backend for Directory {
    fn size(&self, key: String) -> Call<'_, u64> {
        self.run(move |directory| Ok(directory.open(&key)?.metadata()?.len()))
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> Call<'_, Download> {
        self.run(move |directory| {
            let mut file = directory.open(&key)?;
            let found = file.metadata()?;
            let (size, version) = (found.len(), format!("{} {}.{}", found.ino(), found.mtime(), found.mtime_nsec()));
            let Range { start, end } = range.unwrap_or(0..size);
            file.seek(SeekFrom::Start(start))?;
            let body = stream::try_unfold((file, end.min(size).saturating_sub(start)), |(mut file, left)| {
                blocking(move || {
                    let length = left.min(CHUNK_BYTES);
                    let mut chunk = vec![0; length as usize];
                    file.read_exact(&mut chunk)?;
                    Ok((length > 0).then(|| (Bytes::from(chunk), (file, left - length))))
                })
            });
            Ok(Download { size, version, body: body.boxed() })
        })
    }

    fn create(&self, key: String, bytes: Bytes) -> Call<'_, ()> {
        self.run(move |directory| {
            let mut partial = directory.begin(&key)?;
            partial.file.write_all(&bytes)?;
            partial.file.sync_all()?;
            let renamed = partial.temporary.persist_noclobber(&partial.target).map_err(|failed| failed.error);
            // Also if it existed: the attempt that wrote it may have ended before this step.
            sync_parent(&partial.target)?;
            renamed
                .map_err(|error| if error.kind() == ErrorKind::AlreadyExists { Error::exists() } else { error.into() })
        })
    }

    fn upload(&self, key: String) -> Call<'_, Box<dyn Writer>> {
        self.run(move |directory| Ok(Box::new(directory.begin(&key)?) as Box<dyn Writer>))
    }

    fn list(&self, folder: String, follows: FollowsLink) -> BoxStream<'static, Result<Object>> {
        let depth = Path::new(&folder).iter().count();
        let (directory, waiting) = (self.clone(), vec![folder.into()]);
        let walk = Walk { directory, depth, follows, waiting, folder: PathBuf::new(), entries: None };
        let pages = stream::try_unfold(walk, |mut walk| {
            blocking(move || {
                let page: Vec<_> = std::iter::from_fn(|| walk.advance().transpose()).take(PAGE_OBJECTS).collect();
                Ok((!page.is_empty()).then(|| (stream::iter(page), walk)))
            })
        });
        pages.try_flatten().boxed()
    }

    fn list_folders(&self, folder: String) -> Call<'_, Vec<String>> {
        self.run(move |directory| {
            let mut names = Vec::new();
            for entry in directory.entries(&folder)?.into_iter().flatten() {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    names.extend(name_of(&entry));
                }
            }
            Ok(names)
        })
    }

    fn delete(&self, key: String) -> Call<'_, ()> {
        self.run(move |directory| {
            let path = directory.locate(&key)?;
            let parent = File::open(path.parent().unwrap_or(&directory.root))?;
            fs::remove_file(&path)?;
            // Or a manifest could return after a crash, without the files that were deleted after it.
            parent.sync_all()?;
            // As in a bucket, a folder ends with its last object.
            let _ = directory.within(&path).skip(1).try_for_each(fs::remove_dir);
            Ok(())
        })
    }
}

struct PartialFile {
    file: Arc<File>,
    temporary: TempPath,
    target: PathBuf,
}

impl Writer for PartialFile {
    fn write(&mut self, bytes: Bytes) -> Call<'_, ()> {
        let mut file = self.file.clone();
        blocking(move || Ok(file.write_all(&bytes)?))
    }

    fn finish(self: Box<Self>) -> Call<'static, ()> {
        let Self { file, temporary, target } = *self;
        blocking(move || {
            file.sync_all()?;
            temporary.persist(&target).map_err(|failed| failed.error)?;
            Ok(sync_parent(&target)?)
        })
    }
}

/// A recursive listing.
struct Walk {
    directory: Directory,
    /// The number of names in the path of the listed folder.
    depth: usize,
    follows: FollowsLink,
    /// Not text: the files in a folder whose name is not UTF-8 are listed too, so that reading them fails visibly.
    waiting: Vec<PathBuf>,
    folder: PathBuf,
    entries: Option<ReadDir>,
}

impl Walk {
    fn advance(&mut self) -> Result<Option<Object>> {
        loop {
            let Some(entry) = self.entries.as_mut().and_then(Iterator::next) else {
                let Some(folder) = self.waiting.pop() else { return Ok(None) };
                self.entries = self.directory.entries(&folder)?;
                self.folder = folder;
                continue;
            };
            match self.visit(&entry?) {
                // Deleted in the meantime, or a link that leads nowhere.
                Ok(None) | Err(Error::NotFound(_) | Error::Invalid(_)) => {}
                found => return found,
            }
        }
    }

    fn visit(&mut self, entry: &fs::DirEntry) -> Result<Option<Object>> {
        let Some(name) = name_of(entry) else { return Ok(None) };
        let (path, kind) = (self.folder.join(entry.file_name()), entry.file_type()?);
        let is_followed = || (self.follows)(self.folder.iter().count() - self.depth, &name) && entry.path().is_dir();
        if kind.is_dir() || kind.is_symlink() && is_followed() {
            self.waiting.push(path);
            return Ok(None);
        }
        let metadata = match kind.is_symlink().then(|| self.directory.locate(&path)) {
            Some(Ok(link)) => fs::metadata(link),
            // A link to a file outside is listed with its own size, so that reading it fails visibly.
            Some(Err(_)) if !entry.path().is_file() => return Ok(None),
            _ => entry.metadata(),
        }?;
        let modified = metadata.modified()?;
        if name.starts_with(PARTIAL) {
            if modified.elapsed().is_ok_and(|age| age > ABANDONED_AFTER) {
                let _ = fs::remove_file(entry.path());
            }
            return Ok(None);
        }
        let path = path.to_string_lossy().into_owned();
        Ok((metadata.is_file() || metadata.is_symlink()).then_some(Object { path, size: metadata.len(), modified }))
    }
}

/// The entry's name, unless it is the folder at the top of a volume that only root can read.
fn name_of(entry: &fs::DirEntry) -> Option<String> {
    Some(entry.file_name().to_string_lossy().into_owned()).filter(|name| name != "lost+found")
}

/// `create_dir_all`, durably.
fn create_folder(folder: &Path) -> std::io::Result<()> {
    let missing: Vec<_> = folder.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    if !missing.is_empty() {
        fs::create_dir_all(folder)?;
    }
    missing.into_iter().try_for_each(sync_parent)
}

fn sync_parent(path: &Path) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent.join("."))?.sync_all())
}

fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Call<'static, T> {
    Box::pin(async {
        match tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(work)).await {
            Ok(joined) => joined.map_err(|error| Error::Unavailable(error.to_string()))?,
            Err(_) => Err(Error::Unavailable(format!("the file system did not respond within {TIMEOUT:?}"))),
        }
    })
}
