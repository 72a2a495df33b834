//! The stored logins: one private file for each gateway's address.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Context;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::client::state;

#[derive(Serialize, Deserialize)]
pub(super) struct Login {
    pub token: String,
    /// In seconds since the Unix epoch.
    pub expires: i64,
    pub refresh_token: Option<String>,
    /// That of an API token.
    pub name: Option<String>,
}

/// It holds a lock, since an issuer ends a login whose refresh token is used twice.
pub(super) struct LoginFile {
    path: PathBuf,
    _lock: File,
}

impl LoginFile {
    pub(super) async fn lock(url: &str) -> anyhow::Result<Self> {
        state::create_private_folder(&state::folder()?)?;
        let path = path(url)?;
        let lock = File::create(path.with_extension("lock"))?;
        Ok(Self { path, _lock: tokio::task::spawn_blocking(move || lock.lock().map(|()| lock)).await?? })
    }

    pub(super) async fn read(url: &str) -> anyhow::Result<Option<(Self, Login)>> {
        if !path(url).is_ok_and(|path| path.exists()) {
            return Ok(None);
        }
        let file = Self::lock(url).await?;
        let login = serde_json::from_slice(&fs::read(&file.path)?)
            .with_context(|| format!("{} is damaged: delete it", file.path.display()))?;
        Ok(Some((file, login)))
    }

    pub(super) fn write(&self, login: &Login) -> anyhow::Result<()> {
        let new = NamedTempFile::new_in(state::folder()?)?;
        serde_json::to_writer(&new, login)?;
        Ok(new.persist(&self.path).map(drop)?)
    }

    pub(super) fn remove(self) -> anyhow::Result<()> {
        Ok(fs::remove_file(&self.path)?)
    }
}

fn path(url: &str) -> anyhow::Result<PathBuf> {
    Ok(state::folder()?.join(format!("login-{}.json", BASE64_URL_SAFE_NO_PAD.encode(url.trim_end_matches('/')))))
}
