//! A connection to one broker, with one request at a time.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiVersionsRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::scram::Scram;
use crate::connection::{Address, Connection};
use crate::error::{Error, Result};
use crate::socket::{self, CONNECT_TIME, Socket};

const REQUEST_TIME: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 64 << 20;

pub(crate) struct Broker {
    address: Address,
    socket: Socket,
    versions: Vec<ApiVersion>,
}

impl Broker {
    pub(crate) async fn connect(connection: &Connection, address: &Address) -> Result<Self> {
        if !connection.allows(address) {
            let advice = format!("an admin adds the option allow={address} to its URL");
            return Err(Error::Transient(format!("the connection does not allow the broker {address}: {advice}")));
        }
        let open = async {
            let stream = socket::connect(address).await?;
            match socket::ssl_mode(connection, "disable") {
                "disable" => Ok(Socket::Left(stream)),
                _ => socket::encrypt(stream, connection, address).await,
            }
        };
        let socket = timeout(CONNECT_TIME, open).await.unwrap_or_else(|late| Err(late.into()));
        let mut broker =
            Self { address: address.clone(), socket: socket.map_err(|error| error.at(address))?, versions: Vec::new() };
        broker.versions = broker.call(&ApiVersionsRequest::default(), 0).await?.api_keys;
        if !connection.user.is_empty() {
            broker.log_in(connection).await?;
        }
        Ok(broker)
    }

    async fn log_in(&mut self, connection: &Connection) -> Result<()> {
        let Connection { user, password, .. } = connection;
        let mechanism = connection.option("sasl").unwrap_or("scram-sha-512").to_ascii_uppercase();
        let offered = self.call(&SaslHandshakeRequest::default().with_mechanism(mechanism.clone().into()), 1).await?;
        if offered.error_code != 0 {
            let others = Vec::from_iter(offered.mechanisms.iter().map(|name| name.as_str()));
            return Err(Error::Transient(format!("{} does not offer sasl={mechanism}, only {others:?}", self.address)));
        }
        if mechanism == "PLAIN" {
            return self.authenticate(format!("\0{user}\0{password}")).await.map(drop);
        }
        let scram = Scram::new(&mechanism, user, raftduck_auth::scram::random_nonce());
        let challenge = self.authenticate(scram.first_message()).await?;
        let (proof, expected) =
            scram.prove(password, &challenge).ok_or_else(|| Error::transient("SCRAM has failed"))?;
        let is_genuine = self.authenticate(proof).await?.split(',').next() == Some(&expected);
        is_genuine.then_some(()).ok_or_else(|| Error::transient("the broker does not know the password"))
    }

    async fn authenticate(&mut self, message: String) -> Result<String> {
        let response = self.call(&SaslAuthenticateRequest::default().with_auth_bytes(message.into()), 1).await?;
        match response.error_code {
            0 => Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned()),
            _ => Err(Error::transient(response.error_message.unwrap_or_default()).at(&self.address)),
        }
    }

    /// Sends the request in this version, or in the newest that the broker knows.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        let known = self.versions.iter().find(|known| known.api_key == R::KEY);
        let version = known.map_or(version, |known| version.min(known.max_version));
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut message = BytesMut::zeroed(4);
        let encoded = header.with_client_id(Some("raftduck".into())).encode(&mut message, R::header_version(version));
        encoded.and_then(|()| request.encode(&mut message, version)).map_err(Error::fatal)?;
        let length = message.len() as u32 - 4;
        message.as_mut().put_u32(length);
        let response = timeout(REQUEST_TIME, self.exchange(&message)).await.unwrap_or_else(|late| Err(late.into()));
        let response = &mut response.map_err(|error| error.at(&self.address))?;
        let header = ResponseHeader::decode(response, R::Response::header_version(version));
        header.and_then(|_| R::Response::decode(response, version)).map_err(Error::transient)
    }

    async fn exchange(&mut self, message: &[u8]) -> Result<Bytes> {
        self.socket.write_all(message).await?;
        self.socket.flush().await?;
        let length = self.socket.read_u32().await.ok().map(|length| length as usize);
        let unfit =
            || Error::transient("no valid response: the broker is stopping, or expects another sslmode or a login");
        let mut response = vec![0; length.filter(|length| *length <= MAX_RESPONSE_BYTES).ok_or_else(unfit)?];
        self.socket.read_exact(&mut response).await?;
        Ok(response.into())
    }
}

pub(crate) fn check(error_code: i16) -> Result<()> {
    match ResponseError::try_from_code(error_code) {
        None => Ok(()),
        Some(ResponseError::UnknownTopicOrPartition) => Err(Error::transient("it does not exist")),
        Some(error) => Err(Error::Transient(format!("the broker reports {error}"))),
    }
}
