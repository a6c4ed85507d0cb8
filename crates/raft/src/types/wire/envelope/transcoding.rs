//! The control messages by which the oldest members transcode a newer node's commands.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::BootId;

use crate::types::envelope::{Program, Transcoded, Transcoding};
use crate::types::wire::WireError;
use crate::types::wire::configuration::{put_bytes, put_list};
use crate::types::wire::reader::{Reader, ReaderExt};

pub(super) fn put(out: &mut BytesMut, message: &Transcoding) {
    match message {
        Transcoding::Returned { boot, sequence, oldest, commands } => {
            put_head(out, 0, *boot, *sequence);
            put_list(out, oldest, |out, node| out.put_u64_le(node.get()));
            put_commands(out, commands);
        }
        Transcoding::Request { boot, number, version, commands } => {
            put_head(out, 1, *boot, *number);
            out.put_u32_le(*version);
            put_commands(out, commands);
        }
        Transcoding::Reply { boot, number, version, results } => {
            put_head(out, 2, *boot, *number);
            out.put_u32_le(*version);
            put_list(out, results, put_result);
        }
        Transcoding::Forward { boot, sequence, transcoder, commands } => {
            put_head(out, 3, *boot, *sequence);
            out.put_u64_le(transcoder.node.get());
            out.put_u32_le(transcoder.version);
            put_commands(out, commands);
        }
    }
}

pub(super) fn decode(reader: &mut Reader) -> Result<Transcoding, WireError> {
    let step = reader.u8()?;
    let boot = BootId::new(reader.u64()?);
    let number = reader.u64()?;
    Ok(match step {
        0 => Transcoding::Returned {
            boot,
            sequence: number,
            oldest: reader.list(Reader::node)?,
            commands: reader.list(Reader::counted_bytes)?,
        },
        1 => Transcoding::Request {
            boot,
            number,
            version: reader.u32()?,
            commands: reader.list(Reader::counted_bytes)?,
        },
        2 => {
            Transcoding::Reply { boot, number, version: reader.u32()?, results: reader.list(decode_result)? }
        }
        3 => Transcoding::Forward {
            boot,
            sequence: number,
            transcoder: Program { node: reader.node()?, version: reader.u32()? },
            commands: reader.list(Reader::counted_bytes)?,
        },
        _ => return Err(WireError::Field("step")),
    })
}

fn put_head(out: &mut BytesMut, step: u8, boot: BootId, number: u64) {
    out.put_u8(step);
    out.put_u64_le(boot.get());
    out.put_u64_le(number);
}

fn put_commands(out: &mut BytesMut, commands: &[Bytes]) {
    put_list(out, commands, |out, command| put_bytes(out, command));
}

fn put_result(out: &mut BytesMut, result: &Result<Transcoded, String>) {
    out.put_u8(result.is_ok().into());
    match result {
        Ok(Transcoded { proposal, ignored_fields }) => {
            put_bytes(out, proposal);
            put_list(out, ignored_fields, |out, field| put_bytes(out, field.as_bytes()));
        }
        Err(reason) => put_bytes(out, reason.as_bytes()),
    }
}

fn decode_result(reader: &mut Reader) -> Result<Result<Transcoded, String>, WireError> {
    if !reader.flag("result flag")? {
        return text(reader).map(Err);
    }
    Ok(Ok(Transcoded { proposal: reader.counted_bytes()?, ignored_fields: reader.list(text)? }))
}

fn text(reader: &mut Reader) -> Result<String, WireError> {
    String::from_utf8(reader.counted_bytes()?.into()).or(Err(WireError::Field("text")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode(message: &Transcoding) -> Bytes {
        let mut out = BytesMut::new();
        put(&mut out, message);
        out.freeze()
    }

    proptest! {
        #[test]
        fn a_message_decodes_only_from_its_own_bytes(
            step in 0..4_usize,
            number: u64,
            version: u32,
            texts in prop::collection::vec(".{0,4}", 0..3),
            place: prop::sample::Index,
            byte: u8,
        ) {
            let boot = BootId::new(!number);
            let commands = Vec::from_iter(texts.iter().cloned().map(Bytes::from));
            let mut results = Vec::from_iter(texts.iter().cloned().map(Err));
            results.push(Ok(Transcoded { proposal: commands.concat().into(), ignored_fields: texts }));
            let transcoder = Program { node: number.into(), version };
            let message = match step {
                0 => Transcoding::Returned { boot, sequence: number, oldest: vec![transcoder.node], commands },
                1 => Transcoding::Request { boot, number, version, commands },
                2 => Transcoding::Reply { boot, number, version, results },
                _ => Transcoding::Forward { boot, sequence: number, transcoder, commands },
            };
            let bytes = encode(&message);
            let place = place.index(bytes.len());
            prop_assert!(decode(&mut Reader::new(bytes.slice(..place))).is_err());
            prop_assert_eq!(decode(&mut Reader::new(bytes.clone())), Ok(message));

            let mut edited = bytes.to_vec();
            edited[place] = byte;
            if let Ok(other) = decode(&mut Reader::new(edited.clone().into())) {
                prop_assert!(edited.starts_with(&encode(&other)));
            }
        }
    }
}
