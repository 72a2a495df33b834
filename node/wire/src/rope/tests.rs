use bytes::Buf;
use prost::Message;

use super::grpc::{append_message, peer_message};
use super::*;
use crate::proto::peer::Frame;
use crate::proto::store::{AppendRequest, RowsPart};

/// Around the lengths from which protobuf needs another byte for them, and from which values are shared.
const LENGTHS: [usize; 8] = [SHARED_BYTES, 0, 127, 128, SHARED_BYTES - 1, 1 << 21, SHARED_BYTES, 1];

fn values() -> Vec<Bytes> {
    (1..).zip(LENGTHS).map(|(byte, length)| vec![byte; length].into()).collect()
}

/// Decodes a gRPC message, after checking that it shares exactly the long ones of these values.
fn received<T: Message + Default>(message: Rope, values: &[Bytes]) -> T {
    let (length, pieces) = (message.len(), message.into_pieces());
    for value in values {
        let is_shared = pieces.iter().any(|piece| piece.as_ptr() == value.as_ptr());
        assert_eq!(is_shared, value.len() >= SHARED_BYTES, "{} bytes", value.len());
    }
    let mut bytes = Bytes::from(pieces.concat());
    assert_eq!(bytes.len(), length);
    assert_eq!((bytes.get_u8(), bytes.get_u32() as usize), (0, bytes.len()));
    T::decode(bytes).unwrap()
}

#[test]
fn a_rope_has_the_bytes_of_its_values_in_order() {
    let values = values();
    for split in 0..=values.len() {
        let [mut front, back] = [&values[..split], &values[split..]].map(|values| {
            let mut rope = Rope::default();
            values.iter().for_each(|value| rope.push(value.clone()));
            rope
        });
        front.append(back);
        assert_eq!(front.into_bytes(), values.concat(), "split at {split}");
    }
}

#[test]
fn frames_arrive_as_if_prost_had_encoded_them() {
    let head = |call| Frame { group: 7, from_replica: u64::MAX, to_replica: 2, call, kind: 1, ..Frame::default() };
    let all = values();
    for values in (0..all.len()).flat_map(|first| [&all[first..=first], &all[first..]]) {
        let sent = (0..).zip(values).map(|(call, body)| (head(call), body.clone().into())).collect();
        let mut frames = (0..).zip(values).map(|(call, body)| Frame { body: body.clone(), ..head(call) });
        let first = frames.next().unwrap();
        assert_eq!(received::<Frame>(peer_message(sent), values), Frame { more: frames.collect(), ..first });
    }
}

#[test]
fn parts_arrive_as_if_prost_had_encoded_them() {
    let values = values();
    let part = |(partition, data): (u32, &Bytes)| RowsPart {
        partition,
        key: Bytes::from_static(b"key"),
        data: data.clone(),
        gone: Bytes::from_static(b"gone"),
        ..RowsPart::default()
    };
    let request = AppendRequest { parts: (0..).zip(&values).map(part).collect(), timeout_ms: 9, admit_ms: 3 };
    assert_eq!(received::<AppendRequest>(append_message(request.clone()), &values), request);
}
