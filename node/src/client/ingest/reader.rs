//! Splits the files of a load into chunks with their keys.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use super::chunk::Chunk;
use super::plan::Part;
use super::source::Source;

/// A chunk of a file, with its idempotency key.
pub(super) struct Upload {
    pub file: Arc<Origin>,
    pub key: String,
    pub chunk: Chunk,
}

/// The file that chunks come from.
#[derive(Default)]
pub(super) struct Origin {
    pub name: String,
    /// The query parameters by which the gateway reads each chunk.
    pub dialect: Vec<(&'static str, String)>,
    /// Whether a gateway that knows no such parameters reads it in the same way.
    pub is_standard: bool,
    /// Whether the load has seen only its beginning.
    pub is_partial: bool,
}

/// Splits the files into chunks until the receiver is gone.
pub(super) fn read_files(
    parts: Vec<Part>,
    load: Option<&str>,
    bar: &ProgressBar,
    chunks: &mpsc::Sender<anyhow::Result<Upload>>,
) -> anyhow::Result<()> {
    if let Some(bytes) = parts.iter().map(|part| part.rest.is_none().then(|| part.file.input.size())).sum() {
        bar.set_length(bytes);
    }
    // For each load, how often a first row has occurred. Files in several folders may have the same name, and may also
    // begin with the same rows.
    let mut seen_rows = HashMap::new();
    for mut part in parts {
        let (load, bar, is_partial) = (load_name(&part, load), bar.clone(), part.rest.is_some());
        let mut source = part.source(move |bytes| bar.inc(bytes)).with_context(|| part.name())?;
        let dialect = match &source {
            Source::Text(reader) => part.found.parameters(reader.body_options()),
            Source::Batches { .. } => part.found.parameters(part.found.options.clone()),
        };
        let is_standard = part.found.options.pairs().iter().all(|(name, _)| *name == "separator");
        let file = Arc::new(Origin { name: part.name(), dialect, is_standard, is_partial });
        let seen_rows = seen_rows.entry(load.clone()).or_default();
        while let Some(chunk) = source.next().with_context(|| part.name())? {
            let upload = Upload { file: file.clone(), key: chunk.key(&load, seen_rows)?, chunk };
            if chunks.blocking_send(Ok(upload)).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The name under which a file's rows are written once.
fn load_name(Part { path, file, .. }: &Part, load: Option<&str>) -> String {
    let full = (path != Path::new("-")).then(|| std::fs::canonicalize(path).ok()).flatten();
    let name = match (load, full.filter(|full| full.is_file())) {
        // The name is part of the key even for a single file, since the same pattern may match two files the next time.
        (Some(load), Some(_)) => format!("{load}\0{}", path.file_name().unwrap_or_default().to_string_lossy()),
        // A pipe's name is a number that may differ then.
        (Some(load), None) => format!("{load}\0-"),
        // Names that are not UTF-8 are escaped, since two of them may differ only there.
        (None, Some(full)) => full.to_str().map_or_else(|| format!("{full:?}"), str::to_owned),
        // The next data from a pipe is another load, even if it looks the same.
        (None, None) => uuid::Uuid::new_v4().to_string(),
    };
    let within = [&file.member].into_iter().chain(&file.sheet).filter(|part| !part.is_empty());
    within.fold(name, |name, part| format!("{name}\0{part}"))
}
