//! `raftduck export`: writes a table or a query's result to a file, which appears only when it is complete.

use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, bail};
use raftduck_model::ident;
use raftduck_sql::{HeadError, ParsedStatement, classify};
use raftduck_wire::client::Client;

use crate::cli::data::{ExportOptions, Format};
use crate::client::shell::{self, Compression, Output};

/// The most links that are followed, as in Linux, since links may form a loop.
const MAX_LINKS: usize = 40;

pub(crate) async fn run(options: ExportOptions, client: Client) -> anyhow::Result<()> {
    let mut sql = query_for(options.what.clone())?;
    let (format, compression) = format_of(&options.file)?;
    let format = format.for_spreadsheet(options.spreadsheet)?;
    // Only the catalog tells `schema.table` from a name with a dot.
    if sql != options.what && options.what.contains('.') {
        let listed = client.tables().await?;
        let tables = listed.tables.iter().map(|table| (&table.name, shell::sql_name(table)));
        let mut all = tables.chain(listed.views.iter().map(|view| (&view.name, view.sql_name.clone())));
        if let Some((_, name)) = all.find(|(name, _)| name.eq_ignore_ascii_case(&options.what)) {
            sql = format!("SELECT * FROM {name}");
        }
    }
    write(client, &sql, &options.file, format, compression, options.timeout).await
}

/// Writes the rows of a query to the file at `path`, which may take `seconds`.
pub(crate) async fn write(
    client: Client,
    sql: &str,
    path: &Path,
    format: Format,
    compression: Compression,
    seconds: u64,
) -> anyhow::Result<()> {
    let target = resolve_links(path);
    let part = partial_path(&target);
    let began = Instant::now();
    let place = || format!("cannot write {}", path.display());
    let file = open_locked(&part).with_context(place)?;
    let written = async {
        let output = Output::to(file.try_clone()?, compression)?;
        shell::script(client, format, output, seconds, sql).await?.finish().with_context(place)
    };
    if let Err(error) = written.await {
        // The file is incomplete, and the next export starts it anew.
        let _ = std::fs::remove_file(&part);
        return Err(error);
    }
    let bytes = file.metadata().map_or(0, |data| data.len());
    std::fs::rename(&part, &target).with_context(place)?;
    // Not every file system can sync a folder.
    let _ = std::path::absolute(&target).and_then(|file| File::open(file.with_file_name(""))?.sync_all());
    let size = indicatif::HumanBytes(bytes);
    eprint_line!("{size} in {} after {:.1} s", path.display(), began.elapsed().as_secs_f64());
    Ok(())
}

/// Opens and empties the partial file, and locks it until it is closed. Two exports into one file would leave no
/// complete one.
fn open_locked(part: &Path) -> anyhow::Result<File> {
    let file = File::options().create(true).truncate(false).write(true).open(part)?;
    match file.try_lock() {
        // Another export may have renamed the file just before it released the lock. Then this file is no longer at
        // `part`.
        Ok(()) if part.metadata().is_ok_and(|found| file.metadata().is_ok_and(|own| own.ino() == found.ino())) => {}
        Ok(()) | Err(TryLockError::WouldBlock) => bail!("another export writes it right now"),
        // Not every file system has locks.
        Err(TryLockError::Error(_)) => {}
    }
    file.set_len(0)?;
    Ok(file)
}

/// The query to export: `what` itself, or all rows of the table that it names. No statement begins with any other word.
///
/// # Errors
/// If `what` is not exactly one query. Any other statement would be executed and leave an empty file, and of two
/// results in one file most programs read only one.
fn query_for(what: String) -> anyhow::Result<String> {
    let named = || format!("SELECT * FROM {}", ident::quote(&what));
    match classify(&what) {
        _ if !what.contains(char::is_whitespace) => Ok(named()),
        Err(HeadError::Syntax { offset: 0, .. }) => Ok(named()),
        Ok(ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. }) => {
            Ok(what)
        }
        Ok(_) => bail!("nothing is done: only a table or a query has rows for a file"),
        Err(error) => Err(error.into()),
    }
}

/// The format and the compression that a file's name stands for.
fn format_of(file: &Path) -> anyhow::Result<(Format, Compression)> {
    let name = file.with_extension("");
    let ending = |path: &Path| path.extension().and_then(OsStr::to_str).unwrap_or_default().to_ascii_lowercase();
    let (compression, ending) = match ending(file).as_str() {
        "gz" => (Compression::Gzip, ending(&name)),
        "zst" => (Compression::Zstd, ending(&name)),
        other => (Compression::None, other.to_owned()),
    };
    let format = match ending.as_str() {
        "csv" => Format::Csv,
        "json" => Format::Json,
        "ndjson" | "jsonl" => Format::Ndjson,
        "arrow" | "arrows" => Format::Arrow,
        "parquet" => Format::Parquet,
        "xlsx" => Format::Xlsx,
        "md" => Format::Markdown,
        _ => bail!(
            "{}: the name has to end with .csv, .json, .ndjson, .arrow, .parquet, .xlsx or .md, and .gz or .zst where it is to be compressed",
            file.display()
        ),
    };
    Ok((format, compression))
}

/// The file that a link leads to, which may not exist yet. Anything else, such as a device, is not replaced: then the
/// result is the link itself.
fn resolve_links(file: &Path) -> PathBuf {
    let next = |link: &PathBuf| Some(link.with_file_name("").join(link.read_link().ok()?));
    let end = std::iter::successors(Some(file.to_owned()), next).take(MAX_LINKS).last();
    end.filter(|end| end.is_file() || !end.exists()).unwrap_or_else(|| file.to_owned())
}

/// The path of the partial file, in the same folder.
fn partial_path(file: &Path) -> PathBuf {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".part");
    file.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_name_says_what_the_file_holds() {
        assert_eq!(format_of(Path::new("a/b.csv.GZ")).unwrap(), (Format::Csv, Compression::Gzip));
        assert_eq!(format_of(Path::new("b.jsonl")).unwrap(), (Format::Ndjson, Compression::None));
        assert_eq!(format_of(Path::new("b.parquet")).unwrap(), (Format::Parquet, Compression::None));
        assert!(format_of(Path::new("b.xls")).unwrap_err().to_string().contains(".parquet"));
        assert_eq!(partial_path(Path::new("a/b.csv")), Path::new("a/b.csv.part"));
    }

    #[test]
    fn a_link_stays_and_its_target_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::create_dir(path("share")).unwrap();
        let links = [("a.csv", "b.csv"), ("b.csv", "share/c.csv"), ("null.csv", "/dev/null"), ("d.csv", "d.csv")];
        links.iter().for_each(|(link, to)| symlink(to, path(link)).unwrap());
        assert_eq!(resolve_links(&path("a.csv")), path("share/c.csv"));
        std::fs::write(path("share/c.csv"), "").unwrap();
        for (file, target) in
            [("a.csv", "share/c.csv"), ("share/c.csv", "share/c.csv"), ("null.csv", "null.csv"), ("d.csv", "d.csv")]
        {
            assert_eq!(resolve_links(&path(file)), path(target));
        }
    }

    #[test]
    fn two_exports_do_not_write_into_one_file() {
        let folder = tempfile::tempdir().unwrap();
        let part = folder.path().join("a.csv.part");
        std::fs::write(&part, "left behind by one that was killed").unwrap();
        let first = open_locked(&part).unwrap();
        assert_eq!(first.metadata().unwrap().len(), 0);
        assert!(open_locked(&part).unwrap_err().to_string().contains("another export"));
        drop(first);
        // A process that another test starts at this moment also has the lock, until it executes its program.
        let deadline = Instant::now() + Duration::from_secs(10);
        while let Err(error) = open_locked(&part) {
            assert!(Instant::now() < deadline, "{error}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_file_is_for_the_rows_of_one_query() {
        let accepted = |what: &str| query_for(what.to_owned()).ok();
        assert_eq!(accepted("flights").as_deref(), Some("SELECT * FROM flights"));
        assert_eq!(accepted("my flights").as_deref(), Some("SELECT * FROM \"my flights\""));
        for one in ["SELECT 1;", "FROM flights -- all; of them", "SHOW TABLES"] {
            assert_eq!(accepted(one).as_deref(), Some(one));
        }
        for other in ["SELECT 1; SELECT 2", "DELETE FROM flights WHERE true", "SELECT 1; DROP TABLE flights", " "] {
            assert_eq!(accepted(other), None, "{other}");
        }
    }
}
