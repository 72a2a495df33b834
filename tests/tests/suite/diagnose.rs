//! `raftduck diagnose`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::{launch, wait};
use raftduck_wire::client::KeyIs;
use raftduck_wire::http::{SqlRequest, media};

const ARCHIVE: &str = "report.tar.gz";
/// Every planted text has the first, and every planted number is the second.
const MARKS: [&str; 2] = ["planted", "918273645"];

fn raftduck(cluster: &Cluster, folder: &Path, args: &[&str]) -> Result<Output> {
    Ok(Command::new(launch::binary()?).args(args).envs(cluster.client_environment()).current_dir(folder).output()?)
}

/// The texts of the archive's files, by their names.
fn unpack(folder: &Path) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(GzDecoder::new(File::open(folder.join(ARCHIVE))?)).entries()? {
        let entry = entry?;
        let name = entry.path()?.file_name().context("no name")?.to_string_lossy().into_owned();
        files.insert(name, io::read_to_string(entry)?);
    }
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_archive_has_no_secrets_or_rows_and_is_written_without_a_quorum_too() -> Result<()> {
    let config = ClusterConfig { partitions: 2, ..ClusterConfig::default() };
    let ((mut cluster, client), folder) = (Cluster::start_with(config).await?.with_client()?, tempfile::tempdir()?);
    let folder = folder.path();
    for sql in [
        "CREATE TABLE people (name VARCHAR PRIMARY KEY, pin BIGINT DEFAULT 918273645, mood ENUM('planted mood'), \
         note VARCHAR DEFAULT 'planted default' CHECK (note <> 'planted check'))",
        "COMMENT ON TABLE people IS 'planted comment'",
        "CREATE VIEW some_people AS SELECT name /* planted remark */ FROM people WHERE note = 'planted filter'",
        "INSERT INTO people (name) VALUES ('planted row')",
        "CREATE USER ann PASSWORD 'planted password'",
    ] {
        client.bytes(&SqlRequest::new(sql), media::JSON).await?;
    }
    let created = rows(&client, "CREATE TOKEN laptop FOR ann").await?;
    let token = created[0][0].as_str().context("no token")?.to_lowercase();
    client.put("planted/key", "planted value", KeyIs::Anything).await?;
    let added = raftduck(&cluster, folder, &["queue", "add", "mails", "\"planted payload\""])?;
    ensure!(added.status.success(), "{added:?}");
    for sql in [
        "INSERT INTO people (name) VALUES ('planted row')",
        "SELECT name::INTEGER FROM people",
        "SELECT error(name) FROM people",
        "SELECT pin * pin * pin FROM people",
        "SELECT 1 FROM people WHERE name = \"planted name\"",
        "CREATE USER bob PASWORD planted",
        "COPY people FROM 's3://ann:planted@bucket/file'",
        "INSERT INTO people (name) VALUES ('O'Planted planted')",
    ] {
        ensure!(client.bytes(&SqlRequest::new(sql), media::JSON).await.is_err(), "{sql}");
    }
    let last = "FROM raftduck.query_log WHERE sql LIKE 'INSERT%Planted planted%'";
    let is_logged = async || rows(&client, last).await.ok().filter(|found| found.get(0).is_some());
    wait::until("the query log", TIMEOUT, is_logged).await?;

    let output = raftduck(&cluster, folder, &["diagnose", ARCHIVE, "--part-timeout", "60"])?;
    let (printed, files) = (String::from_utf8(output.stdout)?, unpack(folder)?);
    ensure!(output.status.success() && !printed.contains("MISSING"), "{printed}");
    for (name, text) in &files {
        ensure!(name == "README.txt" || printed.contains(name), "{name} is not in {printed}");
        for secret in MARKS.into_iter().chain([token.as_str(), launch::TOKEN, launch::CLUSTER_TOKEN]) {
            ensure!(!text.to_lowercase().contains(secret), "{name} has {secret}: {text}");
        }
    }
    for (name, expected) in [
        ("schema.sql", "pin BIGINT DEFAULT ?"),
        ("errors.json", "duplicate_key"),
        ("errors.json", "SELECT name::INTEGER FROM people"),
        ("table_sizes.json", "\"people\""),
        ("queues.json", "\"mails\""),
        ("settings.json", "statement_timeout"),
    ] {
        ensure!(files[name].contains(expected), "{name} lacks {expected}: {}", files[name]);
    }

    let before = fs::read(folder.join(ARCHIVE))?;
    for args in [&["diagnose", ARCHIVE][..], &["diagnose", ARCHIVE, "--overwrite", "--token", "wrong"]] {
        ensure!(!raftduck(&cluster, folder, args)?.status.success() && fs::read(folder.join(ARCHIVE))? == before);
    }

    for worker in [1, 2] {
        cluster.process(Role::Worker(worker))?.kill()?;
    }
    let output = raftduck(&cluster, folder, &["diagnose", ARCHIVE, "--overwrite", "--part-timeout", "1"])?;
    let files = unpack(folder)?;
    ensure!(output.status.success() && files.contains_key("gateway.json"), "{output:?}");
    ensure!(files["README.txt"].contains("MISSING"), "{}", files["README.txt"]);
    Ok(())
}
