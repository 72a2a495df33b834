//! Objects in S3, GCS or Azure.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutPayloadMut};
use tokio::task::JoinSet;

use crate::backend::{Backend, Call, Download, Object, Writer};
use crate::credentials::Secrets;
use crate::error::{Error, Result};

/// Some servers want all parts but the last to have one size. S3's 10,000 parts then allow for 78 GiB.
const PART_BYTES: usize = 8 << 20;
const PARTS_IN_FLIGHT: usize = 2;
const MESSAGE_BYTES: usize = 600;

#[derive(Clone)]
pub(crate) struct Bucket {
    pub store: Arc<dyn ObjectStore>,
    pub secrets: Arc<Secrets>,
}

impl Bucket {
    fn error(&self, error: object_store::Error) -> Error {
        use object_store::Error as Store;
        let message = self.describe(&error);
        match error {
            // A missing bucket must not look like an empty one.
            _ if ["NoSuchBucket", "ContainerNotFound"].iter().any(|code| message.starts_with(code)) => {
                Error::Invalid(message)
            }
            Store::NotFound { .. } => Error::not_found(),
            Store::AlreadyExists { .. } => Error::exists(),
            Store::PermissionDenied { .. } | Store::Unauthenticated { .. } => Error::Denied(message),
            // Listings report every status as a generic error.
            _ if error.to_string().contains("403 Forbidden") => Error::Denied(message),
            _ => Error::Unavailable(message),
        }
    }

    fn describe(&self, error: &object_store::Error) -> String {
        let mut text = error.to_string();
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        if let Some(cause) = causes.last().map(ToString::to_string).filter(|cause| !text.contains(cause)) {
            text = format!("{text}: {cause}");
        }
        // The other elements of a server's answer can quote the request, with its session token.
        if let Some(code) = element(&text, "Code") {
            text = format!("{code}: {}", element(&text, "Message").unwrap_or_default());
        }
        let mut text = self.secrets.redact(text);
        text.truncate(text.floor_char_boundary(MESSAGE_BYTES));
        text
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split(['<', '\n']).next()
}

/// Not `Path::from`, which would store some characters percent-encoded.
fn parse(key: &str) -> Result<Path> {
    Path::parse(key).map_err(|error| Error::Invalid(error.to_string()))
}

impl Backend for Bucket {
    fn size(&self, key: String) -> Call<'_, u64> {
        Box::pin(async move { Ok(self.store.head(&parse(&key)?).await.map_err(|error| self.error(error))?.size) })
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> Call<'_, Download> {
        Box::pin(async move {
            let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
            let found = self.store.get_opts(&parse(&key)?, options).await.map_err(|error| self.error(error))?;
            let (size, bucket) = (found.meta.size, self.clone());
            Ok(Download { size, body: found.into_stream().map_err(move |error| bucket.error(error)).boxed() })
        })
    }

    fn create(&self, key: String, bytes: Bytes) -> Call<'_, ()> {
        Box::pin(async move {
            let created = self.store.put_opts(&parse(&key)?, bytes.into(), PutMode::Create.into()).await;
            created.map(drop).map_err(|error| self.error(error))
        })
    }

    fn upload(&self, key: String) -> Call<'_, Box<dyn Writer>> {
        Box::pin(async move {
            let (bucket, path, buffer) = (self.clone(), parse(&key)?, PutPayloadMut::new());
            Ok(Box::new(Parts { bucket, path, buffer, upload: None, in_flight: JoinSet::new() }) as Box<dyn Writer>)
        })
    }

    fn list(&self, folder: String) -> BoxStream<'static, Result<Object>> {
        let listed = match parse(&folder) {
            Ok(folder) => self.store.list(Some(&folder)),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let bucket = self.clone();
        listed
            .map_ok(|meta| Object { path: meta.location.into(), size: meta.size, modified: meta.last_modified.into() })
            .map_err(move |error| bucket.error(error))
            .boxed()
    }

    fn list_folders(&self, folder: String) -> Call<'_, Vec<String>> {
        Box::pin(async move {
            let listed = self.store.list_with_delimiter(Some(&parse(&folder)?)).await;
            let folders = listed.map_err(|error| self.error(error))?.common_prefixes;
            Ok(folders.iter().filter_map(Path::filename).map(str::to_owned).collect())
        })
    }

    fn delete(&self, key: String) -> Call<'_, ()> {
        Box::pin(async move { self.store.delete(&parse(&key)?).await.map_err(|error| self.error(error)) })
    }
}

/// One PUT for a small object, and a multipart upload for a larger one.
struct Parts {
    bucket: Bucket,
    path: Path,
    buffer: PutPayloadMut,
    upload: Option<Box<dyn MultipartUpload>>,
    in_flight: JoinSet<object_store::Result<()>>,
}

impl Parts {
    async fn send_buffer(&mut self) -> object_store::Result<()> {
        self.wait_until(PARTS_IN_FLIGHT - 1).await?;
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.bucket.store.put_multipart(&self.path).await?,
        };
        self.in_flight.spawn(self.upload.insert(upload).put_part(std::mem::take(&mut self.buffer).freeze()));
        Ok(())
    }

    async fn wait_until(&mut self, in_flight: usize) -> object_store::Result<()> {
        while self.in_flight.len() > in_flight
            && let Some(sent) = self.in_flight.join_next().await
        {
            sent??;
        }
        Ok(())
    }

    async fn complete(&mut self) -> object_store::Result<()> {
        if self.upload.is_some() {
            self.send_buffer().await?;
            self.wait_until(0).await?;
        }
        match &mut self.upload {
            Some(upload) => upload.complete().await?,
            None => self.bucket.store.put(&self.path, std::mem::take(&mut self.buffer).freeze()).await?,
        };
        self.upload = None;
        Ok(())
    }
}

impl Writer for Parts {
    fn write(&mut self, mut bytes: Bytes) -> Call<'_, ()> {
        Box::pin(async move {
            while !bytes.is_empty() {
                if self.buffer.content_length() == PART_BYTES {
                    self.send_buffer().await.map_err(|error| self.bucket.error(error))?;
                }
                let room = PART_BYTES - self.buffer.content_length();
                self.buffer.push(bytes.split_to(room.min(bytes.len())));
            }
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> Call<'static, ()> {
        Box::pin(async move { self.complete().await.map_err(|error| self.bucket.error(error)) })
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        // The parts of an unfinished upload are invisible, but billed.
        if let (Some(mut upload), Ok(runtime)) = (self.upload.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { upload.abort().await });
        }
    }
}
