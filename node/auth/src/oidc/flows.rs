//! The steps of a sign-in. The gateway makes them for the console and the command line, which so need no settings, and
//! never see the client's secret.

use raftduck_wire::http::{DeviceCode, LoginAnswer, LoginRequest};
use serde::Deserialize;
use serde_json::Value;

use super::{Issuer, OidcError, call, secure_url, unavailable};

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";

impl Issuer {
    pub fn name(&self) -> &str {
        &self.config.issuer
    }

    pub async fn sign_in(&self, step: &LoginRequest) -> Result<LoginAnswer, OidcError> {
        let _call = self.calls.try_acquire().map_err(|_| unavailable("too many sign-ins wait for it"))?;
        let metadata = &self.discovered(|_| true).await?.metadata;
        let endpoint =
            |url: &Option<String>| secure_url(url.as_ref().ok_or_else(|| unavailable("it does not offer this flow"))?);
        let (client, scope) = (("client_id", self.config.client_id.as_str()), ("scope", self.config.scopes.as_str()));
        let tokens = &metadata.token_endpoint;
        let (url, form) = match step {
            LoginRequest::Authorize { redirect_uri, state, code_challenge } => {
                let mut url = endpoint(&metadata.authorization_endpoint)?;
                url.query_pairs_mut()
                    .extend_pairs([client, scope, ("response_type", "code"), ("code_challenge_method", "S256")])
                    .extend_pairs([
                        ("redirect_uri", redirect_uri),
                        ("state", state),
                        ("code_challenge", code_challenge),
                    ]);
                return Ok(LoginAnswer::Redirect { url: url.into() });
            }
            LoginRequest::Code { redirect_uri, code, code_verifier } => {
                let grant = ("grant_type", "authorization_code");
                (
                    tokens,
                    vec![
                        client,
                        grant,
                        ("redirect_uri", redirect_uri),
                        ("code", code),
                        ("code_verifier", code_verifier),
                    ],
                )
            }
            LoginRequest::Device => (&metadata.device_authorization_endpoint, vec![client, scope]),
            LoginRequest::Poll { device_code } => {
                (tokens, vec![client, ("grant_type", DEVICE_GRANT), ("device_code", device_code)])
            }
            LoginRequest::Refresh { refresh_token } => {
                (tokens, vec![client, ("grant_type", "refresh_token"), ("refresh_token", refresh_token)])
            }
        };
        let secret = self.config.client_secret.as_ref().map(|secret| ("client_secret", secret.0.as_str()));
        let form = Vec::from_iter(form.into_iter().chain(secret));
        self.outcome(call(self.http.post(endpoint(url)?).form(&form)).await?).await
    }

    async fn outcome(&self, response: Value) -> Result<LoginAnswer, OidcError> {
        let text = |name: &str| response[name].as_str();
        match (text("error"), text("id_token")) {
            (Some(error @ ("authorization_pending" | "slow_down")), _) => {
                Ok(LoginAnswer::Pending { slow_down: error == "slow_down" })
            }
            (Some(error), _) => Err(OidcError::Refused(format!("{:.300}", text("error_description").unwrap_or(error)))),
            (None, Some(token)) => {
                let (expires, refresh_token) =
                    (self.verify(token).await?.expires, text("refresh_token").map(str::to_owned));
                Ok(LoginAnswer::Token { token: token.to_owned(), expires, refresh_token })
            }
            (None, None) => DeviceCode::deserialize(&response)
                .map(LoginAnswer::Device)
                .map_err(|_| unavailable("it has sent no ID token")),
        }
    }
}
