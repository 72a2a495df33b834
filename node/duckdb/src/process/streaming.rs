//! Runs a statement while the rows of its only table are still arriving.
//!
//! Such rows need no memory and no table, and reading them overlaps with the statement's work. The parent reads no result
//! before it has sent them all, and their senders must not wait for long. So either direction can go through a file.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use raftduck_rows::batch;

use super::parent::TABLE_NUMBER_BYTES;
use super::{ChildError, broken, read_frame, request_tag, write_frame};
use crate::arrow_scan::Feed;
use crate::error::QueryError;
use crate::fault::panic_text;

/// If the statement takes no batch for this long, the remaining rows go to a file. A store would soon end a query whose
/// rows are not read.
const PATIENCE: Duration = Duration::from_secs(1);
const FEEDER_STACK_BYTES: usize = 1 << 20;

/// The rest of a table's rows, and where they go.
pub(super) struct Stream {
    pub feed: Arc<Feed>,
    pub schema: SchemaRef,
}

impl Stream {
    /// Has `answer` write the result while the rows come from `input`. `spill` is a folder, and the limit for each file.
    pub(super) fn run<T>(
        &self,
        input: &mut (impl Read + Send),
        output: &mut dyn Write,
        spill: (&Path, u64),
        answer: impl FnOnce(&mut dyn Write) -> Result<T, ChildError>,
    ) -> Result<T, ChildError> {
        let is_read = AtomicBool::new(false);
        let mut output = DeferredOutput { output, is_read: &is_read, early: Backlog::new(spill) };
        let (fed, answered) = thread::scope(|scope| {
            let feeder = thread::Builder::new().stack_size(FEEDER_STACK_BYTES).spawn_scoped(scope, || {
                let fed = catch_unwind(AssertUnwindSafe(|| self.feed_from(input, Backlog::new(spill), &is_read)));
                self.feed.close();
                fed
            })?;
            let answered = answer(&mut output);
            self.feed.close();
            Ok::<_, ChildError>((feeder.join().flatten().map_err(|panic| error_of(panic_text(&*panic)))?, answered))
        })?;
        // Without all rows, any result is wrong.
        let answered = fed.and(answered).and_then(|answered| Ok(output.release().map(|()| answered)?));
        answered.map_err(|error| match error {
            ChildError::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
                QueryError::Memory(error.to_string()).into()
            }
            other => other,
        })
    }

    fn feed_from(&self, input: &mut impl Read, mut late: Backlog<'_>, is_read: &AtomicBool) -> Result<(), ChildError> {
        let decode = |rows: Bytes| batch::decode(rows, &self.schema).map(Arc::new).map_err(broken);
        loop {
            match read_frame(input)? {
                (request_tag::ROWS, bytes) if bytes.len() >= TABLE_NUMBER_BYTES => {
                    let rows = bytes.slice(TABLE_NUMBER_BYTES..);
                    if late.file.is_some() || !self.feed.push(&decode(rows.clone())?, PATIENCE) {
                        write_frame(&mut late, request_tag::ROWS, &rows)?;
                    }
                }
                (request_tag::RUN, _) => break,
                (other, _) => return Err(broken(format!("frame {other} came between streamed rows"))),
            }
        }
        is_read.store(true, Ordering::Release);
        let Some(mut file) = late.take()? else { return Ok(()) };
        while !io::BufRead::fill_buf(&mut file)?.is_empty() {
            let rows = decode(read_frame(&mut file)?.1)?;
            while !self.feed.push(&rows, PATIENCE) {}
        }
        Ok(())
    }
}

/// Arrow panics if it gets no memory, all of which the statement may have taken.
fn error_of(panic: &str) -> ChildError {
    if panic.starts_with("failed to allocate memory") {
        return QueryError::Memory(panic.to_owned()).into();
    }
    broken(format!("reading the rows has ended by a panic: {panic}"))
}

/// A file that is created by its first write.
struct Backlog<'a> {
    folder: &'a Path,
    left_bytes: u64,
    file: Option<File>,
}

impl<'a> Backlog<'a> {
    fn new((folder, left_bytes): (&'a Path, u64)) -> Self {
        Self { folder, left_bytes, file: None }
    }

    fn take(&mut self) -> io::Result<Option<BufReader<File>>> {
        self.file.take().map(|mut file| file.rewind().map(|()| BufReader::new(file))).transpose()
    }
}

impl Write for Backlog<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.left_bytes = self.left_bytes.checked_sub(bytes.len() as u64).ok_or(io::ErrorKind::StorageFull)?;
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(self.folder), Ok)?;
        self.file.insert(file).write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Holds the result back until the parent reads.
struct DeferredOutput<'a> {
    output: &'a mut dyn Write,
    is_read: &'a AtomicBool,
    early: Backlog<'a>,
}

impl DeferredOutput<'_> {
    fn release(&mut self) -> io::Result<()> {
        self.early.take()?.map_or(Ok(()), |mut early| io::copy(&mut early, self.output).map(drop))
    }
}

impl Write for DeferredOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_read.load(Ordering::Acquire) {
            return self.early.write(bytes);
        }
        self.release()?;
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use arrow::buffer::MutableBuffer;
    use arrow::datatypes::Schema;

    use super::*;

    struct WithoutMemory;

    impl Read for WithoutMemory {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Ok(std::hint::black_box(MutableBuffer::from_len_zeroed(1 << 60)).len())
        }
    }

    #[test]
    fn rows_that_get_no_memory_end_the_statement_for_a_lack_of_it() {
        let stream = Stream { feed: Arc::default(), schema: Arc::new(Schema::empty()) };
        let ended = stream.run(&mut WithoutMemory, &mut Vec::new(), (Path::new(""), 0), |_| Ok(()));
        assert!(matches!(ended, Err(ChildError::Query(QueryError::Memory(_)))), "{ended:?}");
    }
}
