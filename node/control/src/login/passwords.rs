//! Checks passwords: those that a client sends, and those that it only proves to have, by SCRAM.

use std::time::Duration;

use raftduck_auth::scram::{Proof, Salt, Verifier};
use raftduck_cluster::catalog::confirm_rights;
use raftduck_model::access::{Role, Secret};
use raftduck_request::caller::{Bearer, Caller, Credential, Login};
use raftduck_request::problem::{Code, Problem};
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::state::Passwords;
use super::{Attempt, PASSWORD_BYTES, token_login, unauthorized};
use crate::gateway::Gateway;

/// The user name of those who bring an issuer's token, and may have no user yet.
const ANY_OIDC_USER: &str = "oidc";
/// The client may have a token of the file, which needs no catalog.
const CATALOG_PATIENCE: Duration = Duration::from_millis(500);

pub enum LoginMethod {
    /// The gateway has no tokens.
    None,
    /// The client has to send an issuer's token itself.
    Cleartext,
    Scram(Salt),
}

impl Gateway {
    pub(super) async fn log_in_by_password(&self, attempt: Attempt, password: &str) -> Result<Bearer, Problem> {
        confirm_rights(&self.control).await?;
        let Some(Role { id, password: Some(stored), .. }) =
            self.role_of(&attempt).filter(|_| password.len() <= PASSWORD_BYTES)
        else {
            return self.conclude(attempt, None, Err(wrong_password())).await;
        };
        let Passwords { pepper, accepted, .. } = &self.logins.passwords;
        let hash: [u8; 32] =
            Sha256::new_with_prefix(pepper).chain_update(&stored.0).chain_update(password).finalize().into();
        let (is_known, password) = (accepted.lock().get(&id) == Some(&hash), password.to_owned());
        // While attempts are held back, a quick answer would show the right one.
        let is_known = is_known && !self.logins.throttle.holds_back(Some(id), attempt.peer.address);
        let verify = move || Ok(Verifier::parse(&stored).is_some_and(|verifier| verifier.accepts(&password)));
        let is_right = is_known || self.run_blocking(Caller::Anonymous, self.control.deadline(), verify).await?;
        accepted.lock().extend(is_right.then_some((id, hash)));
        let login = is_right.then_some(Login { role_id: id, credential: Credential::Password });
        self.conclude(attempt, Some(id), login.ok_or_else(wrong_password)).await
    }

    /// How a client of PostgreSQL's protocol has to log in.
    pub async fn login_method(&self, attempt: &Attempt) -> LoginMethod {
        if self.is_open() {
            return LoginMethod::None;
        }
        if self.may_have_users() {
            let _ = timeout(CATALOG_PATIENCE, confirm_rights(&self.control)).await;
        }
        let role = self.role_of(attempt);
        let is_external = role.as_ref().is_some_and(|role| role.identity.is_some() && role.password.is_none());
        if self.issuer().is_some() && (is_external || attempt.user.as_deref() == Some(ANY_OIDC_USER)) {
            return LoginMethod::Cleartext;
        }
        LoginMethod::Scram(role.as_ref().and_then(Salt::of).unwrap_or_else(|| self.logins.passwords.salt.clone()))
    }

    /// Also returns the server's final message.
    pub async fn log_in_by_proof(&self, attempt: Attempt, proof: Proof) -> Result<(Bearer, String), Problem> {
        let has_catalog = self.control.view().meta.cluster.is_some();
        let role = self.role_of(&attempt).unwrap_or_default();
        let is_outdated = !has_catalog || Salt::of(&role).is_some_and(|salt| salt != proof.salt);
        let (verify, guessed) =
            (|stored: &Secret| Verifier::parse(stored)?.verify(&proof), role.password.as_ref().map(|_| role.id));
        let by_token =
            role.tokens.iter().find_map(|token| Some((token_login(role.id, token), verify(&token.1.verifier)?)));
        if let Some((login, reply)) = by_token {
            return Ok((self.conclude(attempt, None, Ok(login)).await?, reply));
        }
        let (reply, gateway) = (role.password.as_ref().and_then(verify), self.clone());
        // As above, a right password must not be quicker while attempts are held back.
        if reply.is_none() || self.logins.throttle.holds_back(guessed, attempt.peer.address) {
            let found =
                spawn_blocking(move || gateway.token_with(&proof)).await.map_err(|error| Problem::internal(&error))?;
            if let Some((bearer, reply)) = found {
                return Ok((self.admit(attempt, bearer).await?, reply));
            }
        }
        if is_outdated {
            return Err(
                Problem::new(Code::NotReady, "this gateway did not have the current users yet").hint("connect again")
            );
        }
        let login = reply.as_ref().map(|_| Login { role_id: role.id, credential: Credential::Password });
        Ok((self.conclude(attempt, guessed, login.ok_or_else(wrong_password)).await?, reply.unwrap_or_default()))
    }

    /// Finds a token of the file. Blocks.
    fn token_with(&self, proof: &Proof) -> Option<(Bearer, String)> {
        let Passwords { salt, of_tokens, .. } = &self.logins.passwords;
        let mut shared = (proof.salt == *salt).then(|| of_tokens.lock());
        // Tokens that were removed are left behind.
        let (mut earlier, mut reply) = (shared.as_deref_mut().map(std::mem::take).unwrap_or_default(), None);
        let is_it = |token: &str| {
            let verifier = earlier.remove(token).unwrap_or_else(|| Verifier::new(token, &proof.salt));
            shared.iter_mut().for_each(|all| _ = all.insert(token.to_owned(), verifier.clone()));
            verifier.verify(proof).map(|signed| reply = Some(signed)).is_some()
        };
        proof.salt.is_usual().then(|| self.auth.find(is_it).ok())?.zip(reply)
    }

    fn role_of(&self, attempt: &Attempt) -> Option<Role> {
        self.control.view().meta.access.role(attempt.user.as_ref()?).cloned()
    }
}

fn wrong_password() -> Problem {
    unauthorized("password authentication failed: the password is neither that of the user nor a known token")
}
