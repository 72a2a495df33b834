//! Tells people how their files are read.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use raftduck_formats::{Content, Input, MemoryReserver, PREVIEW_ROWS, ReadOptions, preview};
use raftduck_terminal::{cells, escape_chars, new_table};

use super::chunk::Chunk;
use super::plan::Plan;
use crate::client::shell::rows;

/// Prints notes, each only for the first file that has it.
#[derive(Default)]
pub(super) struct Notes(Mutex<HashSet<String>>);

impl Notes {
    pub(super) fn tell(&self, file: &str, notes: &[String]) {
        for note in notes.iter().filter(|note| self.0.lock().insert((*note).clone())) {
            eprint_line!("{}", escape_chars(&format!("{file}: {}", with_flags(note)), char::is_control));
        }
    }

    pub(super) fn tell_plan(&self, plan: &Plan) {
        plan.parts.iter().for_each(|part| self.tell(&part.name(), &part.found.notes));
        self.tell(&plan.table.name, &plan.notes);
    }
}

/// An option as it is typed in a shell.
fn flag(name: &str, value: &str) -> String {
    let is_bare = value.contains(char::is_alphanumeric)
        && value.chars().all(|next| next.is_alphanumeric() || "-_.,/=%:+".contains(next));
    let name = name.replace('_', "-");
    match value {
        "true" | "false" => format!("--{name}={value}"),
        _ if is_bare => format!("--{name} {value}"),
        _ => format!("--{name} '{}'", value.replace('\'', r"'\''")),
    }
}

/// A message with flags in place of the options that it names as `name=value`.
pub(super) fn with_flags(message: &str) -> String {
    let translate = |part: &str| match part.split_once('=') {
        Some((name, value)) if ReadOptions::ALL.iter().any(|(known, _)| *known == name) => flag(name, value),
        _ => part.to_owned(),
    };
    message.split('`').map(translate).collect::<Vec<_>>().join("`")
}

/// Prints each file's dialect, the columns and the first rows.
///
/// # Errors
/// If the table would refuse the first rows of a file.
pub(super) fn dry_run(plan: Plan, is_new: bool) -> anyhow::Result<()> {
    let line = |text: String| raftduck_terminal::print(escape_chars(&text, char::is_control) + "\n");
    let (room, mut first_rows): (MemoryReserver, _) = (Arc::new(|_| Ok(())), Vec::new());
    for mut part in plan.parts {
        let sheet = part.file.sheet.as_ref().map(|sheet| format!(", sheet {sheet:?}")).unwrap_or_default();
        let count = part.found.rows.map(|count| format!(", {}", rows(count))).unwrap_or_default();
        line(format!("{}: {}{sheet}{count}", part.name(), part.found.format_name(&part.file)))?;
        let flags: Vec<_> = part.found.dialect(&part.file).iter().map(|(name, value)| flag(name, value)).collect();
        let notes = part.found.notes.iter().map(|note| with_flags(note));
        (!flags.is_empty())
            .then(|| flags.join(" "))
            .into_iter()
            .chain(notes)
            .try_for_each(|text| line(format!("  {text}")))?;
        let input = if part.file.content == Content::Text {
            part.file.input.clone()
        } else if let Some(Chunk::Batch { batch, .. }) = part.source(|_| ())?.next()? {
            Input::Memory(raftduck_terminal::encode_ipc(&batch.slice(0, batch.num_rows().min(PREVIEW_ROWS)))?)
        } else {
            continue;
        };
        first_rows.extend(preview(&input, &part.found, &plan.table, &room).with_context(|| part.name())?);
        first_rows.truncate(PREVIEW_ROWS);
    }
    line(format!(
        "{} {}; nothing was written",
        plan.table.name,
        if is_new { "would be a new table" } else { "exists" }
    ))?;
    plan.notes.iter().try_for_each(|note| line(format!("  {}", with_flags(note))))?;
    let head = plan.table.columns.iter().map(|column| cells([&column.name, &column.kind.to_string()]).join("\n"));
    let mut table = new_table(head.collect::<Vec<_>>());
    table.add_rows(first_rows.iter().map(|row| cells(row.iter().map(|value| value.as_deref().unwrap_or("NULL")))));
    raftduck_terminal::print(format!("{table}\n"))
}
