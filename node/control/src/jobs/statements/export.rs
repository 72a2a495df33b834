//! Writes a query's rows to a file in the folder for exports.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use raftduck_formats::render::{RenderError, ResultFormat, count_parquet_file};
use raftduck_request::answer::Answer;
use raftduck_request::encode::{self, ResultWriter};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{JobInfo, Numbers};
use serde_json::{Value, json};
use tokio::fs;
use tokio::io::AsyncWriteExt;

/// The file to write. It appears only when it is complete, and replaces the file of an earlier attempt.
pub(super) struct File {
    name: String,
    path: PathBuf,
    part: PartialFile,
    pub format: ResultFormat,
}

/// The format of an export's file, by its name. Refuses names that no gateway would write.
pub(crate) fn export_format(name: &str) -> Result<ResultFormat, Problem> {
    let path = Path::new(name);
    if name.is_empty() || !path.components().all(|part| matches!(part, Component::Normal(_))) {
        let detail = "a file below the gateway's directory for exports is named, such as flights/{until}.parquet";
        return Err(Problem::new(Code::BadRequest, format!("export {name:?}: {detail}")));
    }
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    ResultFormat::of_extension(extension).ok_or_else(|| {
        Problem::new(
            Code::BadRequest,
            format!("export {name:?}: it ends in .parquet, .csv, .ndjson, .json, .arrow or .xlsx"),
        )
    })
}

/// The temporary file that is written first. Each attempt at a job has its own. Dropping this deletes it.
struct PartialFile(PathBuf);

impl PartialFile {
    /// Deletes the temporary files of earlier attempts whose gateways were killed.
    async fn clear_before(&self, folder: &Path) {
        let attempt = |path: &Path| {
            let (job, lease) = path.file_name()?.to_str()?.strip_suffix(".part")?.rsplit_once('-')?;
            Some((job.to_owned(), lease.parse::<u64>().ok()?))
        };
        let (Some((job, lease)), Ok(mut files)) = (attempt(&self.0), fs::read_dir(folder).await) else { return };
        while let Ok(Some(file)) = files.next_entry().await {
            if attempt(&file.path()).is_some_and(|found| found.0 == job && found.1 < lease) {
                let _ = fs::remove_file(file.path()).await;
            }
        }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After a successful export, the file has been renamed.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl File {
    /// The file of this name in the gateway's folder, if it has one. `{until}` in the name stands for the end of the
    /// job's period, or for the time when the job was added.
    pub(crate) fn new(folder: Option<&Path>, name: &str, job: &JobInfo) -> Result<Self, Problem> {
        let until = job.period.as_ref().map_or(&job.added_at, |period| &period.until);
        // Some file systems do not allow colons.
        let name = name.replace("{until}", &until.replace(':', "-"));
        let format = export_format(&name)?;
        // Another gateway may have such a folder, so the job can be tried again.
        let folder = folder.ok_or_else(|| {
            Problem::new(Code::Busy, "this gateway has no directory for exports")
                .hint("start it with --exports DIR, on Kubernetes by spec.control.exports")
        })?;
        let path = folder.join(&name);
        let mut part = path.clone().into_os_string();
        part.push(format!(".{}-{}.part", job.id, job.lease.unwrap_or_default()));
        Ok(Self { path, part: PartialFile(part.into()), name, format })
    }

    pub(crate) async fn write(self, answer: Answer) -> Result<Value, Problem> {
        let unsupported = |error: &RenderError| Problem::new(Code::NotSupported, error.to_string());
        let _counted = (self.format == ResultFormat::Parquet).then(count_parquet_file);
        let begun = ResultWriter::begin(answer, self.format, Numbers::Number, Meter::default());
        let (mut rows, mut piece) = begun.map_err(|error| unsupported(&error))?;
        let write = async {
            if let Some(folder) = self.path.parent() {
                fs::create_dir_all(folder).await?;
                self.part.clear_before(folder).await;
            }
            let (mut file, mut bytes) = (fs::File::create(&self.part.0).await?, 0);
            let mut has_more = true;
            while has_more {
                has_more = rows.next(&mut piece).await?;
                bytes += piece.len();
                file.write_all(&piece).await?;
                piece.clear();
            }
            // `sync_all` does not report whether the last write succeeded.
            file.flush().await?;
            file.sync_all().await?;
            fs::rename(&self.part.0, &self.path).await?;
            // A file's name is durable only after its folder was synced. The same holds for new folders, up to the one
            // for exports.
            for folder in self.path.ancestors().skip(1).take(Path::new(&self.name).components().count()) {
                // Some network file systems do not support this.
                if let Err(error) = fs::File::open(folder).await?.sync_all().await
                    && error.kind() != ErrorKind::InvalidInput
                {
                    return Err(error);
                }
            }
            Ok::<_, std::io::Error>(bytes)
        };
        match write.await {
            Ok(bytes) => Ok(json!({"export": self.name, "bytes": bytes})),
            Err(error) => Err(match encode::cause(&error) {
                // A retry would fail at the same row.
                Some(cause) => unsupported(cause),
                None => Problem::new(Code::Busy, format!("{} could not be written: {error}", self.name)),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use raftduck_request::answer::Coverage;

    use super::super::is_final;
    use super::*;

    fn job() -> JobInfo {
        serde_json::from_value(json!({
            "id": "1", "state": "running", "lease": 7, "priority": 0, "attempt": 1, "attempts": 20,
            "added_at": "2026-01-01T00:00:00.000Z",
            "period": {"since": "2026-01-01T00:00:00.000Z", "until": "2026-01-02T00:00:00.000Z"},
        }))
        .unwrap()
    }

    fn file(folder: Option<&str>, name: &str) -> Result<(PathBuf, ResultFormat), Problem> {
        File::new(folder.map(Path::new), name, &job()).map(|file| (file.path, file.format))
    }

    async fn write(folder: &Path) -> Result<Value, Problem> {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, 2]));
        let rows = RecordBatch::try_from_iter([("n", numbers)]).unwrap();
        File::new(Some(folder), "n.csv", &job())?.write(Answer::of(rows, Coverage::default(), None)).await
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_completed_does_not_replace_a_complete_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("n.csv");
        std::fs::write(&file, "whole").unwrap();
        std::os::unix::fs::symlink("/dev/full", folder.path().join("n.csv.1-7.part")).unwrap();
        let error = write(folder.path()).await.unwrap_err();
        assert!(error.body().detail.contains("No space left"), "{}", error.body().detail);
        assert_eq!(std::fs::read_to_string(file).unwrap(), "whole");
    }

    #[tokio::test]
    async fn the_next_attempt_deletes_temporary_files_of_killed_gateways() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["n.csv.1-6.part", "n.csv.1-8.part", "n.csv.2-6.part"] {
            std::fs::write(folder.path().join(name), "half").unwrap();
        }
        write(folder.path()).await.unwrap();
        let files = std::fs::read_dir(folder.path()).unwrap();
        let mut files: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        files.sort();
        assert_eq!(files, ["n.csv", "n.csv.1-8.part", "n.csv.2-6.part"]);
    }

    #[test]
    fn a_gateway_without_an_export_folder_leaves_the_job_to_others() {
        assert!(!is_final(&file(None, "a.csv").unwrap_err()));
        assert!(is_final(&file(None, "a.exe").unwrap_err()));
    }

    #[test]
    fn a_files_name_stays_within_the_folder_and_determines_the_format() {
        let file = |name: &str| file(Some("/exports"), name);
        let day = PathBuf::from("/exports/flights/2026-01-02T00-00-00.000Z.parquet");
        assert_eq!(file("flights/{until}.parquet").unwrap(), (day, ResultFormat::Parquet));
        for name in ["", "/etc/passwd.csv", "../up.csv", "a/../../up.csv", "a.exe", "a", "."] {
            assert_eq!(file(name).unwrap_err().code(), Code::BadRequest, "{name}");
        }
    }
}
