//! A worker's access to the files in its locations.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use raftduck_model::tier::{Chunk, FileName, Slice};
use raftduck_objects::{Location, Locations, Purpose};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use xxhash_rust::xxh3::xxh3_64;

use crate::cache::Cache;
use crate::error::Error;

/// Cheap to clone.
#[derive(Clone)]
pub struct Files(Arc<Shared>);

struct Shared {
    locations: Locations,
    cache: Cache,
    traffic: Mutex<Traffic>,
    runtime: Handle,
}

/// Counts since the start of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub failed_requests: u64,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    /// Those that were read from the cache instead.
    pub cached_bytes: u64,
}

impl Files {
    /// With a cache of up to `cache_bytes` in the folder `cache`. Requests run on the current runtime.
    pub fn open(locations: Locations, cache: PathBuf, cache_bytes: u64) -> io::Result<Self> {
        let (cache, runtime) = (Cache::open(cache, cache_bytes)?, Handle::try_current().map_err(io::Error::other)?);
        Ok(Self(Arc::new(Shared { locations, cache, traffic: Mutex::default(), runtime })))
    }

    pub fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    pub fn traffic(&self) -> Traffic {
        *self.0.traffic.lock()
    }

    pub fn cache_bytes(&self) -> u64 {
        self.0.cache.bytes()
    }

    /// It blocks while it deletes what exceeds the limit.
    pub fn limit_cache(&self, bytes: u64) {
        self.0.cache.set_limit(bytes);
    }

    /// Fails unless this worker may write there. Sends nothing.
    pub fn location(&self, name: &str) -> Result<Location, Error> {
        Ok(self.0.locations.resolve(name, Purpose::Move)?)
    }

    /// In one request, since a bucket keeps the parts of an upload that never ends.
    pub async fn upload(&self, name: &FileName, content: Bytes) -> Result<(), Error> {
        let bytes = content.len() as u64;
        self.count(self.location(&name.location)?.create(&name.path, content).await)?;
        self.0.traffic.lock().uploaded_bytes += bytes;
        Ok(())
    }

    /// The bytes of some chunks of a slice's file, which are in order. Neighbours share a request.
    pub(crate) async fn read(&self, slice: &Arc<Slice>, chunks: Vec<Chunk>) -> Result<Vec<(Chunk, Bytes)>, Error> {
        let (files, held) = (self.clone(), Arc::clone(slice));
        let cached = move || Vec::from_iter(chunks.into_iter().map(|it| (it, files.0.cache.get(&held.file, it))));
        let (mut found, mut missing) = (Vec::new(), Vec::new());
        for (chunk, bytes) in spawn_blocking(cached).await? {
            match bytes {
                Some(bytes) => found.push((chunk, bytes)),
                None => missing.push(chunk),
            }
        }
        self.0.traffic.lock().cached_bytes += found.iter().map(|(chunk, _)| chunk.length).sum::<u64>();
        let requests = missing.chunk_by(|one, next| one.offset + one.length == next.offset);
        found.extend(try_join_all(requests.map(|chunks| self.download(slice, chunks.to_vec()))).await?.concat());
        found.sort_unstable_by_key(|(chunk, _)| chunk.offset);
        Ok(found)
    }

    async fn download(&self, slice: &Arc<Slice>, chunks: Vec<Chunk>) -> Result<Vec<(Chunk, Bytes)>, Error> {
        let (FileName { location, path }, start) = (&slice.file.name, chunks.first().map_or(0, |first| first.offset));
        let (location, length) = (self.location(location)?, chunks.iter().map(|chunk| chunk.length).sum::<u64>());
        let mut rest = self.count(location.get_range(path, start..start + length).await)?;
        self.0.traffic.lock().downloaded_bytes += length;
        let (files, slice, url) = (self.clone(), Arc::clone(slice), format!("{location}/{path}"));
        let keep = move |chunk: Chunk| {
            let bytes = rest.split_to(chunk.length as usize);
            if xxh3_64(&bytes) != chunk.hash {
                return Err(Error::Damaged(url.clone()));
            }
            files.0.cache.put(&slice.file, chunk, &bytes);
            Ok((chunk, bytes))
        };
        spawn_blocking(move || chunks.into_iter().map(keep).collect()).await?
    }

    fn count<T>(&self, outcome: raftduck_objects::Result<T>) -> Result<T, Error> {
        let mut traffic = self.0.traffic.lock();
        traffic.requests += 1;
        traffic.failed_requests += u64::from(outcome.is_err());
        Ok(outcome?)
    }
}
