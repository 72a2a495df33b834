//! A folder of objects, and all that can be done with it.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use crate::backend::{Backend, Download, FollowsLink, Object, Writer};
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::path;

/// A folder in a bucket or a directory. Paths are relative to it and cannot leave it. Every call has a timeout.
#[derive(Clone)]
pub struct Location {
    backend: Arc<dyn Backend>,
    /// From the backend's root.
    prefix: String,
    url: String,
}

impl Location {
    pub(crate) fn new(backend: Arc<dyn Backend>, url: String) -> Self {
        Self { backend, prefix: String::new(), url }
    }

    /// A directory, which the first write creates.
    pub fn directory(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        Self::new(Arc::new(Directory::new(&root)), root.display().to_string())
    }

    pub fn child(&self, folder: &str) -> Result<Self> {
        let (prefix, url) = (self.folder_key(folder)?, self.url_of(path::folder(folder)?));
        Ok(Self { backend: self.backend.clone(), prefix, url })
    }

    pub async fn size(&self, path: &str) -> Result<u64> {
        self.backend.size(self.key(path)?).await.map_err(self.naming(path))
    }

    pub async fn get(&self, path: &str) -> Result<Download> {
        self.download(path, None).await
    }

    /// Exactly the bytes of `range`.
    pub async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return self.size(path).await.map(|_| Bytes::new());
        }
        let download = self.download(path, Some(range.clone())).await?;
        if download.size < range.end {
            return Err(Error::Invalid(format!("{} ends before byte {}", self.url_of(path), range.end)));
        }
        self.collect(path, download, range.end - range.start).await
    }

    /// Like [`Self::get_range`], but fails if the object is no longer the one that `pin` was first used for.
    pub async fn get_pinned(&self, path: &str, range: Range<u64>, pin: &PinnedVersion) -> Result<Bytes> {
        let changed = || Error::Unavailable(format!("{} changed while it was read", self.url_of(path)));
        if range.is_empty() || range.end > pin.size {
            return Err(Error::Invalid(format!("{} has no bytes {range:?}", self.url_of(path))));
        }
        let download = match self.download(path, Some(range.clone())).await {
            // A server refuses a range beyond the end.
            Err(Error::Invalid(_)) if self.size(path).await.is_ok_and(|size| size != pin.size) => return Err(changed()),
            download => download?,
        };
        if download.size != pin.size || *pin.version.get_or_init(|| download.version.clone()) != download.version {
            return Err(changed());
        }
        self.collect(path, download, range.end - range.start).await
    }

    /// The whole object, unless it is larger than `max_bytes`.
    pub async fn read(&self, path: &str, max_bytes: u64) -> Result<Bytes> {
        let download = self.get(path).await?;
        let size = download.size;
        if size > max_bytes {
            return Err(Error::Invalid(format!("{} has {size} bytes; the limit is {max_bytes}", self.url_of(path))));
        }
        self.collect(path, download, size).await
    }

    /// Writes or replaces an object, atomically and durably.
    pub async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let mut upload = self.upload(path).await?;
        upload.write(bytes).await?;
        upload.finish().await.map(drop)
    }

    /// Writes an object unless it exists. Finding the same bytes there is a success, since the answer to an earlier
    /// attempt may have been lost.
    pub async fn create(&self, path: &str, bytes: Bytes) -> Result<()> {
        match self.backend.create(self.key(path)?, bytes.clone()).await.map_err(self.naming(path)) {
            Err(exists @ Error::Exists(_)) => match self.read(path, bytes.len() as u64).await {
                Ok(found) if found == bytes => Ok(()),
                // S3 also reports a conflict with a write that is still under way.
                Ok(_) | Err(Error::Invalid(_) | Error::NotFound(_)) => Err(exists),
                Err(error) => Err(error),
            },
            outcome => outcome,
        }
    }

    /// Whether [`Self::create`] can be trusted here. Some S3 servers ignore its condition, and replace the object.
    pub async fn probe_create(&self) -> Result<bool> {
        let path = format!(".raftduck-probe-{}", uuid::Uuid::new_v4());
        self.create(&path, Bytes::from_static(b"1")).await?;
        let second = self.create(&path, Bytes::from_static(b"2")).await;
        // Credentials for backups may deliberately lack the right to delete.
        let _ = self.delete(&path).await;
        match second {
            Err(Error::Exists(_)) => Ok(true),
            other => other.map(|()| false),
        }
    }

    pub async fn upload(&self, path: &str) -> Result<Upload> {
        let writer = self.backend.upload(self.key(path)?).await.map_err(self.naming(path))?;
        Ok(Upload { writer: Some(writer), size: 0, url: self.url_of(path) })
    }

    /// The objects in `folder` and its subfolders, in no order. Other programs may have given some of them paths that
    /// all other calls refuse, such as `a//b`.
    pub fn list(&self, folder: &str) -> BoxStream<'static, Result<Object>> {
        self.list_through_links(folder, Box::new(|_, _| false))
    }

    /// Like [`Self::list`], but follows some symbolic links to folders.
    pub fn list_through_links(&self, folder: &str, follows: FollowsLink) -> BoxStream<'static, Result<Object>> {
        let objects = match self.folder_key(folder) {
            Ok(key) => self.backend.list(key, follows),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let prefix = self.prefix.clone();
        let relative = move |object: Object| {
            let path = path::below(&prefix, &object.path).filter(|path| !path.is_empty()).map(str::to_owned);
            std::future::ready(Ok(path.map(|path| Object { path, ..object })))
        };
        objects.map_err(self.naming(folder)).try_filter_map(relative).boxed()
    }

    /// The sorted names of the folders directly in `folder`.
    pub async fn list_folders(&self, folder: &str) -> Result<Vec<String>> {
        let mut names = self.backend.list_folders(self.folder_key(folder)?).await.map_err(self.naming(folder))?;
        names.sort();
        Ok(names)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, path: &str) -> Result<()> {
        match self.backend.delete(self.key(path)?).await {
            Err(Error::NotFound(_)) => Ok(()),
            outcome => outcome.map_err(self.naming(path)),
        }
    }

    async fn download(&self, path: &str, range: Option<Range<u64>>) -> Result<Download> {
        let Download { size, version, body } =
            self.backend.get(self.key(path)?, range).await.map_err(self.naming(path))?;
        Ok(Download { size, version, body: body.map_err(self.naming(path)).boxed() })
    }

    async fn collect(&self, path: &str, mut download: Download, size: u64) -> Result<Bytes> {
        let mut bytes = Vec::with_capacity(size as usize);
        while bytes.len() as u64 <= size
            && let Some(chunk) = download.body.try_next().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        if bytes.len() as u64 != size {
            return Err(Error::Unavailable(format!("{} changed while it was read", self.url_of(path))));
        }
        Ok(bytes.into())
    }

    fn key(&self, path: &str) -> Result<String> {
        Ok(path::join(&self.prefix, path::object(path)?))
    }

    fn folder_key(&self, folder: &str) -> Result<String> {
        Ok(path::join(&self.prefix, path::folder(folder)?))
    }

    fn url_of(&self, path: &str) -> String {
        path::join(&self.url, path)
    }

    fn naming(&self, path: &str) -> impl Fn(Error) -> Error + use<> {
        let url = self.url_of(path);
        move |error| error.about(&url)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Location").field(&self.url).finish()
    }
}

/// The version of an object that is read in several ranges.
pub struct PinnedVersion {
    size: u64,
    version: OnceLock<String>,
}

impl PinnedVersion {
    /// For an object that was listed with this size.
    pub fn new(size: u64) -> Self {
        Self { size, version: OnceLock::new() }
    }
}

/// An object that is being written. It appears with [`Self::finish`], and not at all if this is dropped.
pub struct Upload {
    /// None after a write that failed or was cancelled, so that an object with a gap cannot be finished.
    writer: Option<Box<dyn Writer>>,
    size: u64,
    url: String,
}

impl Upload {
    pub async fn write(&mut self, bytes: Bytes) -> Result<()> {
        let mut writer = self.take_writer()?;
        self.size += bytes.len() as u64;
        writer.write(bytes).await.map_err(|error| error.about(&self.url))?;
        self.writer = Some(writer);
        Ok(())
    }

    /// Returns the object's size, once it is durable.
    pub async fn finish(mut self) -> Result<u64> {
        self.take_writer()?.finish().await.map_err(|error| error.about(&self.url))?;
        Ok(self.size)
    }

    fn take_writer(&mut self) -> Result<Box<dyn Writer>> {
        self.writer.take().ok_or_else(|| Error::Unavailable(format!("{}: an earlier write failed", self.url)))
    }
}
