//! What a sample has shown of how the CSV or JSON files of one call are written. Each file is detected by itself, but a
//! text must not mean one thing in one of them and another in the next.

use std::collections::BTreeSet;

use raftduck_formats::{Detected, ReadOptions};
use serde::{Deserialize, Serialize};

use crate::options::Options;

/// The options for which one file settles all.
pub(crate) const NOTATIONS: [&str; 6] = ["decimal", "date_format", "escape", "null", "quote", "trim"];
pub(crate) const HEADER_ROWS: &str = "header_rows";
/// The options that leave lines or values out. Only a sampled file's notes can tell of that.
const SKIPS: [&str; 5] = ["skip", "skip_footer", "skip_headers", "comment", "missing"];

/// An option's name and value.
type Setting = (String, String);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Dialect {
    settled: Vec<Setting>,
    /// Those of [`SKIPS`] that a sampled file has.
    skips: BTreeSet<Setting>,
    /// That of the file which has shown a decimal comma. Another one suggests another locale.
    separator: Option<String>,
    /// That of the sampled files which are not in Unicode. A file with few such characters may suggest a wrong one.
    encoding: Option<String>,
    /// Whether a sampled file has a header, and rows below it.
    has_header: bool,
}

impl Dialect {
    /// The call's options, and what is settled.
    pub(crate) fn options(&self, given: &Options) -> Result<ReadOptions, String> {
        let mut options = given.dialect()?;
        self.settled.iter().try_for_each(|(name, value)| options.set(name, value)).map_err(|it| it.to_string())?;
        Ok(options)
    }

    /// Takes a sampled file that was detected with these options. Returns whether it has settled more.
    pub(crate) fn learn(&mut self, options: &ReadOptions, file: &Detected) -> Result<bool, String> {
        let (before, added) = (self.settled.len(), added(options, file));
        // With a word for NULL, detection looks for no others.
        let has_null = added.iter().any(|(name, _)| name == "null");
        for (name, value) in added {
            if name == "decimal" && value != "." {
                self.separator = separator(file);
            }
            match name.as_str() {
                "header" if self.has_header => {
                    return Err("it has no header, unlike a file before it: set header = true or false".to_owned());
                }
                "header" => self.settled.push((HEADER_ROWS.to_owned(), "0".to_owned())),
                "encoding" if !is_unicode(&value) => {
                    let known = self.encoding.get_or_insert_with(|| value.clone());
                    if *known != value {
                        return Err(format!(
                            "it seems to be in {value}, and a file before it in {known}: set encoding"
                        ));
                    }
                }
                it if NOTATIONS.contains(&it) || it == "missing" && has_null => self.settled.push((name, value)),
                it if SKIPS.contains(&it) => _ = self.skips.insert((name, value)),
                _ => {}
            }
        }
        let is_bare = self.settled.iter().any(|(name, _)| name == HEADER_ROWS);
        self.has_header |= file.header_lines > 0 && file.rows != Some(0) && !is_bare;
        Ok(self.settled.len() > before)
    }

    /// Fails if a file that was detected with these options would be read in a way of which nobody is told.
    pub(crate) fn check(&self, options: &ReadOptions, file: &Detected) -> Result<(), String> {
        if self.separator.is_some() && separator(file) != self.separator && file.rows != Some(0) {
            return Err(
                "it has another separator than a file with decimal commas: set decimal, or read them apart".to_owned()
            );
        }
        let is_news = |setting @ (name, value): &Setting| match name.as_str() {
            "encoding" => !is_unicode(value) && self.encoding.as_ref() != Some(value),
            name => NOTATIONS.contains(&name) || SKIPS.contains(&name) && !self.skips.contains(setting),
        };
        match added(options, file).into_iter().find(is_news) {
            Some((name, value)) => Err(format!(
                "it seems to need {name} = '{}', which the sample does not show: set that option, or sample_size = -1",
                value.replace('\'', "''")
            )),
            None => Ok(()),
        }
    }
}

/// Whether detection has decided to leave out some of the file's lines.
pub(crate) fn skips_lines(options: &ReadOptions, file: &Detected) -> bool {
    added(options, file).iter().any(|(name, _)| name != "missing" && SKIPS.contains(&name.as_str()))
}

/// The options that detection has added. The names of columns count only if it was open whether there is a header.
fn added(options: &ReadOptions, file: &Detected) -> Vec<Setting> {
    let mut given = Vec::from_iter(options.pairs().into_iter().map(|(name, _)| name));
    given.extend(given.contains(&HEADER_ROWS).then_some("header"));
    let options = file.options.pairs().into_iter().filter(|(name, _)| *name != "missing");
    let words = file.missing_words.iter().map(|word| ("missing", word.clone()));
    let added = options.chain(words).filter(|(name, _)| !given.contains(name));
    added.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn is_unicode(encoding: &str) -> bool {
    encoding.starts_with("utf-")
}

fn separator(file: &Detected) -> Option<String> {
    file.options.pairs().into_iter().find_map(|(name, value)| (name == "separator").then_some(value))
}
