//! `raftduck login` and `logout`, and the use of a stored login by other commands.

mod stored;

use std::io::{IsTerminal, stdin};
use std::time::Duration;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use raftduck_model::ident::quote;
use raftduck_terminal::print;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::{LoginAnswer, LoginRequest, PASSWORD_TOKEN, SqlRequest};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cli::login::LoginOptions;
use stored::{Login, LoginFile};

/// How long the API token lasts that a password is exchanged for.
const VALID_DAYS: i64 = 30;
/// A token is renewed so many seconds before it expires.
const RENEWAL_SECONDS: i64 = 45;
const RENEWAL_CHECK: Duration = Duration::from_secs(10);
/// RFC 8628's default interval, and what `slow_down` adds.
const POLL_SECONDS: u64 = 5;

pub(crate) async fn log_in(LoginOptions { user, print_token, server }: LoginOptions) -> anyhow::Result<()> {
    let (url, client) = (&server.url, client(&server.url)?);
    if print_token {
        return print(
            current_token(&client, url)
                .await?
                .with_context(|| format!("there is no login for {url}: run `raftduck login`"))?
                + "\n",
        );
    }
    let login = match user {
        Some(user) => by_password(&client, &user).await?,
        None => by_device_code(&client).await?,
    };
    let name = client.with_token(Some(login.token.clone())).user().await?.name;
    forget(&client, url).await?;
    LoginFile::lock(url).await?.write(&login)?;
    print(format!("signed in to {url} as {name}\n"))
}

pub(crate) async fn log_out(url: &str) -> anyhow::Result<()> {
    forget(&client(url)?, url).await?;
    print(format!("signed out of {url}\n"))
}

/// Gives the client the stored login, if there is one, and keeps that valid while the command runs.
pub(super) async fn resume(client: Client, url: &str) -> anyhow::Result<Client> {
    let (url, plain) = (url.to_owned(), client.with_retries(0));
    let Some(token) = current_token(&plain, &url).await? else { return Ok(client) };
    let (sender, tokens) = watch::channel(token);
    tokio::spawn(async move {
        while !sender.is_closed() {
            sleep(RENEWAL_CHECK).await;
            // Otherwise the next call reports that the token has expired.
            if let Ok(Some(token)) = current_token(&plain, &url).await {
                sender.send_replace(token);
            }
        }
    });
    Ok(client.with_renewed_token(tokens))
}

fn client(url: &str) -> anyhow::Result<Client> {
    Ok(Client::new(url, ClientConfig { retries: 1, ..ClientConfig::default() })?)
}

async fn current_token(client: &Client, url: &str) -> anyhow::Result<Option<String>> {
    let Some((file, mut login)) = LoginFile::read(url).await? else { return Ok(None) };
    if let Some(old) =
        login.refresh_token.clone().filter(|_| login.expires - RENEWAL_SECONDS < Timestamp::now().as_second())
        && let LoginAnswer::Token { token, expires, refresh_token } =
            client.log_in(&LoginRequest::Refresh { refresh_token: old.clone() }).await?
    {
        login = Login { token, expires, refresh_token: refresh_token.or(Some(old)), name: None };
        file.write(&login)?;
    }
    Ok(Some(login.token))
}

async fn forget(client: &Client, url: &str) -> anyhow::Result<()> {
    let Some((file, Login { token, name, expires, .. })) = LoginFile::read(url).await? else { return Ok(()) };
    if let Some(name) = name.filter(|_| expires > Timestamp::now().as_second())
        && let Err(error) = client.with_token(Some(token)).ddl(&format!("DROP TOKEN {}", quote(&name))).await
    {
        eprint_line!("the token {name} was not dropped: {error}");
    }
    file.remove()
}

async fn by_password(client: &Client, user: &str) -> anyhow::Result<Login> {
    let password = if stdin().is_terminal() {
        rpassword::prompt_password("Password: ")?
    } else {
        stdin().lines().next().context("no password was given")??
    };
    let client =
        client.with_token(Some(format!("{PASSWORD_TOKEN}{}", BASE64_STANDARD.encode(format!("{user}:{password}")))));
    let now = Timestamp::now();
    let name = format!("login_{}", now.strftime("%Y%m%d_%H%M%S_%3f"));
    let answer = client.query(&SqlRequest::new(format!("CREATE TOKEN {name} VALID FOR '{VALID_DAYS} days'"))).await?;
    let token = answer
        .rows
        .iter()
        .flatten()
        .find_map(|cell| cell.as_str())
        .context("the gateway has sent no token")?
        .to_owned();
    Ok(Login { token, expires: now.as_second() + VALID_DAYS * 24 * 60 * 60, refresh_token: None, name: Some(name) })
}

async fn by_device_code(client: &Client) -> anyhow::Result<Login> {
    let LoginAnswer::Device(code) = client.log_in(&LoginRequest::Device).await? else {
        bail!("the issuer has sent no device code")
    };
    eprint_line!(
        "Open {} and confirm the code {}",
        code.verification_uri_complete.unwrap_or(code.verification_uri),
        code.user_code
    );
    let (begun, mut pause) = (Instant::now(), code.interval.unwrap_or(POLL_SECONDS).clamp(1, 60));
    let poll = LoginRequest::Poll { device_code: code.device_code };
    while begun.elapsed().as_secs() < code.expires_in {
        sleep(Duration::from_secs(pause)).await;
        match client.log_in(&poll).await? {
            LoginAnswer::Token { token, expires, refresh_token } => {
                return Ok(Login { token, expires, refresh_token, name: None });
            }
            LoginAnswer::Pending { slow_down: true } => pause += POLL_SECONDS,
            _ => {}
        }
    }
    bail!("the code was not confirmed in time")
}
