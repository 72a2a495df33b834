//! One PUT for a small object, and a multipart upload for a larger one.

use bytes::Bytes;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt, PutMode, PutPayload, PutPayloadMut, UploadPart};
use tokio::task::JoinSet;

use super::Bucket;
use crate::backend::{Call, Writer};
use crate::error::{Error, Result};

/// Some servers want all parts but the last to have one size. S3's 10,000 parts then allow for 78 GiB.
const PART_BYTES: usize = 8 << 20;
const PARTS_IN_FLIGHT: usize = 2;

pub(super) struct Parts {
    bucket: Bucket,
    path: Path,
    buffer: PutPayloadMut,
    upload: Option<Multipart>,
    in_flight: JoinSet<object_store::Result<()>>,
}

impl Parts {
    pub(super) fn new(bucket: Bucket, path: Path) -> Self {
        Self { bucket, path, buffer: PutPayloadMut::new(), upload: None, in_flight: JoinSet::new() }
    }

    async fn send_buffer(&mut self) -> Result<()> {
        self.wait_until(PARTS_IN_FLIGHT - 1).await?;
        let part = std::mem::take(&mut self.buffer).freeze();
        if let Some(upload) = &mut self.upload {
            self.in_flight.spawn(upload.put_part(part));
            return Ok(());
        }
        // Only the first part shows whether the bucket needs checksums, and then the upload has to begin anew.
        let path = self.path.clone();
        let begun = self.bucket.write(move |store| {
            let (path, part) = (path.clone(), part.clone());
            Box::pin(async move {
                let mut upload = Multipart { upload: Some(store.put_multipart(&path).await?) };
                upload.put_part(part).await?;
                Ok(upload)
            })
        });
        self.upload = Some(begun.await?);
        Ok(())
    }

    async fn wait_until(&mut self, in_flight: usize) -> Result<()> {
        while self.in_flight.len() > in_flight
            && let Some(sent) = self.in_flight.join_next().await
        {
            sent.map_err(|error| Error::Unavailable(error.to_string()))?.map_err(|error| self.bucket.error(error))?;
        }
        Ok(())
    }

    async fn complete(&mut self) -> Result<()> {
        if self.upload.is_some() {
            self.send_buffer().await?;
            self.wait_until(0).await?;
        }
        match self.upload.take() {
            Some(upload) => upload.complete().await.map_err(|error| self.bucket.error(error)),
            None => {
                let payload = std::mem::take(&mut self.buffer).freeze();
                self.bucket.put(self.path.clone(), payload, PutMode::Overwrite).await
            }
        }
    }
}

impl Writer for Parts {
    fn write(&mut self, mut bytes: Bytes) -> Call<'_, ()> {
        Box::pin(async move {
            while !bytes.is_empty() {
                if self.buffer.content_length() == PART_BYTES {
                    self.send_buffer().await?;
                }
                let room = PART_BYTES - self.buffer.content_length();
                self.buffer.push(bytes.split_to(room.min(bytes.len())));
            }
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> Call<'static, ()> {
        Box::pin(async move { self.complete().await })
    }
}

/// Aborts the upload when it is dropped: the parts of an unfinished one are invisible, but billed.
struct Multipart {
    /// None once it is complete.
    upload: Option<Box<dyn MultipartUpload>>,
}

impl Multipart {
    fn put_part(&mut self, part: PutPayload) -> UploadPart {
        match &mut self.upload {
            Some(upload) => upload.put_part(part),
            None => Box::pin(std::future::ready(Err(object_store::Error::NotSupported {
                source: "the upload is complete".into(),
            }))),
        }
    }

    async fn complete(mut self) -> object_store::Result<()> {
        if let Some(upload) = &mut self.upload {
            upload.complete().await?;
        }
        self.upload = None;
        Ok(())
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let (Some(mut upload), Ok(runtime)) = (self.upload.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { upload.abort().await });
        }
    }
}
