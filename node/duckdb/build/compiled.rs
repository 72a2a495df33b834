//! Compiles DuckDB from the sources in `libduckdb-sys`, as the crate's feature `bundled` does, and links it into one
//! shared library.
//!
//! A cargo feature cannot depend on whether a download works, so this runs another cargo that builds the crate with
//! that feature.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::Library;
use crate::run::run;

/// The crate with the sources, in the version of the workspace's Cargo.lock.
const CRATE: &str = r#"libduckdb-sys = { version = "=1.20001.0", default-features = false, features = ["capi-v1", "json", "parquet"] }"#;
/// The version of these sources.
const VERSION: &str = "2.0.1";
/// Much more than the compilation takes on one slow core.
const TIME_LIMIT: Duration = Duration::from_secs(6 * 3600);

/// Compiles the library.
pub(crate) fn library(out: &Path, target: &str) -> Result<Library> {
    // Each version has a folder of its own: `archive_folder` could find the archives of another one.
    let project = out.join(format!("compiled-{VERSION}"));
    fs::create_dir_all(&project).context("making a folder")?;
    let manifest = format!(
        "[package]\nname = \"duckdb-compiled\"\nversion = \"0.0.0\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\n{CRATE}\n[workspace]\n"
    );
    write_if_changed(&project.join("Cargo.toml"), &manifest)?;
    write_if_changed(&project.join("lib.rs"), "")?;
    let mut cargo = Command::new(env::var_os("CARGO").context("cargo does not name itself")?);
    cargo.args(["build", "--release", "--target", target]).current_dir(&project);
    // Variables that cargo sets for this build script must not reach the other cargo.
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        let ours = ["CARGO_CFG_", "CARGO_ENCODED_", "CARGO_FEATURE_", "CARGO_MANIFEST_", "CARGO_PKG_", "DEP_"];
        let ours = ours.iter().any(|prefix| name.starts_with(prefix));
        if ours
            || ["OUT_DIR", "TARGET", "HOST", "PROFILE", "OPT_LEVEL", "DEBUG", "RUSTC", "RUSTC_WORKSPACE_WRAPPER"]
                .contains(&&*name)
        {
            cargo.env_remove(name);
        }
    }
    cargo.env("CARGO_TARGET_DIR", project.join("target"));
    run(&mut cargo, TIME_LIMIT).context("compiling DuckDB")?;

    let folder = project.join("lib");
    fs::create_dir_all(&folder).context("making a folder")?;
    link_shared_library(&archive_folder(&project.join("target").join(target).join("release/build"))?, &folder, target)?;
    Ok(Library { folder, version: VERSION, is_wrapped: false })
}

/// The folder in which `libduckdb-sys` left its archives.
fn archive_folder(builds: &Path) -> Result<PathBuf> {
    let entries = fs::read_dir(builds).context("listing what was compiled")?.flatten();
    let mut folders =
        entries.map(|entry| entry.path().join("out")).filter(|folder| folder.join("libduckdb.a").is_file());
    folders.next().context("libduckdb-sys left no libduckdb.a")
}

fn link_shared_library(built: &Path, folder: &Path, target: &str) -> Result<()> {
    let mut compiler = cc::Build::new().cpp(true).cargo_metadata(false).try_get_compiler()?.to_command();
    let archives = ["libduckdb.a", "libduckdb_static_extension_autoregister.a"].map(|name| built.join(name));
    ensure!(archives.iter().all(|archive| archive.is_file()), "{} lacks an archive", built.display());
    if target.ends_with("apple-darwin") {
        compiler
            .args(["-dynamiclib", "-install_name", "@rpath/libduckdb.dylib", "-o"])
            .arg(folder.join("libduckdb.dylib"));
        for archive in &archives {
            compiler.arg(format!("-Wl,-force_load,{}", archive.display()));
        }
    } else {
        compiler.args(["-shared", "-Wl,-soname,libduckdb.so", "-Wl,-Bsymbolic", "-o"]).arg(folder.join("libduckdb.so"));
        compiler.arg("-Wl,--whole-archive").args(&archives).args(["-Wl,--no-whole-archive", "-ldl", "-lpthread"]);
    }
    run(&mut compiler, TIME_LIMIT).context("linking DuckDB")
}

/// Writes a file only if its text differs, so that cargo does not build again.
fn write_if_changed(file: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(file).is_ok_and(|there| there == text) {
        return Ok(());
    }
    fs::write(file, text).with_context(|| format!("writing {}", file.display()))
}
