//! A backup's folder.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use raftduck_objects::{Error as StorageError, Location};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::error::Error;
use crate::manifest::{Contents, DATA_FOLDER, File, Index, Manifest, Point, checksum};
use crate::stored::{StoredCatalog, StoredManifest};

const POINTS_FOLDER: &str = "points";
pub(crate) const SCRIPT: &str = "read.sql";
const MAX_ID_BYTES: usize = 200;
/// No file that we write comes close to this size.
const MAX_FILE_BYTES: u64 = 512 << 20;
const CONCURRENT_READS: usize = 4;
const CONCURRENT_DELETES: usize = 16;

/// A name for a backup that begins now. Such names sort by time.
pub fn new_id() -> String {
    format!("{}-{:08x}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"), Uuid::new_v4().as_fields().0)
}

/// The restore points of one cluster, with all files that they need.
#[derive(Clone, Debug)]
pub struct Backup {
    id: String,
    pub(crate) folder: Location,
}

impl Backup {
    /// The backup need not exist.
    pub fn open(location: &Location, id: &str) -> Result<Self, Error> {
        let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_plain || id.starts_with('.') || !(1..=MAX_ID_BYTES).contains(&id.len()) {
            return Err(Error::InvalidId(id.to_owned()));
        }
        Ok(Self { id: id.to_owned(), folder: location.child(id)? })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether it has a point, even a damaged one.
    pub async fn is_finished(&self) -> Result<bool, Error> {
        Ok(!self.numbers().await?.is_empty())
    }

    /// The numbers of its points, in order.
    pub(crate) async fn numbers(&self) -> Result<Vec<u64>, Error> {
        let (mut objects, mut numbers) = (self.folder.list(POINTS_FOLDER), Vec::new());
        while let Some(object) = objects.try_next().await? {
            let number = object.path.trim_matches(|char: char| !char.is_ascii_digit()).parse().ok();
            numbers.extend(number.filter(|number| point_path(*number) == object.path));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(crate) async fn has_point(&self, number: u64) -> Result<bool, Error> {
        match self.folder.size(&point_path(number)).await {
            Ok(_) => Ok(true),
            Err(StorageError::NotFound(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn point(&self, number: u64) -> Result<Point, Error> {
        Ok(self.stored(number).await?.point)
    }

    /// The last of these points that can be read and ended at or before `time`.
    pub(crate) async fn search(&self, mut numbers: Vec<u64>, time: Timestamp) -> Result<Option<Point>, Error> {
        let mut found = None;
        while !numbers.is_empty() {
            let middle = numbers.len() / 2;
            match self.point(numbers[middle]).await {
                Ok(point) if point.ended <= time => (found, numbers) = (Some(point), numbers.split_off(middle + 1)),
                Ok(_) => numbers.truncate(middle),
                Err(error) if error.is_damage() => _ = numbers.remove(middle),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// The manifest of its newest point. None if it has no point.
    pub async fn latest(&self) -> Result<Option<Manifest>, Error> {
        match self.numbers().await?.last() {
            Some(number) => self.manifest(*number).await.map(Some),
            None => Ok(None),
        }
    }

    pub async fn manifest(&self, number: u64) -> Result<Manifest, Error> {
        let stored = self.stored(number).await?;
        let catalog = self.read_json::<StoredCatalog>(&stored.catalog).await?.into();
        let index = match &stored.index {
            Some(file) => Index { tables: self.read_json(file).await?, file: Some(file.clone()) },
            None => Index::default(),
        };
        let tables = stored.segments(&index);
        let tables = tables.ok_or_else(|| self.damaged(&point_path(number), "it does not fit its index"))?;
        let StoredManifest { point, timeline, positions, catalog: catalog_file, keys, next_values, pending, .. } =
            stored;
        let contents = Contents { timeline, positions, tables, pending, keys, next_values };
        Ok(Manifest { point, catalog, catalog_file, contents, index })
    }

    /// Reads all files of a point. Returns an error for each that is missing or damaged.
    pub async fn verify(&self, manifest: &Manifest) -> Result<Vec<Error>, Error> {
        let files: Vec<File> = manifest.files().cloned().collect();
        let reads = stream::iter(files).map(|file| async move { self.read(&file).await.err() });
        let (mut reads, mut damage) = (reads.buffered(CONCURRENT_READS).boxed(), Vec::new());
        while let Some(error) = reads.next().await {
            match error {
                Some(error) if !error.is_damage() => return Err(error),
                error => damage.extend(error),
            }
        }
        Ok(damage)
    }

    /// Deletes the backup, and leaves other files in its folder alone. A cluster that archives to it begins a new one.
    pub async fn delete(&self) -> Result<(), Error> {
        // The points go first, so that none outlasts its files. An archiver may add another before it notices.
        loop {
            let numbers = self.numbers().await?;
            if numbers.is_empty() {
                break;
            }
            self.delete_points(numbers.into_iter().rev().collect()).await?;
        }
        self.folder.delete(SCRIPT).await?;
        self.delete_files(&|_, _| true).await
    }

    pub(crate) async fn delete_points(&self, numbers: Vec<u64>) -> Result<(), Error> {
        self.delete_all(stream::iter(numbers).map(point_path).map(Ok).boxed()).await
    }

    /// Deletes the data files that `is_unused` picks by their name and their first point.
    pub(crate) async fn delete_files(&self, is_unused: &(dyn Fn(&str, u64) -> bool + Sync)) -> Result<(), Error> {
        let unused = self.folder.list(DATA_FOLDER).try_filter_map(|object| {
            let is_unused = File::first_point(&object.path).is_some_and(|first| is_unused(&object.path, first));
            std::future::ready(Ok(is_unused.then_some(object.path)))
        });
        self.delete_all(unused.boxed()).await
    }

    async fn delete_all(&self, paths: BoxStream<'_, Result<String, StorageError>>) -> Result<(), Error> {
        let deletes = paths.map_ok(|path| async move { self.folder.delete(&path).await });
        let mut deletes = deletes.try_buffered(CONCURRENT_DELETES).boxed();
        while deletes.try_next().await?.is_some() {}
        Ok(())
    }

    /// Reads a file, and checks it.
    pub(crate) async fn read(&self, file: &File) -> Result<Bytes, Error> {
        let content = self.read_path(&file.name).await?;
        if content.len() as u64 != file.bytes {
            return Err(self.damaged(&file.name, format!("it has {} bytes instead of {}", content.len(), file.bytes)));
        }
        if checksum(&content) != file.xxh3 {
            return Err(self.damaged(&file.name, "its checksum is wrong"));
        }
        Ok(content)
    }

    async fn stored(&self, number: u64) -> Result<StoredManifest, Error> {
        let path = point_path(number);
        StoredManifest::decode(&self.read_path(&path).await?, &self.shown(&path))
    }

    async fn read_json<T: DeserializeOwned>(&self, file: &File) -> Result<T, Error> {
        serde_json::from_slice(&self.read(file).await?).map_err(|error| self.damaged(&file.name, error))
    }

    async fn read_path(&self, path: &str) -> Result<Bytes, Error> {
        self.folder.read(path, MAX_FILE_BYTES).await.map_err(|error| match error {
            StorageError::NotFound(_) => Error::Missing { file: self.shown(path) },
            error => error.into(),
        })
    }

    pub(crate) fn damaged(&self, path: &str, reason: impl ToString) -> Error {
        Error::Damaged { file: self.shown(path), reason: reason.to_string() }
    }

    fn shown(&self, path: &str) -> String {
        format!("{}/{path}", self.id)
    }
}

pub(crate) fn point_path(number: u64) -> String {
    format!("{POINTS_FOLDER}/{number:010}.json")
}
