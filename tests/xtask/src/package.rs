//! Packs the programs into one archive: `bin/`, DuckDB's library in `lib/`, where the programs look for it, and the
//! licence.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::run::{CommandLine, cache, cargo, program_path, root, target_folder, triple};

const PROGRAMS: [&str; 2] = ["raftduck", "raftduck-operator"];
/// Other files in the archive.
const TEXTS: [&str; 2] = ["LICENSE", "README.md"];

/// Writes `raftduck-VERSION-TARGET.tar.gz` and its SHA-256 into the target folder's `package/`.
pub(crate) fn package() -> Result<()> {
    let build = ["build", "--release", "--locked", "--workspace", "--bins"];
    // Programs for other machines must not look for libraries in a directory of this one.
    let messages =
        cargo(build).env("RAFTDUCK_LIB_HOME", "").args(["--message-format", "json-render-diagnostics"]).output()?;
    let library =
        library_folder(&messages).context("the build script of raftduck-duckdb names no folder of DuckDB's library")?;
    let name = format!("raftduck-{}-{}", env!("CARGO_PKG_VERSION"), triple()?);
    let package = target_folder().join("package");
    let folder = package.join(&name);
    if folder.exists() {
        fs::remove_dir_all(&folder).context("removing an older package")?;
    }
    for part in ["bin", "lib"] {
        fs::create_dir_all(folder.join(part)).context("making the package's folders")?;
    }
    let mut binaries = Vec::new();
    for program in PROGRAMS {
        binaries.push(copy(&program_path(program), &folder.join("bin"))?);
    }
    for file in fs::read_dir(&library).context("listing DuckDB's library")? {
        let file = file.context("listing DuckDB's library")?;
        // Skips the symbolic link that only the linker uses.
        if file.file_type().context("looking at DuckDB's library")?.is_file() {
            binaries.push(copy(&file.path(), &folder.join("lib"))?);
        }
    }
    // A quarter of their size is function names. On macOS, removing these would invalidate the signatures.
    if cfg!(target_os = "linux") {
        CommandLine::new("strip").args(&binaries).run()?;
    }
    for text in TEXTS {
        copy(&root().join(text), &folder)?;
    }
    let archive = format!("{name}.tar.gz");
    // With these options, the same files always give the same archive.
    let same = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--mode=a+rX"];
    let path = package.join(&archive);
    CommandLine::new("tar").args(same).arg("-czf", &path).arg("-C", &package).args([&name]).run()?;
    let sum = CommandLine::new("sha256sum").current_dir(&package).args([&archive]).output()?;
    fs::write(package.join(format!("{archive}.sha256")), &sum).context("writing the checksum")?;
    fs::remove_dir_all(&folder).context("removing the package's folder")?;
    println!("{}\n{}", path.display(), sum.trim());
    Ok(())
}

/// Tests compose.yaml and the image's size. The programs are optimised as in the Dockerfile, since those of a
/// developer's build are much larger.
pub(crate) fn compose() -> Result<()> {
    let target = cache("image")?;
    cargo(["build", "--release", "--locked", "--package", "raftduck", "--package", "raftduck-operator"])
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_PROFILE_RELEASE_LTO", "thin")
        .run()?;
    CommandLine::new("tests/e2e/compose").env("CARGO_TARGET_DIR", target).run()
}

/// Finds the library's folder in cargo's message about the build script of raftduck-duckdb.
fn library_folder(messages: &str) -> Option<PathBuf> {
    let message =
        messages.lines().find(|line| line.contains("build-script-executed") && line.contains("raftduck-duckdb"))?;
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let paths = message.get("linked_paths")?.as_array()?.iter().filter_map(|path| path.as_str());
    let mut folders = paths.filter_map(|path| path.strip_prefix("native=")).map(PathBuf::from);
    folders.find(|folder| ["libduckdb.so", "libduckdb.dylib"].iter().any(|name| folder.join(name).exists()))
}

fn copy(file: &Path, folder: &Path) -> Result<PathBuf> {
    ensure!(file.is_file(), "{} is not there", file.display());
    let name = file.file_name().context("a file without a name")?;
    let copy = folder.join(name);
    fs::copy(file, &copy).with_context(|| format!("copying {}", file.display()))?;
    Ok(copy)
}
