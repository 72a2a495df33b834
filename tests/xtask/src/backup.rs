//! Installs MinIO, and tests archives, restores and moved rows against it.

use anyhow::{Context, Result};

use crate::run::{CommandLine, build_programs, cache, program_path};

const MINIO: &str = "2025.01.20.14.49.07";

pub(crate) fn backup(minutes: u64) -> Result<()> {
    with_minio("backup")?.arg("--minutes", minutes.to_string()).run()
}

pub(crate) fn moved(arguments: &[String]) -> Result<()> {
    with_minio("moved")?.args(arguments).run()
}

fn with_minio(test: &str) -> Result<CommandLine> {
    let prefix = cache("minio")?.join(MINIO);
    let minio = prefix.join("bin/minio");
    if !minio.exists() {
        let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", &format!("minio-server={MINIO}")];
        let install = CommandLine::new("micromamba").args(create).arg("--prefix", &prefix);
        install.run().context("MinIO cannot be installed (micromamba is needed)")?;
    }
    build_programs()?;
    Ok(CommandLine::new(program_path("raftduck-tests")).args([test]).arg("--minio", minio))
}
