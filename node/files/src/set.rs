//! What a gateway and its child processes tell each other about the files of one call.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use raftduck_model::Column;
use serde::{Deserialize, Serialize};

use crate::dialect::Dialect;
use crate::options::Options;

/// The error for one who reads files through a view, and may see only some of their rows.
pub const HIDDEN_CAUSE: &str = "a file of a view cannot be read: the view's owner is told why";

#[derive(Serialize, Deserialize)]
pub struct FileSet {
    pub options: Options,
    pub files: Vec<File>,
    /// Whether errors are replaced by [`HIDDEN_CAUSE`].
    pub is_guarded: bool,
    /// Empty until the files were inspected.
    pub schema: Schema,
}

#[derive(Serialize, Deserialize)]
pub struct File {
    /// Its location as the statement writes it, and then its path there.
    pub name: String,
    pub path_start: usize,
    pub size: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Schema {
    pub columns: Vec<Column>,
    /// The columns within the files, without those that their names supply.
    pub(crate) stored: Vec<Column>,
    pub(crate) dialect: Dialect,
    /// An estimate.
    pub(crate) rows: u64,
    /// What is skipped or interpreted, for people.
    pub notes: Vec<String>,
}

impl FileSet {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(json).map_err(|error| error.to_string())
    }

    pub(crate) fn size(&self, file: usize) -> u64 {
        self.files.get(file).map_or(0, |file| file.size)
    }

    /// Does something with a file. An error gets the file's name, and so does the panic of a decoder.
    pub(crate) fn with_file<T>(&self, file: usize, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, String> {
        let done = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err("it is damaged".into()));
        done.map_err(|failure| self.error(file, failure))
    }

    pub(crate) fn error(&self, file: usize, Failure(why): Failure) -> String {
        self.disclosed(format!("{}: {why}", self.files.get(file).map_or("", |file| &file.name)))
    }

    pub(crate) fn disclosed(&self, error: String) -> String {
        if self.is_guarded { HIDDEN_CAUSE.to_owned() } else { error }
    }
}

/// What is wrong with a file.
pub(crate) struct Failure(pub String);

impl<T: Display> From<T> for Failure {
    fn from(error: T) -> Self {
        Self(error.to_string())
    }
}
