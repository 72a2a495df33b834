//! Tells `raftduck` where to look for DuckDB's library, in this order:
//!
//! 1. Where the build script of `raftduck-duckdb` left it, for the program in the target directory.
//! 2. In a copy under `$CARGO_HOME/lib/raftduck`. `cargo install` keeps nothing but the program, and a build script
//!    cannot learn where that goes. `RAFTDUCK_LIB_HOME` names another directory, or none if it is empty.
//! 3. In `../lib`, for the archive and the image.

use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RAFTDUCK_LIB_HOME");
    let apple = env::var("CARGO_CFG_TARGET_VENDOR").is_ok_and(|vendor| vendor == "apple");
    let origin = Path::new(if apple { "@executable_path" } else { "$ORIGIN" });
    if let Some(library) = env::var_os("DEP_RAFTDUCK_DUCKDB_FOLDER").map(PathBuf::from) {
        let built = env::var_os("OUT_DIR").and_then(|out| beside_the_program(&library, out.as_ref()));
        search(&built.map_or_else(|| library.clone(), |built| origin.join(built)));
        // The user's own library stays where it is.
        if let Some(home) = library_home().filter(|_| env::var_os("DUCKDB_LIB_DIR").is_none()) {
            match install(&library, &home) {
                Ok(copy) => search(&copy),
                Err(error) => println!(
                    "cargo::warning=cannot copy DuckDB's library to {} ({error}), so `cargo install` gives a program \
                     that does not start: set RAFTDUCK_LIB_HOME to a writable directory",
                    home.display()
                ),
            }
        }
    }
    search(&origin.join("../lib"));
}

fn search(directory: &Path) {
    println!("cargo::rustc-link-arg-bins=-Wl,-rpath,{}", directory.display());
}

fn library_home() -> Option<PathBuf> {
    match env::var_os("RAFTDUCK_LIB_HOME") {
        // An empty path has no absolute form.
        Some(home) => std::path::absolute(home).ok(),
        None => env::var_os("CARGO_HOME").map(|cargo| Path::new(&cargo).join("lib/raftduck")),
    }
}

/// Copies the library to a directory that is named after its content, so that no build changes an installed program.
fn install(built: &Path, home: &Path) -> io::Result<PathBuf> {
    // The linker's name may be a link to the one by which programs load it.
    let library =
        fs::canonicalize(built.join("libduckdb.so")).or_else(|_| fs::canonicalize(built.join("libduckdb.dylib")))?;
    let mut digest = DefaultHasher::new();
    digest.write(&fs::read(&library)?);
    let directory = home.join(format!("duckdb-{:016x}", digest.finish()));
    let copy = directory.join(library.file_name().ok_or(io::ErrorKind::InvalidFilename)?);
    if !copy.exists() {
        fs::create_dir_all(&directory)?;
        let partial = directory.join(format!("partial-{}", process::id()));
        fs::copy(&library, &partial)?;
        fs::rename(partial, copy)?;
    }
    Ok(directory)
}

/// The library's folder as seen from the program, where both are in cargo's folder of the profile, which may move.
fn beside_the_program(library: &Path, out: &Path) -> Option<PathBuf> {
    let profile = out.ancestors().find(|folder| folder.join("build").is_dir())?;
    library.strip_prefix(profile).ok().map(PathBuf::from)
}
