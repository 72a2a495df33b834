//! The commands that call a gateway, and the HTTP clients that they use.

pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod diagnose;
pub(crate) mod dump;
pub(crate) mod export;
pub(crate) mod health;
pub(crate) mod ingest;
pub(crate) mod kv;
pub(crate) mod login;
pub(crate) mod queue;
pub(crate) mod shell;
pub(crate) mod source;
mod state;
pub(crate) mod status;
pub(crate) mod work;

use std::time::Duration;

use anyhow::Context;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::LOCAL_TOKEN;
use tokio::time::timeout;

use crate::cli::ServerOptions;

/// How long a server may take to answer the health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// A client for the server in `options`.
pub(crate) async fn connect(options: &ServerOptions) -> anyhow::Result<Client> {
    signed_in(options, ClientConfig::default()).await
}

/// Without a token in the options, it uses what `raftduck login` has stored.
async fn signed_in(options: &ServerOptions, config: ClientConfig) -> anyhow::Result<Client> {
    let client = Client::new(&options.url, ClientConfig { token: Some(token(options)?), ..config })?;
    if options.token.is_none() && options.token_file.is_none() {
        login::resume(client, &options.url).await
    } else {
        Ok(client)
    }
}

/// Like [`connect`], for statements that may take `seconds`, or any time with 0. It waits a little longer, for the error
/// of a statement that timed out.
pub(crate) async fn for_statements(options: &ServerOptions, seconds: u64) -> anyhow::Result<Client> {
    let allowed = if seconds == 0 { raftduck_model::limits::STATEMENT_TIME } else { Duration::from_secs(seconds) };
    let attempt_timeout = allowed + Duration::from_secs(15);
    signed_in(options, ClientConfig { attempt_timeout, ..ClientConfig::default() }).await
}

/// Like [`connect`], for long loads: it retries through elections and restarts, for about two minutes. If the server
/// does not answer now, that is reported at once, since the address may be wrong.
pub(crate) async fn with_long_retries(options: &ServerOptions) -> anyhow::Result<Client> {
    let client = connect(options).await?;
    if is_unavailable(&client).await {
        eprint_line!(
            "{} does not respond or is not healthy: what fails is tried again for two minutes or more",
            options.url
        );
    }
    Ok(client.with_retries(60))
}

/// The configured token. Without one, the first token of the tokens file, or else that of `raftduck dev`. Both are
/// there only if the configuration file has both: otherwise `cli::given` has removed the one that does not count.
fn token(options: &ServerOptions) -> anyhow::Result<String> {
    let given = options.token.as_deref().unwrap_or(LOCAL_TOKEN);
    let Some(file) = options.token_file.as_ref().filter(|_| given == LOCAL_TOKEN) else {
        return Ok(given.to_owned());
    };
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read --token-file {}", file.display()))?;
    let mut tokens = text.lines().filter_map(|line| line.split_whitespace().next());
    let first = tokens.find(|token| !token.starts_with('#'));
    first.map(str::to_owned).with_context(|| format!("--token-file {} holds no token", file.display()))
}

async fn is_unavailable(client: &Client) -> bool {
    match timeout(HEALTH_TIMEOUT, client.with_retries(0).health()).await {
        Ok(health) => health.is_err_and(|error| error.is_retryable()),
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_is_not_there_is_known_before_the_first_request() {
        let client = Client::new("http://127.0.0.1:1", ClientConfig::default()).unwrap();
        assert!(is_unavailable(&client).await);
    }

    #[test]
    fn the_first_token_of_a_file_is_sent_if_none_is_given() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "# clients\n\n first read\nsecond admin\n").unwrap();
        for (given, token_file, sent) in [
            (LOCAL_TOKEN, Some(file.path().into()), "first"),
            ("given", Some(file.path().into()), "given"),
            (LOCAL_TOKEN, None, LOCAL_TOKEN),
        ] {
            let options = ServerOptions { url: String::new(), token: Some(given.to_owned()), token_file };
            assert_eq!(token(&options).unwrap(), sent);
        }
    }
}
