//! Authentication and authorisation: several bearer tokens, each with a role and limits.
//!
//! Each line of a tokens file has the form `token role`. The role is `read`, `write` or `admin`. Limits for the token
//! may follow: `statements=4 time=30s memory=512MiB`, or the only tables, keys and queues that it may use:
//! `keys=users/ queues=emails`. A token alone is an admin's, with a warning: the first release allowed that. Blank
//! lines and lines that begin with `#` are ignored.
//!
//! The file is read again when it changes, so a token can be replaced without a restart: add the new token, change the
//! clients, and remove the old one.

mod bounds;
mod scope;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftduck_model::hash::body_digest;
use raftduck_model::limits::NAME_BYTES;
use raftduck_wire::follow::{self, follow};
use subtle::ConstantTimeEq;
use tokio::sync::watch;
use tracing::{info, warn};

use super::Caller;
use crate::problem::{Code, Problem};

pub use bounds::TokenLimits;
use scope::Scope;
pub use scope::Target;

/// The rights of a token. Each role includes the rights of those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// SELECT, and read access to tables, the cluster's state and metrics.
    Read,
    /// Write rows.
    Write,
    /// CREATE, DROP and ALTER.
    Admin,
}

impl Role {
    /// The role's name in tokens files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Refuses a request with 403 if its role is lower than `needed`.
    pub fn require(self, needed: Self) -> Result<(), Problem> {
        if self >= needed {
            return Ok(());
        }
        let detail = format!("this needs a token of the role {}, the one sent is of {}", needed.name(), self.name());
        Err(Problem::new(Code::Forbidden, detail))
    }
}

/// Why the tokens cannot be loaded. No message contains a token.
#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    #[error("the tokens file {file} cannot be read")]
    Read {
        file: String,
        #[source]
        source: std::io::Error,
    },
    #[error("line {line} of the tokens: {reason}")]
    Line { line: usize, reason: &'static str },
    /// There is no token at all, so no request could be authorised.
    #[error("the tokens file has no token: write one `token role` per line")]
    Empty,
}

/// The tokens that are valid now.
#[derive(Clone)]
pub struct Auth {
    /// `None` if no tokens are configured, so that every client has all rights.
    tokens: Arc<watch::Sender<Option<Tokens>>>,
    fixed: Option<String>,
    file: Option<PathBuf>,
    /// Whether the file in use has a token without a role.
    omits_roles: Arc<AtomicBool>,
}

type Tokens = Vec<(String, Bearer)>;

#[derive(Debug)]
struct TokensFile {
    tokens: Tokens,
    /// The numbers of the lines that have only a token.
    without_role: Vec<usize>,
}

/// The sender of an authenticated request, with its rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bearer {
    pub caller: Caller,
    pub name: Option<Arc<str>>,
    pub role: Role,
    pub bounds: TokenLimits,
    /// The only tables, keys and queues that the bearer may use. `None` if it may use whatever its role allows.
    pub scope: Option<Arc<Scope>>,
}

impl Bearer {
    /// A bearer that only its role limits.
    pub fn new(caller: Caller, role: Role) -> Self {
        Self { caller, name: None, role, bounds: TokenLimits::default(), scope: None }
    }

    /// The token's name, or else that of its role.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.role.name())
    }

    /// The caller whose queries the bearer may see. `None` for an admin of everything, who sees all.
    pub(crate) fn sees_only(&self) -> Option<Caller> {
        (self.role < Role::Admin || self.scope.is_some()).then_some(self.caller)
    }

    fn of(token: &str, role: Role) -> Self {
        Self::new(Caller::Token(body_digest(token.as_bytes()).0), role)
    }
}

impl Auth {
    /// Loads an admin token, a file of tokens, or both. Without either, every client has all rights.
    pub fn load(token: Option<&str>, file: Option<&Path>) -> Result<Self, TokensError> {
        // Tokens from environment variables often end in a newline, which no header can contain.
        let fixed = token.map(|token| token.trim().to_owned());
        let mut tokens = None;
        if let Some(file) = file {
            let read = follow::read(file);
            let text = read.map_err(|source| TokensError::Read { file: file.display().to_string(), source })?;
            tokens = Some(parse(&text)?);
        }
        let file = file.map(Path::to_owned);
        let auth = Self { tokens: Arc::new(watch::Sender::new(None)), fixed, file, omits_roles: Arc::default() };
        auth.set(tokens);
        Ok(auth)
    }

    fn set(&self, file: Option<TokensFile>) {
        self.omits_roles.store(file.as_ref().is_some_and(|file| !file.without_role.is_empty()), Ordering::Relaxed);
        let tokens = file.map(|file| file.tokens);
        let fixed = self.fixed.iter().map(|token| (token.clone(), Bearer::of(token, Role::Admin)));
        self.tokens.send_replace(match (tokens, &self.fixed) {
            (None, None) => None,
            (tokens, _) => Some(tokens.into_iter().flatten().chain(fixed).collect()),
        });
    }

    /// Whether every client has all rights, because no tokens are configured.
    pub fn is_open(&self) -> bool {
        self.tokens.borrow().is_none()
    }

    /// The bearer of a token.
    pub fn bearer(&self, sent: Option<&[u8]>) -> Result<Bearer, Problem> {
        match sent.filter(|sent| !sent.is_empty()) {
            None if !self.is_open() => Err(Problem::new(Code::Unauthorized, "the request carries no token")
                .hint("send the header `Authorization: Bearer <token>`, or the token as the password")),
            sent => self.find(|token| token.as_bytes().ct_eq(sent.unwrap_or_default()).into()),
        }
    }

    /// The bearer of the token that `is_it` recognises.
    pub fn find(&self, mut is_it: impl FnMut(&str) -> bool) -> Result<Bearer, Problem> {
        let tokens = self.tokens.borrow();
        let Some(tokens) = tokens.as_ref() else {
            return Ok(Bearer::new(Caller::Anonymous, Role::Admin));
        };
        let mut found = None;
        // All tokens are tried, so that the time tells nothing. The token that was passed to the process comes last
        // and takes precedence.
        for (token, bearer) in tokens {
            if !token.is_empty() && is_it(token) {
                found = Some(bearer);
            }
        }
        found.cloned().ok_or_else(|| Problem::new(Code::Unauthorized, "the token is not known, or no longer"))
    }

    /// Whether the bearer's token is still there, with the rights that the bearer has.
    pub(crate) fn is_current(&self, bearer: &Bearer) -> bool {
        is_among(bearer, self.tokens.borrow().as_ref())
    }

    /// Waits until the bearer's token is removed, or loses rights. This ends responses and connections that would
    /// otherwise continue for ever.
    pub async fn until_removed(self, bearer: Bearer) {
        // This cannot fail: `self` owns the sender.
        let _ = self.tokens.subscribe().wait_for(|tokens| !is_among(&bearer, tokens.as_ref())).await;
    }

    /// Reads the file again whenever it changes. If the new file is invalid, the tokens stay as they are.
    pub async fn follow(self) {
        let Some(file) = self.file.clone() else { return };
        let mut first = true;
        follow(file, |text| {
            self.take(text, first);
            first = false;
        })
        .await;
    }

    fn take(&self, text: Result<&str, &str>, first: bool) {
        match text.map_err(str::to_owned).and_then(|text| self.parse_changed(text).map_err(|error| error.to_string())) {
            Ok(file) => {
                if !first {
                    info!(tokens = file.tokens.len(), "the tokens file changed");
                }
                if !file.without_role.is_empty() {
                    warn!(lines = ?file.without_role, "tokens without a role have all rights: write `token role`");
                }
                self.set(Some(file));
            }
            Err(error) => warn!(%error, "the tokens file cannot be used: the tokens stay as they were"),
        }
    }

    /// Where all tokens had roles so far, a file that ends before a role is half written. Accepting it would make an
    /// admin of a reader, or of the first letters of a token.
    fn parse_changed(&self, text: &str) -> Result<TokensFile, TokensError> {
        let (file, line) = (parse(text)?, text.split('\n').count());
        if file.without_role.contains(&line) && !self.omits_roles.load(Ordering::Relaxed) {
            return Err(TokensError::Line { line, reason: "the file ends before this token's role" });
        }
        Ok(file)
    }
}

fn is_among(bearer: &Bearer, tokens: Option<&Tokens>) -> bool {
    let is_same = |now: &Bearer| now.caller == bearer.caller && now.role >= bearer.role && now.scope == bearer.scope;
    tokens.is_none_or(|tokens| tokens.iter().any(|(_, now)| is_same(now)))
}

fn parse(text: &str) -> Result<TokensFile, TokensError> {
    let role_named = |word| [Role::Read, Role::Write, Role::Admin].into_iter().find(|role| role.name() == word);
    let (mut tokens, mut without_role) = (Tokens::new(), Vec::new());
    for (line, text) in (1..).zip(text.lines()) {
        let mut words = text.split_whitespace();
        let Some(token) = words.next().filter(|word| !word.starts_with('#')) else { continue };
        let is_limit =
            || token.starts_with("name=") || Scope::is_part(token) || TokenLimits::parse([token].into_iter()).is_some();
        let role = match words.next() {
            Some(word) => role_named(word),
            // The rest of a wrapped line, or of `$TOKEN read` with an empty variable, is no secret.
            None if role_named(token).is_some() || is_limit() => None,
            None => {
                without_role.push(line);
                Some(Role::Admin)
            }
        };
        let reason = "write `token role`, the role being read, write or admin";
        let role = role.ok_or(TokensError::Line { line, reason })?;
        let reason = "behind the role may stand `statements=4`, `time=30s` and `memory=512MiB`, each once, of memory \
                      64MiB or more, and `name=…`, `tables=…`, `read=…`, `keys=…` and `queues=…`";
        let (names, mut limits): (Vec<_>, Vec<_>) = words.partition(|word| Scope::is_part(word));
        let is_name =
            |word: &mut &str| word.strip_prefix("name=").is_some_and(|name| (1..=NAME_BYTES).contains(&name.len()));
        let name = limits.extract_if(.., is_name).next().and_then(|word| word.strip_prefix("name=")).map(Arc::from);
        let bounds = TokenLimits::parse(limits.into_iter()).ok_or(TokensError::Line { line, reason })?;
        let reason = "tables, keys and queues are named as in `tables=orders,sales.* keys=users/,config \
                      queues=emails`; a `*` may only stand at the \
                      end of a name, and the queue raftduck.sql cannot be named, since its statements use tables";
        let parse = || Scope::parse(&names).map(Arc::new).ok_or(TokensError::Line { line, reason });
        let scope = (!names.is_empty()).then(parse).transpose()?;
        if tokens.iter().any(|(known, _)| known == token) {
            return Err(TokensError::Line { line, reason: "this token is already on a line above" });
        }
        tokens.push((token.to_owned(), Bearer { name, bounds, scope, ..Bearer::of(token, role) }));
    }
    // No release that knew limits allowed omitting the role, so here it was forgotten.
    let has_limits = tokens.iter().any(|(_, bearer)| bearer.scope.is_some() || bearer.bounds != TokenLimits::default());
    if let Some(&line) = without_role.first().filter(|_| has_limits) {
        return Err(TokensError::Line { line, reason: "in a file with limits, every token needs a role" });
    }
    if tokens.is_empty() { Err(TokensError::Empty) } else { Ok(TokensFile { tokens, without_role }) }
}

#[cfg(test)]
mod tests;
