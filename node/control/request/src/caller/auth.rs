//! Authentication and authorisation: several bearer tokens, each with a role and limits.
//!
//! The tokens file is read again when it changes, so a token can be replaced without a restart: add the new token,
//! change the clients, and remove the old one.

mod bounds;
mod file;
mod scope;
mod user;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_model::hash::body_digest;
use raftduck_wire::follow::{self, follow};
use subtle::ConstantTimeEq;
use tokio::sync::watch;
use tracing::{info, warn};

use super::Caller;
use crate::problem::{Code, Problem};

pub use bounds::TokenLimits;
use file::TokensFile;
use scope::Scope;
pub use scope::Target;
pub use user::{Acting, Credential, Login, Peer};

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
    /// No line is valid, so no request could be authorised.
    #[error("the tokens file cannot be used: {0}")]
    Invalid(String),
}

/// The tokens that are valid now.
#[derive(Clone)]
pub struct Auth {
    /// `None` if no tokens are configured, so that every client has all rights.
    tokens: Arc<watch::Sender<Option<Tokens>>>,
    fixed: Option<String>,
    file: Option<PathBuf>,
    /// The file as it was last read.
    loaded: Arc<Mutex<TokensFile>>,
}

type Tokens = Vec<(String, Bearer)>;

/// The sender of an authenticated request, with its rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bearer {
    pub caller: Caller,
    pub name: Option<Arc<str>>,
    /// The most that it may do. For a user of the catalog, only `acting` decides.
    pub role: Role,
    pub bounds: TokenLimits,
    /// The only tables, keys and queues that the bearer may use. `None` if it may use whatever its role allows.
    pub scope: Option<Arc<Scope>>,
    /// None for a token of the file.
    pub login: Option<Login>,
    pub acting: Option<Arc<Acting>>,
    pub peer: Peer,
}

impl Bearer {
    /// A bearer that only its role limits.
    pub fn new(caller: Caller, role: Role) -> Self {
        Self {
            caller,
            name: None,
            role,
            bounds: TokenLimits::default(),
            scope: None,
            login: None,
            acting: None,
            peer: Peer::default(),
        }
    }

    /// The token's name, or else that of its role.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.role.name())
    }

    /// The caller whose queries the bearer may see. `None` for an admin of everything, who sees all.
    pub fn sees_only(&self) -> Option<Caller> {
        (!self.has_all_of(Role::Admin)).then_some(self.caller)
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
        let mut loaded = TokensFile::default();
        if let Some(file) = file {
            let read = follow::read(file);
            let text = read.map_err(|source| TokensError::Read { file: file.display().to_string(), source })?;
            loaded = TokensFile::parse(&text, None, fixed.is_some());
            // A process that restarts must not lock everybody out because of one line. `follow` reports that line.
            if let Some(error) = loaded.error().filter(|_| fixed.is_none() && loaded.tokens().next().is_none()) {
                return Err(TokensError::Invalid(error));
            }
        }
        let (file, loaded) = (file.map(Path::to_owned), Arc::new(Mutex::new(loaded)));
        let auth = Self { tokens: Arc::new(watch::Sender::new(None)), fixed, file, loaded };
        if auth.fixed.is_some() || auth.file.is_some() {
            auth.publish(&auth.loaded.lock());
        }
        Ok(auth)
    }

    fn publish(&self, file: &TokensFile) {
        let fixed = self.fixed.iter().map(|token| (token.clone(), Bearer::of(token, Role::Admin)));
        self.tokens.send_replace(Some(file.tokens().chain(fixed).collect()));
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

    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// The bearers of all tokens.
    pub fn bearers(&self) -> Vec<Bearer> {
        self.tokens.borrow().iter().flatten().map(|(_, bearer)| bearer.clone()).collect()
    }

    /// Whether the bearer's token is still there, with the rights that the bearer has.
    pub fn is_current(&self, bearer: &Bearer) -> bool {
        is_among(bearer, self.tokens.borrow().as_ref())
    }

    /// Waits until the bearer's token is removed, or loses rights. This ends responses and connections that would
    /// otherwise continue for ever.
    pub async fn until_removed(self, bearer: Bearer) {
        // This cannot fail: `self` owns the sender.
        let _ = self.tokens.subscribe().wait_for(|tokens| !is_among(&bearer, tokens.as_ref())).await;
    }

    /// Reads the file again whenever it changes. While it cannot be read, the tokens stay as they are.
    pub async fn follow(self) {
        let Some(file) = self.file.clone() else { return };
        follow(file, |text| self.take(text)).await;
    }

    /// Puts the valid lines in force, and returns what is wrong with the others.
    fn take(&self, text: &str) -> Result<(), String> {
        let mut loaded = self.loaded.lock();
        let file = TokensFile::parse(text, Some(&loaded), self.fixed.is_some());
        if !file.tokens().eq(loaded.tokens()) {
            info!(tokens = file.tokens().count(), "the tokens file changed");
        }
        let without_role = file.lines_without_role();
        if !without_role.is_empty() {
            warn!(lines = ?without_role, "tokens without a role have all rights: write `token role`");
        }
        self.publish(&file);
        *loaded = file;
        loaded.error().map_or(Ok(()), Err)
    }
}

fn is_among(bearer: &Bearer, tokens: Option<&Tokens>) -> bool {
    let is_same = |now: &Bearer| now.caller == bearer.caller && now.role >= bearer.role && now.scope == bearer.scope;
    matches!(bearer.caller, Caller::Sources | Caller::Views)
        || bearer.login.is_some()
        || tokens.is_none_or(|tokens| tokens.iter().any(|(_, now)| is_same(now)))
}

#[cfg(test)]
mod tests;
