//! The line editor: several lines, history, colours, and completion of keywords, tables and columns.

use std::borrow::Cow;
use std::sync::Arc;

use parking_lot::RwLock;
use raftduck_model::ident;
use raftduck_sql::token::{Kind, tokens};
use raftduck_wire::http::TablesAnswer;
use reedline::{
    Color, ColumnarMenu, Completer, CompletionResult, Emacs, FileBackedHistory, Highlighter, KeyCode, KeyModifiers,
    MenuBuilder, Prompt, PromptEditMode, PromptHistorySearch, Reedline, ReedlineEvent, ReedlineMenu, Span, StyledText,
    Suggestion, ValidationResult, Validator, default_emacs_keybindings,
};

use super::history::Redacting;
use super::split;
use crate::client::state;

const HISTORY_STATEMENTS: usize = 10_000;
const MENU: &str = "completion";

/// Names of tables and columns for completion. The prompt updates them.
#[derive(Clone, Default)]
pub(super) struct CompletionNames(Arc<RwLock<Vec<String>>>);

impl CompletionNames {
    pub(super) fn set(&self, TablesAnswer { tables, views, schemas }: &TablesAnswer) {
        let relations = tables.iter().map(|table| (&table.name, &table.columns));
        let mut names: Vec<&str> = schemas.iter().map(String::as_str).collect();
        for (name, columns) in relations.chain(views.iter().map(|view| (&view.name, &view.columns))) {
            let qualified = name.split_once('.').filter(|(schema, _)| schemas.iter().any(|known| known == schema));
            names.push(qualified.map_or(name, |(_, name)| name));
            names.extend(columns.iter().map(|column| column.name.as_str()));
        }
        let mut names: Vec<String> = names.into_iter().map(|name| ident::quote(name).into_owned()).collect();
        names.sort_unstable();
        names.dedup();
        *self.0.write() = names;
    }
}

/// An editor with the user's history.
pub(super) fn editor(names: CompletionNames) -> Reedline {
    let mut keys = default_emacs_keybindings();
    let complete = ReedlineEvent::UntilFound(vec![ReedlineEvent::Menu(MENU.to_owned()), ReedlineEvent::MenuNext]);
    keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, complete);
    // With an open menu, Enter would choose a suggestion. So the menu closes at the end of the word for which it was
    // opened.
    let menu = ColumnarMenu::default().with_name(MENU).with_word_chars("_\"");
    let mut editor = Reedline::create()
        // So a tab within pasted text does not start completion.
        .use_bracketed_paste(true)
        .with_edit_mode(Box::new(Emacs::new(keys)))
        .with_completer(Box::new(SqlCompleter(names)))
        .with_partial_completions(true)
        .with_quick_completions(true)
        .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
        .with_highlighter(Box::new(SqlHighlighter))
        .with_validator(Box::new(StatementValidator));
    match history() {
        Ok(history) => editor = editor.with_history(Box::new(Redacting(history))),
        Err(error) => eprint_line!("no history is kept: {error}"),
    }
    editor
}

fn history() -> anyhow::Result<FileBackedHistory> {
    let folder = state::folder()?;
    state::create_private_folder(&folder)?;
    Ok(FileBackedHistory::with_file(HISTORY_STATEMENTS, folder.join("history"))?)
}

struct SqlCompleter(CompletionNames);

impl Completer for SqlCompleter {
    fn complete(&mut self, line: &str, pos: usize) -> CompletionResult {
        let before = line.get(..pos).unwrap_or(line);
        let start = before
            .rfind(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | '"')))
            .map_or(0, |at| at + before.get(at..).and_then(|rest| rest.chars().next()).map_or(1, char::len_utf8));
        let typed = before.get(start..).unwrap_or_default();
        CompletionResult::fresh(suggest(typed, &self.0.0.read(), Span::new(start, pos)))
    }
}

/// Suggests names first, then keywords in the case in which the word was begun.
fn suggest(typed: &str, names: &[String], span: Span) -> Vec<Suggestion> {
    if typed.is_empty() {
        return Vec::new();
    }
    let begins = |word: &str| {
        let word = word.trim_start_matches('"').chars().flat_map(char::to_lowercase);
        let mut word = word.peekable();
        typed.trim_start_matches('"').chars().flat_map(char::to_lowercase).all(|c| word.next_if_eq(&c).is_some())
    };
    let lower = typed.chars().next().is_some_and(char::is_lowercase);
    let keywords = ident::KEYWORDS.iter().map(|word| if lower { (*word).to_owned() } else { word.to_uppercase() });
    let words = names.iter().cloned().chain(keywords).filter(|word| begins(word));
    words.map(|value| Suggestion { value, span, append_whitespace: true, ..Suggestion::default() }).collect()
}

struct SqlHighlighter;

impl Highlighter for SqlHighlighter {
    fn highlight(&self, line: &str, _cursor: usize) -> StyledText {
        let mut text = StyledText::new();
        for token in tokens(line) {
            let style = match token.kind {
                Kind::Word if ident::is_keyword(token.text) => Color::Cyan.bold(),
                Kind::Text => Color::Green.normal(),
                Kind::Number | Kind::Parameter => Color::Yellow.normal(),
                Kind::Blank => Color::DarkGray.normal(),
                Kind::Unclosed => Color::Red.normal(),
                Kind::Word | Kind::Quoted | Kind::Symbol => Color::Default.normal(),
            };
            text.push((style, token.text.to_owned()));
        }
        text
    }
}

struct StatementValidator;

impl Validator for StatementValidator {
    fn validate(&self, line: &str) -> ValidationResult {
        if split::is_complete(line) { ValidationResult::Complete } else { ValidationResult::Incomplete }
    }
}

/// The prompt `raftduck>`, and `…` before each further line.
pub(super) struct ShellPrompt;

impl Prompt for ShellPrompt {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        "raftduck".into()
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        "".into()
    }

    fn render_prompt_indicator(&self, _: PromptEditMode) -> Cow<'_, str> {
        "> ".into()
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        "       … ".into()
    }

    fn render_prompt_history_search_indicator(&self, search: PromptHistorySearch) -> Cow<'_, str> {
        format!("(history: {}) ", search.term).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(line: &str) -> Vec<String> {
        let names =
            CompletionNames(Arc::new(RwLock::new(vec!["flights".into(), "\"Flug Nr\"".into(), "carrier".into()])));
        let result = SqlCompleter(names).complete(line, line.len());
        let mut values: Vec<_> = result.suggestions().iter().map(|found| found.value.clone()).collect();
        values.truncate(3);
        values
    }

    #[test]
    fn names_come_before_keywords_in_the_typed_case() {
        assert_eq!(offered("SELECT carr"), ["carrier"]);
        assert_eq!(offered("select fl"), ["flights", "\"Flug Nr\"", "float"]);
        assert_eq!(offered("SEL"), ["SELECT"]);
        assert_eq!(offered("SELECT max(carr"), ["carrier"]);
        assert!(offered("SELECT ").is_empty());
    }
}
