//! What a sample has shown of how the CSV or JSON files of one call are written. Each file is detected by itself, but a
//! value must not mean one thing in one of them and another in the next.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_formats::{Detected, IngestError, ReadOptions};
use serde::{Deserialize, Serialize};

use crate::options::Options;
use crate::set::Failure;

/// The options for which one file settles all.
const NOTATIONS: [&str; 2] = ["decimal", "date_format"];
const HEADER_ROWS: &str = "header_rows";
/// The options that leave lines out. Only a sampled file's notes can tell of that.
const SKIPS: [&str; 5] = ["skip", "skip_footer", "skip_headers", "skip_empty", "comment"];

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Dialect {
    settled: BTreeMap<String, String>,
    /// Those of [`SKIPS`] that a sampled file has.
    skips: BTreeSet<String>,
    /// Whether one of them has a header, and rows below it.
    has_header: bool,
}

impl Dialect {
    /// The call's options, and what is settled.
    pub(crate) fn options(&self, given: &Options) -> Result<ReadOptions, String> {
        let mut options = given.dialect()?;
        self.settled.iter().try_for_each(|(name, value)| options.set(name, value)).map_err(|it| it.to_string())?;
        Ok(options)
    }

    /// Whether another file may resolve the doubt.
    pub(crate) fn may_settle(error: &IngestError) -> bool {
        matches!(error, IngestError::Ambiguous { option, .. } if NOTATIONS.contains(option) || *option == HEADER_ROWS)
    }

    /// Takes a sampled file that was detected with these options. Returns whether it has settled more.
    pub(crate) fn learn(&mut self, options: &ReadOptions, file: &Detected) -> Result<bool, Failure> {
        let before = self.settled.len();
        for (name, value) in added(options, file) {
            match name {
                "header" if self.has_header => {
                    return Err("it has no header, unlike a file before it: set header = true or false".into());
                }
                "header" => _ = self.settled.insert(HEADER_ROWS.to_owned(), "0".to_owned()),
                _ if NOTATIONS.contains(&name) => _ = self.settled.insert(name.to_owned(), value),
                _ if SKIPS.contains(&name) => _ = self.skips.insert(name.to_owned()),
                _ => {}
            }
        }
        self.has_header |= file.header_lines > 0 && file.rows != Some(0) && !self.settled.contains_key(HEADER_ROWS);
        Ok(self.settled.len() > before)
    }

    /// Fails if a file that was detected with these options would be read in a way of which nobody is told.
    pub(crate) fn check(&self, options: &ReadOptions, file: &Detected) -> Result<(), Failure> {
        let is_news = |name: &str| NOTATIONS.contains(&name) || SKIPS.contains(&name) && !self.skips.contains(name);
        match added(options, file).find(|(name, _)| is_news(name)) {
            Some((name, value)) => Err(format!(
                "it seems to need {name} = '{value}', which the sample does not show: set that option, or sample_size = -1"
            )
            .into()),
            None => Ok(()),
        }
    }
}

/// The options that detection has added. The names of columns count only if it was open whether there is a header.
fn added(options: &ReadOptions, file: &Detected) -> impl Iterator<Item = (&'static str, String)> {
    let mut given = Vec::from_iter(options.pairs().into_iter().map(|(name, _)| name));
    given.extend(given.contains(&HEADER_ROWS).then_some("header"));
    file.options.pairs().into_iter().filter(move |(name, _)| !given.contains(name))
}
