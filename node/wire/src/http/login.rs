//! Who a client is, and how people sign in with OIDC.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response of `GET /v1/user`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserAnswer {
    pub name: String,
    /// `password`, `token NAME`, `oidc`, `tokens file` or `none`.
    pub credential: String,
    /// The roles whose privileges the user inherits, such as `admin`, `write`, `read`, `monitor` and `auditor`.
    pub roles: Vec<String>,
    pub creates_roles: bool,
    /// Whether the user may insert into some table, or create one.
    pub loads: bool,
    /// With this, the console encrypts what a browser stores for the user. Null for a token of the file.
    pub storage_key: Option<String>,
}

/// The response of `GET /v1/login`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IssuerAnswer {
    /// Null without single sign-on.
    pub issuer: Option<String>,
}

/// The body of `POST /v1/login`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum LoginRequest {
    /// Begins the authorization code flow with PKCE (RFC 7636).
    Authorize {
        redirect_uri: String,
        state: String,
        code_challenge: String,
    },
    Code {
        redirect_uri: String,
        code: String,
        code_verifier: String,
    },
    /// Begins the device flow (RFC 8628).
    Device,
    Poll {
        device_code: String,
    },
    Refresh {
        refresh_token: String,
    },
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "next", rename_all = "snake_case")]
pub enum LoginAnswer {
    Redirect {
        url: String,
    },
    Device(DeviceCode),
    /// The person has not confirmed the device yet.
    Pending {
        slow_down: bool,
    },
    /// A bearer token, which expires at this second since the Unix epoch.
    Token {
        token: String,
        expires: i64,
        refresh_token: Option<String>,
    },
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeviceCode {
    pub device_code: String,
    pub user_code: String,
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    pub verification_uri_complete: Option<String>,
    /// In seconds, like the next.
    pub expires_in: u64,
    pub interval: Option<u64>,
}

/// Begins a bearer token that is `USER:PASSWORD` in Base64, for clients that can send nothing but bearer tokens.
pub const PASSWORD_TOKEN: &str = "basic.";
