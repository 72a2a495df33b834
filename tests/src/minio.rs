//! A real S3 server on loopback, with one bucket and static keys.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use tempfile::TempDir;

use crate::cluster::TIMEOUT;
use crate::network::loopback;
use crate::process::{CommandLine, Process};
use crate::{port, wait};

const KEY: &str = "key-of-the-tests";
const SECRET: &str = "secret-of-the-tests";

pub(crate) struct Minio {
    pub process: Process,
    pub address: String,
    folder: TempDir,
}

impl Minio {
    pub(crate) async fn start(program: &Path) -> Result<Self> {
        let (folder, address) = (tempfile::tempdir()?, loopback(port::free_block(1)?));
        let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
        fs::create_dir_all(path("data/bucket"))?;
        fs::write(path("AWS_ACCESS_KEY_ID"), KEY)?;
        fs::write(path("AWS_SECRET_ACCESS_KEY"), SECRET)?;
        let environment = [
            ("MINIO_ROOT_USER", KEY),
            ("MINIO_ROOT_PASSWORD", SECRET),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            ("HOME", &path("")),
        ];
        let line = CommandLine {
            name: "minio".to_owned(),
            program: program.to_owned(),
            arguments: ["server", &path("data"), "--address", &address].map(str::to_owned).into(),
            environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        };
        let process = Process::start(line, folder.path())?;
        let (http, health) =
            (raftduck_wire::client::direct().build()?, format!("http://{address}/minio/health/cluster"));
        wait::until("MinIO serves", TIMEOUT, async || http.get(&health).send().await.ok()?.error_for_status().ok())
            .await?;
        Ok(Self { process, address, folder })
    }

    /// The folder in which it keeps the bucket's objects.
    pub(crate) fn objects(&self) -> PathBuf {
        self.folder.path().join("data/bucket")
    }

    /// The bucket, as `--location` takes it.
    pub(crate) fn url(&self) -> String {
        format!("s3://bucket/folder?endpoint=http://{}&credentials={}", self.address, self.folder.path().display())
    }
}
