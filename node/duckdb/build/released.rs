//! Fetches DuckDB's released library from the packages that contain it, with pip or Maven.
//!
//! `libduckdb-sys` 1.20001.0 has bindings for DuckDB 2.0.1, whose C interface and files are those of 2.0.0. The Python
//! client has 2.0.1. In 2.0.0, a thread that waits for others keeps a core busy, which took two fifths of the processor
//! time of loading rows. A pin is the SHA-256 of the library file in the package.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use sha2::{Digest, Sha256};

use crate::Library;
use crate::run::run;

/// The time limit of one command: the packages have 25 to 80 MB.
const TIME_LIMIT: Duration = Duration::from_secs(300);
/// DuckDB's Python client.
const PYPI: &str = "duckdb==2.0.1";
/// DuckDB's Java client, for which there is no 2.0.1 yet.
const MAVEN: &str = "org.duckdb:duckdb_jdbc:2.0.0.1";

/// The names and checksums of one platform's library.
struct Platform {
    target: &'static str,
    /// Its name in the Java client's package, and its pin.
    java: (&'static str, &'static str),
    /// The platform tag of the wheel for Python 3.11, the library's name there, and its pin. On macOS, it is a bundle,
    /// which cannot be linked.
    python: Option<(&'static str, &'static str, &'static str)>,
}

const PLATFORMS: [Platform; 3] = [
    Platform {
        target: "x86_64-unknown-linux-gnu",
        java: ("libduckdb_java.so_linux_amd64", "001983f177ea4e6e4e19a58e77417411d0c2924d0cbbd01f3e901a9f3d2f37c7"),
        python: Some((
            "manylinux_2_28_x86_64",
            "_duckdb.cpython-311-x86_64-linux-gnu.so",
            "3270c56da433a436df12f6534d4650199b7586776da1e4c0c4a546e8b268d8e0",
        )),
    },
    Platform {
        target: "aarch64-unknown-linux-gnu",
        java: ("libduckdb_java.so_linux_arm64", "3b69506543e9d64fffb80402cdab8c9d6e527003909e5dfa15b0f00a144d45df"),
        python: Some((
            "manylinux_2_28_aarch64",
            "_duckdb.cpython-311-aarch64-linux-gnu.so",
            "30d7d55124fc7ef674b74763954a40a21ec32091b63370b7e1e1e1e5ef12ea79",
        )),
    },
    Platform {
        target: "aarch64-apple-darwin",
        java: ("libduckdb_java.so_macos_arm64", "62ece55e67c3a0375cd44a20c072387dd94e557a4faebf52bcb6ced0f686f420"),
        python: None,
    },
];

/// Returns the library for this target, or why no source provided it.
pub(crate) fn library(out: &Path, target: &str) -> Result<Library, String> {
    let Some(platform) = PLATFORMS.iter().find(|platform| platform.target == target) else {
        return Err(format!("there is none for {target}"));
    };
    let pypi = from_pypi(platform, out).map(|folder| Library { folder, version: "2.0.1", is_wrapped: true });
    pypi.or_else(|pypi| match from_maven(platform, out) {
        Ok(folder) => Ok(Library { folder, version: "2.0.0", is_wrapped: false }),
        Err(maven) => Err(format!("PyPI: {pypi:#}; Maven: {maven:#}")),
    })
}

fn from_maven(platform: &Platform, out: &Path) -> Result<PathBuf> {
    let (name, pin) = platform.java;
    let folder = out.join("released-java");
    if check(&folder.join(name), pin).is_err() {
        let to = new_folder(&folder)?;
        // Maven writes marker files beside what it unpacks, so it gets a folder of its own.
        let work = to.join("work");
        fs::create_dir(&work).context("making a folder")?;
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "dependency:unpack"]).arg(format!("-Dartifact={MAVEN}"));
        maven.arg(format!("-Dmdep.unpack.includes={name}")).arg(format!("-DoutputDirectory={}", work.display()));
        run(maven.current_dir(&work), TIME_LIMIT)?;
        check(&work.join(name), pin)?;
        fs::rename(work.join(name), to.join(name)).context("moving the library")?;
        fs::remove_dir_all(&work).context("removing Maven's folder")?;
        link_name(&to, name, platform)?;
        replace(&to, &folder)?;
    }
    Ok(folder)
}

fn from_pypi(platform: &Platform, out: &Path) -> Result<PathBuf> {
    let (tag, name, pin) = platform.python.context("the Python client's library cannot be linked here")?;
    let folder = out.join("released-python");
    let library = folder.join("libduckdb.so");
    if check(&library, pin).is_err() {
        let to = new_folder(&folder)?;
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "download", "--quiet", "--disable-pip-version-check", "--no-deps"]);
        pip.args(["--only-binary", ":all:", "--implementation", "cp", "--python-version", "3.11", "--abi", "cp311"]);
        pip.args(["--platform", tag, "--dest"]).arg(&to).arg(PYPI);
        run(&mut pip, TIME_LIMIT)?;
        let wheel = only_file(&to)?;
        run(Command::new("python3").args(["-m", "zipfile", "-e"]).arg(&wheel).arg(to.join("wheel")), TIME_LIMIT)?;
        let unpacked = to.join("wheel").join(name);
        check(&unpacked, pin)?;
        fs::rename(&unpacked, to.join("libduckdb.so")).context("moving the library")?;
        fs::remove_dir_all(to.join("wheel")).and_then(|()| fs::remove_file(&wheel)).context("removing the wheel")?;
        replace(&to, &folder)?;
    }
    stand_in_for_python(&library, out)?;
    Ok(folder)
}

/// Defines empty symbols for the names that the Python client's library expects from Python. Only its own Python
/// functions use them, which are never called here.
fn stand_in_for_python(library: &Path, out: &Path) -> Result<()> {
    let bytes = fs::read(library).context("reading the library")?;
    let names =
        bytes.split(|byte| *byte == 0).filter(|name| python_name(name)).filter_map(|name| str::from_utf8(name).ok());
    let lines: BTreeSet<String> = names.map(|name| format!("char {name}[64];\n")).collect();
    let file = out.join("python.c");
    fs::write(&file, String::from_iter(lines)).context("writing the stand-in for Python")?;
    cc::Build::new().file(&file).warnings(false).cargo_metadata(false).try_compile("raftduck_python")?;
    println!("cargo::rustc-link-search=native={}", out.display());
    // The whole archive: only a library refers to these symbols, so a linker would leave them out.
    println!("cargo::rustc-link-lib=static:+whole-archive=raftduck_python");
    Ok(())
}

/// Whether this symbol name of the library is one of Python's C interface.
fn python_name(name: &[u8]) -> bool {
    let rest = name.strip_prefix(b"_").unwrap_or(name);
    let Some(rest) = rest.strip_prefix(b"Py") else { return false };
    !rest.is_empty()
        && rest.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
        && !rest.starts_with(b"Init_")
}

fn check(file: &Path, pin: &str) -> Result<()> {
    let bytes = fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    let sum: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    ensure!(sum == pin, "the SHA-256 of {} is {sum} instead of {pin}", file.display());
    Ok(())
}

/// Creates a link with the name that the linker looks for. Programs load the library by the name that is written in it.
fn link_name(folder: &Path, name: &str, platform: &Platform) -> Result<()> {
    let link = if platform.target.ends_with("apple-darwin") { "libduckdb.dylib" } else { "libduckdb.so" };
    std::os::unix::fs::symlink(name, folder.join(link)).context("naming the library for the linker")
}

fn new_folder(folder: &Path) -> Result<PathBuf> {
    let new = folder.with_extension("new");
    if new.exists() {
        fs::remove_dir_all(&new).context("removing what an interrupted build left")?;
    }
    fs::create_dir_all(&new).context("making a folder")?;
    Ok(new)
}

fn replace(new: &Path, folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).context("removing an old library")?;
    }
    fs::rename(new, folder).context("putting the library in its place")
}

fn only_file(folder: &Path) -> Result<PathBuf> {
    let mut files = fs::read_dir(folder).context("listing what pip fetched")?;
    match (files.next(), files.next()) {
        (Some(file), None) => Ok(file.context("listing what pip fetched")?.path()),
        _ => bail!("pip did not fetch exactly one file"),
    }
}
