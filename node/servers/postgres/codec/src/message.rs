//! What `pgwire`'s messages lack: writing in place, strict UTF-8, and the options of a startup message.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use pgwire::messages::startup::SASLInitialResponse;
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage};

use crate::error::{Error, Result, sqlstate};

pub const MECHANISM: &str = "SCRAM-SHA-256";
use crate::value::utf8;

/// A message begins with its type and its length.
pub const HEADER_BYTES: usize = 5;

/// Writes a message in place. After an error, nothing of it remains.
pub fn write_frame(kind: u8, out: &mut BytesMut, body: impl FnOnce(&mut BytesMut) -> Result<()>) -> Result<()> {
    let start = out.len();
    out.put_slice(&[kind, 0, 0, 0, 0]);
    body(out).inspect_err(|_| out.truncate(start))?;
    let length = (out.len() - start - 1) as u32;
    out[start + 1..start + HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Decodes a complete message of an authenticated client.
pub fn decode(mut frame: BytesMut) -> Result<PgWireFrontendMessage> {
    // pgwire would replace invalid UTF-8, and take a statement without its terminator for an empty one.
    let mut strings = frame.get(HEADER_BYTES..).unwrap_or_default().split_inclusive(|byte| *byte == 0);
    let sql = match frame.first() {
        Some(b'Q') => strings.next(),
        Some(b'P') => strings.nth(1),
        _ => Some(&b"\0"[..]),
    };
    let incomplete = || Error::protocol("a message is incomplete").fatal();
    utf8(sql.filter(|sql| sql.ends_with(b"\0")).ok_or_else(incomplete)?)?;
    let mut context = DecodeContext::default();
    (context.awaiting_frontend_ssl, context.awaiting_frontend_startup) = (false, false);
    PgWireFrontendMessage::decode(&mut frame, &context)?.ok_or_else(incomplete)
}

/// The first SCRAM message, from the body of a SASLInitialResponse.
pub fn client_first(mut body: BytesMut) -> Result<String> {
    let length = body.len() + 4;
    let response = SASLInitialResponse::decode_body(&mut body, length, &DecodeContext::default())?;
    match response.data {
        Some(data) if response.auth_method == MECHANISM => Ok(utf8(&data)?.to_owned()),
        _ => Err(Error::protocol(format!("the server supports only {MECHANISM}"))),
    }
}

/// The parameters of a startup message, with those in `options`: `-c name=value --name=value`.
pub fn parameters(body: &[u8]) -> Result<BTreeMap<String, String>> {
    let mut strings = utf8(body)?.split('\0').map(str::to_owned);
    let pair = || strings.next().filter(|name| !name.is_empty()).zip(strings.next());
    let mut parameters: BTreeMap<_, _> = std::iter::from_fn(pair).collect();
    for word in words(&parameters.remove("options").unwrap_or_default()) {
        let setting = word.strip_prefix("-c").or_else(|| word.strip_prefix("--")).unwrap_or(&word);
        if let Some((name, value)) = setting.split_once('=') {
            parameters.entry(name.replace('-', "_")).or_insert_with(|| value.to_owned());
        } else if !setting.is_empty() {
            return Err(Error::new(sqlstate::SYNTAX_ERROR, format!("options has \"{word}\": write -c name=value")));
        }
    }
    Ok(parameters)
}

/// Splits at spaces that no backslash escapes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut chars) = (Vec::new(), String::new(), text.chars());
    while let Some(char) = chars.next() {
        match char {
            '\\' => word.extend(chars.next()),
            _ if char.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(char),
        }
    }
    words.push(word);
    words
}
