//! Downloads that go on where their connection broke.
//!
//! `object_store` does that only within the retry time after the request, which a large download outlasts.

use std::ops::Range;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::GetOptions;
use object_store::path::Path;

use super::{Bucket, errors};
use crate::backend::Download;
use crate::error::{Error, Result};

pub(super) async fn start(bucket: &Bucket, path: Path, range: Option<Range<u64>>) -> Result<Download> {
    let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
    let found = bucket.store.get_opts(&path, options).await.map_err(|error| bucket.error(error))?;
    let (size, e_tag, rest) = (found.meta.size, found.meta.e_tag.clone(), found.range.clone());
    let version = e_tag.clone().unwrap_or_else(|| found.meta.last_modified.to_string());
    let body = Body { bucket: bucket.clone(), path, e_tag, rest, chunks: found.into_stream(), has_advanced: false };
    Ok(Download { size, version, body: stream::try_unfold(body, Body::next_chunk).boxed() })
}

struct Body {
    bucket: Bucket,
    path: Path,
    e_tag: Option<String>,
    rest: Range<u64>,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    /// Whether the last request has brought any bytes. Only then is there another, so the attempts end.
    has_advanced: bool,
}

impl Body {
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>> {
        loop {
            match self.chunks.try_next().await {
                Ok(Some(chunk)) => {
                    self.rest.start += chunk.len() as u64;
                    self.has_advanced |= !chunk.is_empty();
                    return Ok(Some((chunk, self)));
                }
                Ok(None) => return Ok(None),
                Err(_) if self.rest.is_empty() => return Ok(None),
                Err(error) if self.has_advanced && self.e_tag.is_some() && !errors::is_of_request(&error) => {}
                Err(error) => return Err(self.bucket.error(error)),
            }
            let options = GetOptions { range: Some(self.rest.clone().into()), ..GetOptions::default() };
            let found = self.bucket.store.get_opts(&self.path, options).await;
            let found = found.map_err(|error| self.bucket.error(error))?;
            if found.meta.e_tag != self.e_tag {
                return Err(Error::Unavailable("it changed while it was read".to_owned()));
            }
            (self.chunks, self.has_advanced) = (found.into_stream(), false);
        }
    }
}
