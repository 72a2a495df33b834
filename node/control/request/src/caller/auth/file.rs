//! Parses a tokens file.
//!
//! Each line has the form `token role`. Quotas may follow, as in `statements=4 time=30s`, and a scope, as in
//! `tables=orders keys=users/`. A token alone is an admin's. Blank lines and lines that begin with `#` are ignored.
//!
//! Each line counts by itself, so that a mistake in one delays no revocation in another. A line with a mistake grants
//! nothing, not even its earlier rights: it may have been edited to take some away.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use raftduck_model::limits::NAME_BYTES;

use super::{Bearer, Role, Scope, TokenLimits};

/// How many mistakes an error names.
const NAMED_MISTAKES: usize = 5;

/// What is wrong with a line. It never quotes the line, any word of which may be a token.
type Mistake = &'static str;

#[derive(Default)]
pub(super) struct TokensFile {
    /// What is in force.
    grants: Vec<Grant>,
    /// What tokens had before their lines got mistakes. Later versions of those lines are compared with it.
    suspended: Vec<Grant>,
    /// By the number of the line.
    mistakes: BTreeMap<usize, Mistake>,
    is_empty: bool,
}

/// A line that was parsed.
#[derive(Clone)]
struct Grant {
    number: usize,
    text: String,
    token: String,
    bearer: Bearer,
    has_role: bool,
}

impl TokensFile {
    /// `before` is the version in use, if the file is read again. Without `has_other_admin`, a file in which no line is
    /// valid would lock everybody out. Then the tokens that it still names keep what they had.
    pub(super) fn parse(text: &str, before: Option<&Self>, has_other_admin: bool) -> Self {
        let text = text.trim_start_matches('\u{feff}');
        let lines = (1..).zip(text.lines().map(str::trim));
        let lines: Vec<_> = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).collect();
        let mut file = Self { is_empty: lines.is_empty(), ..Self::default() };
        file.parse_lines(&lines);
        if let Some(before) = before {
            file.check_last_line(text.split('\n').count(), before);
        }
        file.check_lines_without_role(before);
        let Some(before) = before else { return file };

        let faulty = lines.iter().filter(|(number, _)| file.mistakes.contains_key(number));
        let faulty: Vec<_> = faulty.map(|(_, line)| first_word(line)).collect();
        let is_named = |grant: &&Grant| faulty.iter().any(|word| resembles(word, &grant.token));
        if file.grants.is_empty() && !has_other_admin {
            let is_blank = text.trim().is_empty();
            file.grants = before.grants.iter().filter(|grant| is_blank || is_named(grant)).cloned().collect();
        }
        let is_suspended = |known: &&Grant| file.grants.iter().all(|grant| grant.token != known.token);
        file.suspended = before.known().filter(is_named).filter(is_suspended).cloned().collect();
        file
    }

    pub(super) fn tokens(&self) -> impl Iterator<Item = (String, Bearer)> {
        self.grants.iter().map(|grant| (grant.token.clone(), grant.bearer.clone()))
    }

    pub(super) fn lines_without_role(&self) -> Vec<usize> {
        self.grants.iter().filter(|grant| !grant.has_role).map(|grant| grant.number).collect()
    }

    /// What is wrong with the file, if anything is.
    pub(super) fn error(&self) -> Option<String> {
        if self.is_empty {
            return Some("it has no token: write one `token role` per line".to_owned());
        }
        let named = self.mistakes.iter().take(NAMED_MISTAKES).map(|(line, mistake)| format!("line {line}: {mistake}"));
        let more = (self.mistakes.len() > NAMED_MISTAKES).then(|| format!("{} lines in all", self.mistakes.len()));
        Some(named.chain(more).collect::<Vec<_>>().join("; ")).filter(|error| !error.is_empty())
    }

    fn known(&self) -> impl Iterator<Item = &Grant> {
        self.grants.iter().chain(&self.suspended)
    }

    fn parse_lines(&mut self, lines: &[(usize, &str)]) {
        let mut parsed: Vec<(usize, &str, Result<Grant, Mistake>)> = Vec::new();
        for &(number, line) in lines {
            let (token, grant) = (first_word(line), Grant::parse(number, line));
            if grant.is_err()
                && is_option(token)
                && let Some((_, _, above @ Ok(_))) = parsed.last_mut()
            {
                *above = Err("the next line seems to be the rest of this one");
            }
            parsed.push((number, token, grant));
        }
        // `None` if a token's lines disagree, since any of them may be the mistake.
        let mut agreed: HashMap<&str, Option<Bearer>> = HashMap::new();
        for (number, token, grant) in &parsed {
            let bearer = grant.as_ref().ok().map(|grant| grant.bearer.clone());
            if let Some(above) = agreed.get_mut(token) {
                self.mistakes.insert(*number, "this token is already on a line above");
                above.take_if(|above| Some(&*above) != bearer.as_ref());
            } else {
                agreed.insert(*token, bearer);
            }
        }
        for (number, token, grant) in parsed {
            match grant {
                Ok(grant) => self.grants.extend(agreed.remove(token).flatten().map(|_| grant)),
                Err(mistake) => _ = self.mistakes.insert(number, mistake),
            }
        }
    }

    /// A file that ends within line `number` may be half written, and lack the words that restrict its last token.
    fn check_last_line(&mut self, number: usize, before: &Self) {
        let is_cut = |last: &mut Grant| {
            let lacks_role = !last.has_role && before.grants.iter().all(|grant| grant.has_role);
            last.number == number && (lacks_role || before.known().any(|whole| last.may_widen_by_cut(whole)))
        };
        if self.grants.pop_if(is_cut).is_some() {
            self.mistakes.insert(number, "it may be half written: complete it, and end it with a line break");
        }
    }

    /// A token alone makes an admin, so it is refused wherever the role may have been lost by accident.
    fn check_lines_without_role(&mut self, before: Option<&Self>) {
        let is_strict = !self.mistakes.is_empty() || self.grants.iter().any(Grant::has_limits);
        let known: Vec<_> = before.into_iter().flat_map(Self::known).collect();
        self.grants.retain(|grant| {
            if grant.has_role {
                return true;
            }
            let was_admin = known.iter().any(|known| known.token == grant.token && known.has_all_rights());
            let had_role = known.iter().any(|known| known.has_role && resembles(&grant.token, &known.token));
            let mistake = if is_strict {
                "in a file with quotas, scopes or mistakes, every token needs a role"
            } else if had_role && !was_admin {
                "this token had a role: write `token role`"
            } else {
                return true;
            };
            self.mistakes.insert(grant.number, mistake);
            was_admin
        });
    }
}

impl Grant {
    fn parse(number: usize, text: &str) -> Result<Self, Mistake> {
        let role_named = |word| [Role::Read, Role::Write, Role::Admin].into_iter().find(|role| role.name() == word);
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err("it is not UTF-8");
        }
        let mut words = text.split_whitespace();
        let (token, role) = (words.next().unwrap_or_default(), words.next());
        let has_role = role.is_some();
        let role = match role {
            Some(word) => role_named(word),
            // The rest of a wrapped line, or of `$TOKEN read` with an empty variable, is no secret.
            None if role_named(token).is_some() || is_option(token) => None,
            None => Some(Role::Admin),
        };
        let role = role.ok_or("write `token role`, the role being read, write or admin")?;
        let (names, mut quotas): (Vec<_>, Vec<_>) = words.partition(|word| Scope::is_part(word));
        let is_name =
            |word: &mut &str| word.strip_prefix("name=").is_some_and(|name| (1..=NAME_BYTES).contains(&name.len()));
        let name = quotas.extract_if(.., is_name).next().and_then(|word| word.strip_prefix("name=")).map(Arc::from);
        let bounds = TokenLimits::parse(quotas.into_iter()).ok_or(
            "behind the role may stand `statements=4`, `time=30s` and `memory=512MiB`, each once, of memory 64MiB or \
             more, and `name=…`, `tables=…`, `read=…`, `keys=…` and `queues=…`",
        )?;
        let mistake = "tables, keys and queues are named as in `tables=orders,sales.* keys=users/,config \
                       queues=emails`; a `*` may only stand at the end of a name, and the queue raftduck.sql cannot \
                       be named, since its statements use tables";
        let scope = (!names.is_empty()).then(|| Scope::parse(&names).map(Arc::new).ok_or(mistake)).transpose()?;
        let bearer = Bearer { name, bounds, scope, ..Bearer::of(token, role) };
        Ok(Self { number, text: text.to_owned(), token: token.to_owned(), bearer, has_role })
    }

    fn has_limits(&self) -> bool {
        self.bearer.scope.is_some() || self.bearer.bounds != TokenLimits::default()
    }

    fn has_all_rights(&self) -> bool {
        self.bearer.role == Role::Admin && !self.has_limits()
    }

    /// Whether this line is the beginning of `whole`, and may allow what that does not.
    fn may_widen_by_cut(&self, whole: &Self) -> bool {
        let Some(rest) = whole.text.strip_prefix(&self.text).filter(|rest| !rest.is_empty()) else { return false };
        let (now, then) = (&self.bearer, &whole.bearer);
        let is_within_word = !rest.starts_with(|next: char| next == ',' || next.is_whitespace());
        is_within_word
            || now.role > then.role
            || now.bounds != then.bounds
            || now.scope.is_some() != then.scope.is_some()
    }
}

fn first_word(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default()
}

/// Whether the word may be the token, cut short or run together with what followed it.
fn resembles(word: &str, token: &str) -> bool {
    word.starts_with(token) || token.starts_with(word)
}

/// Whether the word has the form of a quota or a scope, perhaps misspelt. In Base64, `=` stands only at the end.
fn is_option(word: &str) -> bool {
    let has_form = |(name, value): (&str, &str)| {
        name.bytes().all(|byte| byte.is_ascii_lowercase()) && !value.trim_matches('=').is_empty()
    };
    word.starts_with("name=") || Scope::is_part(word) || word.split_once('=').is_some_and(has_form)
}
