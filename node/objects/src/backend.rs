//! What buckets and directories have in common. Keys are checked paths from the root.

use std::ops::Range;
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::error::Result;

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Relative to the location that was listed.
    pub path: String,
    pub size: u64,
    /// By the server's clock.
    pub modified: SystemTime,
}

/// An object that is being read.
pub struct Download {
    pub size: u64,
    /// Changes with the object's content.
    pub(crate) version: String,
    pub body: BoxStream<'static, Result<Bytes>>,
}

/// Whether a listing follows a symbolic link to a folder, by its level below the listed folder, from 0, and its name.
/// Links can form cycles, so it has to refuse all beyond some level.
pub type FollowsLink = Box<dyn Fn(usize, &str) -> bool + Send>;

pub(crate) type Call<'a, T> = BoxFuture<'a, Result<T>>;

pub(crate) trait Backend: Send + Sync {
    fn size(&self, key: String) -> Call<'_, u64>;
    /// The body is shorter than a range that goes beyond the object's end.
    fn get(&self, key: String, range: Option<Range<u64>>) -> Call<'_, Download>;
    fn create(&self, key: String, bytes: Bytes) -> Call<'_, ()>;
    fn upload(&self, key: String) -> Call<'_, Box<dyn Writer>>;
    fn list(&self, folder: String, follows: FollowsLink) -> BoxStream<'static, Result<Object>>;
    fn list_folders(&self, folder: String) -> Call<'_, Vec<String>>;
    fn delete(&self, key: String) -> Call<'_, ()>;
}

/// Dropping a writer discards what it wrote.
pub(crate) trait Writer: Send {
    fn write(&mut self, bytes: Bytes) -> Call<'_, ()>;
    fn finish(self: Box<Self>) -> Call<'static, ()>;
}
