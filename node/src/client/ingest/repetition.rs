//! How an interrupted load is repeated without writing any row twice.

use std::path::PathBuf;

use uuid::Uuid;

/// How to repeat a load, as the end of a sentence.
pub(super) struct Repetition {
    pub(super) advice: String,
    /// Whether the same command writes no row twice.
    pub(super) is_safe: bool,
}

impl Repetition {
    /// Also returns the name of the load. Rows of a pipe are recognised only by that. So if there are only pipes, the
    /// load gets a new name, which its errors contain.
    pub(super) fn of(files: &[PathBuf], load: Option<String>) -> (Option<String>, Self) {
        let pipes = files.iter().filter(|file| !file.is_file()).count();
        let is_safe = load.is_some() || pipes == 0;
        let load = load.or_else(|| (pipes > 0 && pipes == files.len()).then(|| Uuid::new_v4().to_string()));
        let advice = match &load {
            _ if is_safe => "retry the command: no row is written twice".to_owned(),
            Some(name) => format!("retry it only with `--load {name}`: otherwise, rows are written twice"),
            None => "retry it without the pipes, whose rows would be written twice".to_owned(),
        };
        (load, Self { advice, is_safe })
    }
}
