//! Objects in S3, GCS or Azure.

mod download;
mod errors;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use reqwest::StatusCode;

use crate::backend::{Backend, Call, Download, FollowsLink, Object, Writer};
use crate::credentials::Secrets;
use crate::error::{Error, Result};
use crate::{listed_keys, path};

use upload::Parts;

pub(crate) type Store = Arc<dyn ObjectStore>;

#[derive(Clone)]
pub(crate) struct Bucket {
    store: Store,
    /// A client that sends a checksum with each write, if the cloud has such checksums.
    with_checksums: Option<Store>,
    needs_checksums: Arc<AtomicBool>,
    pub secrets: Arc<Secrets>,
}

impl Bucket {
    pub(crate) fn new(store: Store, with_checksums: Option<Store>, secrets: Arc<Secrets>) -> Self {
        Self { store, with_checksums, needs_checksums: Arc::default(), secrets }
    }

    /// Runs `attempt`, and once more with checksums if it is refused without. S3's Object Lock requires them, while
    /// some compatible servers refuse them, and reading a bucket's settings would need further permissions.
    async fn write<T: Send>(
        &self,
        attempt: impl Fn(Store) -> BoxFuture<'static, object_store::Result<T>> + Send + Sync,
    ) -> Result<T> {
        let (store, fallback) = match &self.with_checksums {
            Some(store) if self.needs_checksums.load(Relaxed) => (store, None),
            fallback => (&self.store, fallback.clone()),
        };
        let (refusal, store) = match (attempt(store.clone()).await, fallback) {
            (Err(error), Some(store)) if errors::status(&error) == Some(StatusCode::BAD_REQUEST) => {
                (self.error(error), store)
            }
            (outcome, _) => return outcome.map_err(|error| self.error(error)),
        };
        match attempt(store).await.map_err(|error| self.error(error)) {
            Ok(written) => {
                self.needs_checksums.store(true, Relaxed);
                Ok(written)
            }
            Err(error @ Error::Invalid(_)) if error != refusal => {
                Err(error.about(&format!("{refusal}; with a checksum")))
            }
            Err(error) => Err(error),
        }
    }

    async fn put(&self, path: Path, payload: PutPayload, mode: PutMode) -> Result<()> {
        self.write(move |store| {
            let (path, payload, mode) = (path.clone(), payload.clone(), mode.clone());
            Box::pin(async move { store.put_opts(&path, payload, mode.into()).await.map(drop) })
        })
        .await
    }
}

/// Not `Path::from`, which would store some characters percent-encoded.
fn parse(key: &str) -> Result<Path> {
    Path::parse(key).map_err(|error| Error::Invalid(error.to_string()))
}

impl Backend for Bucket {
    fn size(&self, key: String) -> Call<'_, u64> {
        Box::pin(async move {
            let path = parse(&key)?;
            match self.store.head(&path).await.map_err(|error| self.error(error)) {
                // The response to HEAD has no body that could name the cause.
                Err(Error::Denied(_) | Error::Invalid(_)) => Ok(download::start(self, path, None).await?.size),
                found => Ok(found?.size),
            }
        })
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> Call<'_, Download> {
        Box::pin(async move { download::start(self, parse(&key)?, range).await })
    }

    fn create(&self, key: String, bytes: Bytes) -> Call<'_, ()> {
        Box::pin(async move { self.put(parse(&key)?, bytes.into(), PutMode::Create).await })
    }

    fn upload(&self, key: String) -> Call<'_, Box<dyn Writer>> {
        Box::pin(async move { Ok(Box::new(Parts::new(self.clone(), parse(&key)?)) as Box<dyn Writer>) })
    }

    fn list(&self, folder: String, _: FollowsLink) -> BoxStream<'static, Result<Object>> {
        let listed = match parse(&folder) {
            Ok(folder) => self.store.list(Some(&folder)),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let bucket = self.clone();
        listed
            .map_ok(|meta| Object {
                path: listed_keys::unescape(&meta.location),
                size: meta.size,
                modified: meta.last_modified.into(),
            })
            // Consoles create a folder as an empty object with such a key.
            .try_filter(|object| ready(object.size > 0 || !object.path.ends_with('/')))
            .map_err(move |error| bucket.error(error))
            .boxed()
    }

    fn list_folders(&self, folder: String) -> Call<'_, Vec<String>> {
        Box::pin(async move {
            let listed = self.store.list_with_delimiter(Some(&parse(&folder)?)).await;
            let prefixes = listed.map_err(|error| self.error(error))?.common_prefixes;
            let names = prefixes.iter().map(listed_keys::unescape).filter_map(|prefix| {
                let name = path::below(&folder, &prefix)?.trim_end_matches('/');
                (!name.is_empty()).then(|| name.to_owned())
            });
            Ok(names.collect())
        })
    }

    fn delete(&self, key: String) -> Call<'_, ()> {
        Box::pin(async move { self.store.delete(&parse(&key)?).await.map_err(|error| self.error(error)) })
    }
}
