//! Provides the DuckDB library that the workspace's programs link.
//!
//! `libduckdb-sys`, without its feature `bundled`, only asks the linker for `-lduckdb`. This script puts a library of
//! that name into `OUT_DIR` and tells the linker where it is. Every program that links DuckDB depends on this package,
//! so the script ends before the first of them is linked. It tries these in order:
//!
//! 1. `DUCKDB_LIB_DIR`, if it is set: the library there, which `libduckdb-sys` handles by itself.
//! 2. DuckDB's released library, from the packages of DuckDB's Python and Java clients (`released.rs`). Its SHA-256 is
//!    checked against the one written there. This takes seconds.
//! 3. DuckDB compiled from the sources in `libduckdb-sys` (`compiled.rs`). This takes 40 minutes on two cores.
//!
//! With `RAFTDUCK_DUCKDB=released`, the script fails if there is no released library. With `RAFTDUCK_DUCKDB=compiled`,
//! it always compiles.

mod compiled;
mod released;
mod run;

use std::env;
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// The folder of the library, for build scripts of packages that link it (`DEP_RAFTDUCK_DUCKDB_FOLDER`).
const FOLDER: &str = "FOLDER";

/// The variable with the library's version, for the package itself.
const VERSION: &str = "RAFTDUCK_DUCKDB_VERSION";

/// DuckDB's library, in a folder that contains no other.
struct Library {
    folder: PathBuf,
    version: &'static str,
    /// Whether `wait_for_task.c` and `allocator.rs` in `src/hooks` were written for it.
    is_wrapped: bool,
}

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-changed=src/hooks");
    println!("cargo::rerun-if-env-changed=DUCKDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=RAFTDUCK_DUCKDB");
    println!("cargo::rustc-check-cfg=cfg(wrapped_library)");
    // The whole archive: only DuckDB's library refers to it, so a linker would leave it out.
    cc::Build::new()
        .file("src/hooks/jemalloc.c")
        .link_lib_modifier("+whole-archive")
        .try_compile("raftduck_jemalloc")?;
    if let Some(folder) = env::var_os("DUCKDB_LIB_DIR") {
        println!("cargo::metadata={FOLDER}={}", Path::new(&folder).display());
        println!("cargo::rustc-env={VERSION}=2.0.x");
        return Ok(());
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").context("cargo gives no OUT_DIR")?);
    let target = env::var("TARGET").context("cargo gives no TARGET")?;
    let Library { folder, version, is_wrapped } = match env::var("RAFTDUCK_DUCKDB").as_deref() {
        Ok("compiled") => compiled::library(&out, &target)?,
        Ok("released") => released::library(&out, &target).map_err(|reasons| {
            anyhow::anyhow!(
                "DuckDB's released library is not available: {reasons}. Without RAFTDUCK_DUCKDB=released it is compiled"
            )
        })?,
        Ok(other) if !other.is_empty() => {
            bail!("RAFTDUCK_DUCKDB is `{other}`: set it to released, compiled or nothing")
        }
        _ => match released::library(&out, &target) {
            Ok(library) => library,
            Err(reasons) => {
                notify(format_args!(
                    "DuckDB's released library is not available ({reasons}): compiling DuckDB, once, which takes about \
                     40 minutes on two cores and 4 GB of disk"
                ));
                compiled::library(&out, &target)?
            }
        },
    };
    if is_wrapped {
        println!("cargo::rustc-cfg=wrapped_library");
        let mut wrapper = cc::Build::new();
        // DuckDB's exceptions pass through it.
        wrapper.file("src/hooks/wait_for_task.c").flag("-fexceptions");
        wrapper.link_lib_modifier("+whole-archive").try_compile("raftduck_wait_for_task")?;
    }
    println!("cargo::rustc-link-search=native={}", folder.display());
    println!("cargo::metadata={FOLDER}={}", folder.display());
    println!("cargo::rustc-env={VERSION}={version}");
    Ok(())
}

/// Shows a message to the user at once. Cargo shows a warning only when the script has ended, so the message also goes
/// to the terminal.
fn notify(text: impl Display) {
    if let Ok(mut terminal) = std::fs::File::options().write(true).open("/dev/tty") {
        let _ = writeln!(terminal, "\r\nraftduck: {text}\r");
    }
    println!("cargo::warning={text}");
}
