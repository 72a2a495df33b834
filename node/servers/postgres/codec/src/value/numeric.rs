//! Numbers as text, and the binary format of `numeric`: a count, a weight, a sign, a scale, and digits of base 10,000.

use std::fmt::{Display, LowerExp};

use bytes::{Buf, BufMut, BytesMut};

use super::put;

const POSITIVE: u16 = 0;
const NEGATIVE: u16 = 0x4000;
const SPECIAL: [(u16, &str); 3] = [(0xc000, "NaN"), (0xd000, "Infinity"), (0xf000, "-Infinity")];
/// The most decimal digits on either side of the point: enough for any DOUBLE. Eight bytes could ask for 131,072.
const DIGITS: i32 = 400;

pub(super) fn decimal(unscaled: i128, scale: u8, out: &mut BytesMut) {
    let (sign, digits, width) = (if unscaled < 0 { "-" } else { "" }, unscaled.unsigned_abs(), usize::from(scale));
    match 10_u128.saturating_pow(scale.into()) {
        1 => put!(out, "{unscaled}"),
        one => put!(out, "{sign}{}.{:0width$}", digits / one, digits % one),
    }
}

/// Writes the shortest text that reads as the same number, with an exponent from `scientific` on.
pub(super) fn float(value: impl Copy + Display + LowerExp + Into<f64>, scientific: f64, out: &mut BytesMut) {
    match value.into() {
        f64::INFINITY => out.put_slice(b"Infinity"),
        f64::NEG_INFINITY => out.put_slice(b"-Infinity"),
        wide if wide == 0.0 || wide.is_nan() || (1e-4..scientific).contains(&wide.abs()) => put!(out, "{value}"),
        _ => {
            let text = format!("{value:e}");
            let (digits, exponent) = text.split_once('e').unwrap_or_default();
            put!(out, "{digits}e{:+03}", exponent.parse().unwrap_or(0));
        }
    }
}

/// Encodes a number that is written without an exponent.
pub(super) fn encode(text: &str, out: &mut BytesMut) -> Option<()> {
    let (sign, text) = text.strip_prefix('-').map_or((POSITIVE, text), |text| (NEGATIVE, text));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number = |digits: &[u8]| digits.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    let mut digits: Vec<u16> = whole.as_bytes().rchunks(4).rev().map(number).collect();
    let mut weight = i16::try_from(digits.len()).ok()? - 1;
    let scale = i16::try_from(fraction.len()).ok()?;
    digits.extend(fraction.as_bytes().chunks(4).map(|chunk| number(chunk) * 10_u16.pow(4 - chunk.len() as u32)));
    let mut digits = digits.as_slice();
    while let [0, rest @ ..] = digits {
        (digits, weight) = (rest, weight - 1);
    }
    while let [rest @ .., 0] = digits {
        digits = rest;
    }
    out.put_u16(digits.len() as u16);
    out.put_i16(if digits.is_empty() { 0 } else { weight });
    out.put_u16(sign);
    out.put_i16(scale);
    digits.iter().for_each(|digit| out.put_u16(*digit));
    Some(())
}

pub(super) fn decode(mut bytes: &[u8]) -> Option<String> {
    let (count, weight) = (bytes.try_get_u16().ok()?, i32::from(bytes.try_get_i16().ok()?));
    let (sign, scale) = (bytes.try_get_u16().ok()?, i32::from(bytes.try_get_u16().ok()?));
    let mut text = match sign {
        POSITIVE => String::new(),
        NEGATIVE => "-".to_owned(),
        _ => return SPECIAL.iter().find(|(code, _)| *code == sign).map(|(_, name)| (*name).to_owned()),
    };
    let (digits, []) = bytes.as_chunks::<2>() else { return None };
    let is_valid = digits.len() == usize::from(count) && digits.iter().all(|digit| u16::from_be_bytes(*digit) < 10_000);
    if !is_valid || weight * 4 > DIGITS || scale > DIGITS {
        return None;
    }
    let digit = |power: i32| {
        let digit = usize::try_from(weight - power).ok().and_then(|index| digits.get(index));
        digit.map_or(0, |digit| u16::from_be_bytes(*digit))
    };
    put!(&mut text, "{}", digit(weight.max(0)));
    (0..weight).rev().for_each(|power| put!(&mut text, "{:04}", digit(power)));
    if scale > 0 {
        text.push('.');
        let end = text.len() + scale as usize;
        (1..=(scale + 3) / 4).for_each(|place| put!(&mut text, "{:04}", digit(-place)));
        text.truncate(end);
    }
    Some(text)
}
