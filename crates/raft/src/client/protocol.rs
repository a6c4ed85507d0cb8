//! The calls between clients and servers. The design page has the layout.

#[cfg(test)]
mod frozen;

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_core::internal::Scratch;
use quorate_transport::{Access, Body, ProtocolId};

use super::consistency::Consistency;
use crate::node::feed::Keys;
use crate::node::feed::buffer::{Cursor, Events, Item, Page};
use crate::node::feed::key_set::KeySet;
use crate::types::entry::Index;
use crate::types::identity::Instance;
use crate::types::read_token::ReadToken;
use crate::types::session_id::SessionId;
use crate::types::state_machine::nanos;
use crate::types::wire::WireError;
use crate::types::wire::configuration::{put_bytes, put_list, put_optional};
use crate::types::wire::reader::{Reader, ReaderExt};

/// The transport protocol ID of clients' commands, queries and administration. The channel is the group.
pub const CLIENT_PROTOCOL: ProtocolId = ProtocolId::new(0x0002);
/// The transport protocol ID of subscriptions. They wait for long, so they must not use up the limit of other
/// calls. It also takes an urgent command that [`CLIENT_PROTOCOL`] has no room for.
pub const FEED_PROTOCOL: ProtocolId = ProtocolId::new(0x0003);

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Request {
    /// Asks for the member list as the server knows it.
    Route,
    Open,
    Close(Vec<SessionId>),
    Propose {
        once: Option<(SessionId, u64)>,
        version: u32,
        command: Bytes,
        /// It is not encoded, but selects the control lane.
        is_urgent: bool,
    },
    Query {
        consistency: Consistency,
        token: ReadToken,
        query: Bytes,
    },
    Poll {
        cursor: Cursor,
        keys: KeySet,
        log: ReadToken,
        wait: Duration,
    },
    Admin(Bytes),
}

/// What each request names: the cluster that the client uses, and the first and the last that it has
/// left for a successor.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Expected {
    pub(super) current: Option<Instance>,
    pub(super) replaced: [Option<Instance>; 2],
    /// Whether a successor may carry out the request.
    pub(super) follows: bool,
}

impl Expected {
    pub(super) fn accepts(self, instance: Option<Instance>) -> bool {
        self.current.is_none() || self.current == instance
    }

    pub(super) fn has_left(self, instance: Instance) -> bool {
        self.replaced.contains(&Some(instance))
    }

    pub(super) fn write(self, out: &mut impl BufMut) {
        for instance in [self.current, self.replaced[0], self.replaced[1]] {
            out.put_u64_le(Instance::encode(instance));
        }
        out.put_u8(self.follows.into());
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let [current, replaced @ ..] = [reader.u64()?, reader.u64()?, reader.u64()?].map(Instance::decode);
        Ok(Self { current, replaced, follows: reader.u8()? != 0 })
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Reply {
    pub(super) leader: Option<NodeId>,
    pub(super) token: ReadToken,
    pub(super) result: Result<Bytes, Failure>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Failure {
    pub(super) code: Code,
    pub(super) text: String,
}

/// Why an attempt failed. The numbers are sent, so the order is fixed.
///
/// The codes from `Indeterminate` to `Denied` become the `ClientError` of the same name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Code {
    /// Not done. Retry on another server.
    Elsewhere = 1,
    /// Not done. Retry after a pause.
    Busy,
    /// The outcome is unknown. Retry on another server.
    InDoubt,
    SessionExpired,
    Indeterminate,
    Refused,
    TooLarge,
    VersionRequired,
    Codec,
    ResponseLost,
    ForeignToken,
    AdminDisabled,
    Closed,
    Denied,
    /// Not done. The server is not of the expected cluster.
    OtherCluster,
    /// Not done. The server's cluster was restored or recovered from the expected one, which may still run.
    Successor,
    /// Not done. The replicas are in a dispute. Retry after a pause.
    Disputed,
    /// Not done. The node has no server for the group, but may be starting one. The client concludes this,
    /// and no reply has it.
    NotServed,
    /// Like `NotServed`, from a node that has said [`NO_SUCH_GROUP`].
    NoSuchGroup,
}

/// Starts the text of an `Unsupported` status from a node that serves other groups, and does not expect to
/// serve this one. It is part of the protocol.
pub(super) const NO_SUCH_GROUP: &str = "it has no such group, and ";

impl Code {
    const ALL: [Self; 17] = [
        Self::Elsewhere,
        Self::Busy,
        Self::InDoubt,
        Self::SessionExpired,
        Self::Indeterminate,
        Self::Refused,
        Self::TooLarge,
        Self::VersionRequired,
        Self::Codec,
        Self::ResponseLost,
        Self::ForeignToken,
        Self::AdminDisabled,
        Self::Closed,
        Self::Denied,
        Self::OtherCluster,
        Self::Successor,
        Self::Disputed,
    ];

    /// Whether the client tries another server.
    pub(super) fn leaves_server(self) -> bool {
        matches!(
            self,
            Self::Elsewhere
                | Self::OtherCluster
                | Self::Successor
                | Self::NotServed
                | Self::NoSuchGroup
                | Self::InDoubt
        )
    }

    /// Whether the client tries again.
    pub(super) fn is_transient(self) -> bool {
        self.leaves_server() || matches!(self, Self::Busy | Self::Disputed)
    }

    /// Drops the text's statement of the outcome, which the client's error makes for all attempts together.
    pub(super) fn because(self, cause: impl ToString) -> Failure {
        let text = cause.to_string();
        let prefixes = ["not done: ", "not committed: ", "outcome unknown: "];
        let cause = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text);
        Failure { code: self, text: cause.chars().take(TEXT_CHARS_MAX).collect() }
    }
}

impl Request {
    /// The least that the caller needs. A command or an administrative request may need more.
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Route | Self::Query { .. } | Self::Poll { .. } | Self::Admin(_) => Access::Read,
            Self::Open | Self::Close(_) | Self::Propose { .. } => Access::Write,
        }
    }

    pub(super) fn encode(&self, expected: Expected) -> Body {
        let mut head = Scratch::default();
        let out = &mut *head;
        out.put_u8(REQUEST_VERSION);
        expected.write(out);
        let mut payload = None;
        match self {
            Self::Route => out.put_u8(0),
            Self::Open => out.put_u8(1),
            Self::Close(sessions) => {
                out.put_u8(2);
                put_list(out, sessions, |out, session| out.put_u128_le((*session).into()));
            }
            Self::Propose { once, version, command, .. } => {
                out.put_slice(&[3, once.is_some().into()]);
                if let Some((session, sequence)) = *once {
                    out.put_u128_le(session.into());
                    out.put_u64_le(sequence);
                }
                out.put_u32_le(*version);
                payload = Some(command);
            }
            Self::Query { consistency, token, query } => {
                out.put_slice(&[4, *consistency as u8]);
                put_token(out, *token);
                payload = Some(query);
            }
            Self::Poll { cursor, keys, log, wait } => {
                out.put_u8(7);
                put_cursor(out, *cursor);
                put_list(out, keys.ranges(), put_keys);
                put_token(out, *log);
                out.put_u32_le(wait.as_millis() as u32);
            }
            Self::Admin(request) => {
                out.put_u8(6);
                payload = Some(request);
            }
        }
        with_payload(head, payload.unwrap_or(&Bytes::new()))
    }

    pub(super) fn decode(bytes: Bytes) -> Result<(Self, Expected), WireError> {
        use Consistency::{Lease, Linearizable, Local, Sequential};
        // The previous release closes its sessions in version 1, which names no cluster.
        let is_bare_close = bytes.starts_with(&[1, 2]);
        let mut reader = Reader::new(bytes);
        let expected = match reader.u8()? {
            REQUEST_VERSION => Expected::read(&mut reader)?,
            _ if is_bare_close => Expected::default(),
            version => return Err(WireError::Version(version)),
        };
        let request = match reader.u8()? {
            0 => Self::Route,
            1 => Self::Open,
            2 => Self::Close(reader.list(|reader| reader.u128().map(SessionId::from))?),
            3 => Self::Propose {
                once: reader.optional(|reader| Ok((reader.u128()?.into(), reader.u64()?)))?,
                version: reader.u32()?,
                command: reader.rest(),
                is_urgent: false,
            },
            4 => Self::Query {
                consistency: reader.one_of(&[Linearizable, Lease, Sequential, Local], "consistency")?,
                token: token(&mut reader)?,
                query: reader.rest(),
            },
            7 => Self::Poll {
                cursor: cursor(&mut reader)?,
                keys: KeySet::new(reader.list(keys)?),
                log: token(&mut reader)?,
                wait: Duration::from_millis(reader.u32()?.into()),
            },
            6 => Self::Admin(reader.rest()),
            _ => return Err(WireError::Field("kind")),
        };
        reader.finish().map(|()| (request, expected))
    }
}

impl Reply {
    pub(super) fn encode(self) -> Body {
        let mut head = Scratch::default();
        let out = &mut *head;
        out.put_u8(REPLY_VERSION);
        put_optional(out, self.leader.map(NodeId::get));
        put_token(out, self.token);
        out.put_u8(self.result.as_ref().map_or_else(|failure| failure.code as u8, |_| 0));
        with_payload(head, &self.result.unwrap_or_else(|failure| failure.text.into()))
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = versioned(bytes)?;
        let leader = reader.optional_u64("leader")?.map(NodeId::new);
        let token = token(&mut reader)?;
        let code = usize::from(reader.u8()?);
        let rest = reader.rest();
        let result = match code.checked_sub(1) {
            None => Ok(rest),
            // A later release may have more codes.
            Some(at) => {
                Err(Code::ALL.get(at).unwrap_or(&Code::Indeterminate).because(String::from_utf8_lossy(&rest)))
            }
        };
        Ok(Self { leader, token, result })
    }
}

/// A call or its answer in words, for the report of a simulation.
pub(crate) fn describe(bytes: Bytes, is_answer: bool) -> Result<String, WireError> {
    if is_answer {
        return Ok(match Reply::decode(bytes)? {
            Reply { result: Ok(_), token, .. } => format!("Ok, at index {}", token.index),
            Reply { result: Err(Failure { code, text }), .. } => format!("{code:?}: {text}"),
        });
    }
    Ok(match Request::decode(bytes)?.0 {
        Request::Route => "ListMembers".to_owned(),
        Request::Open => "OpenSession".to_owned(),
        Request::Close(_) => "CloseSession".to_owned(),
        Request::Propose { once: Some((_, sequence)), .. } => {
            format!("Propose, number {sequence} of its session")
        }
        Request::Propose { once: None, .. } => "Propose, without a session".to_owned(),
        Request::Query { consistency, .. } => format!("Query, {consistency:?}"),
        Request::Poll { cursor, .. } => format!("PollFeed from index {}", cursor.index),
        Request::Admin(_) => "Admin".to_owned(),
    })
}

/// The answer to [`Request::Open`].
#[derive(PartialEq, Debug)]
pub(super) struct OpenedSession {
    pub(super) id: SessionId,
    pub(super) timeout: Duration,
}

impl OpenedSession {
    pub(super) fn encode(&self) -> Bytes {
        let id = u128::from(self.id).to_le_bytes();
        let timeout = nanos(self.timeout).to_le_bytes();
        [&id[..], &timeout].concat().into()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let id = reader.u128()?.into();
        let timeout = Duration::from_nanos(reader.u64()?);
        Ok(Self { id, timeout })
    }
}

pub(super) fn encode_page(page: Page) -> Bytes {
    let mut out = BytesMut::new();
    match page {
        Page::Gap(first) => {
            out.put_u8(1);
            out.put_u64_le(first);
        }
        Page::Events(Events { items, next, has_more, progress }) => {
            out.put_u8(2);
            put_cursor(&mut out, next);
            put_list(&mut out, &items, |out, item| {
                put_cursor(out, item.at);
                put_optional_bytes(out, item.key.as_deref());
                put_bytes(out, &item.event);
            });
            out.put_slice(&[has_more.into(), progress.is_some().into()]);
            if let Some(progress) = &progress {
                put_indexed(&mut out, progress);
            }
        }
    }
    out.freeze()
}

pub(super) fn decode_page(bytes: Bytes) -> Result<Page, WireError> {
    // A copy, because one queued event must not keep its whole page in memory.
    let event = |reader: &mut Reader| reader.counted_bytes().map(|event| Bytes::copy_from_slice(&event));
    let mut reader = Reader::new(bytes);
    let page = match reader.u8()? {
        1 => Page::Gap(reader.u64()?),
        2 => Page::Events(Events {
            next: cursor(&mut reader)?,
            items: reader.list(|reader| {
                Ok(Item {
                    at: cursor(reader)?,
                    key: reader.optional(Reader::counted_bytes)?,
                    event: event(reader)?,
                })
            })?,
            has_more: reader.flag("has_more")?,
            progress: reader.optional(|reader| Ok((reader.u64()?, event(reader)?)))?,
        }),
        _ => return Err(WireError::Field("page kind")),
    };
    reader.finish().map(|()| page)
}

fn put_indexed(out: &mut impl BufMut, (index, event): &(Index, Bytes)) {
    out.put_u64_le(*index);
    put_bytes(out, event);
}

fn versioned(bytes: Bytes) -> Result<Reader, WireError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        REPLY_VERSION => Ok(reader),
        version => Err(WireError::Version(version)),
    }
}

/// Copying a short payload costs less than a second chunk.
fn with_payload(mut head: Scratch, payload: &Bytes) -> Body {
    if payload.len() > 2 << 10 {
        return Body::with_slices(head.into_bytes(), [payload.clone()]);
    }
    head.extend_from_slice(payload);
    head.into_bytes().into()
}

fn put_token(out: &mut impl BufMut, token: ReadToken) {
    out.put_u64_le(Instance::encode(token.instance));
    out.put_u64_le(token.index);
}

fn token(reader: &mut Reader) -> Result<ReadToken, WireError> {
    Ok(ReadToken { instance: Instance::decode(reader.u64()?), index: reader.u64()? })
}

fn put_cursor(out: &mut impl BufMut, cursor: Cursor) {
    out.put_u64_le(cursor.index);
    out.put_u64_le(cursor.skip);
}

fn cursor(reader: &mut Reader) -> Result<Cursor, WireError> {
    Ok(Cursor { index: reader.u64()?, skip: reader.u64()? })
}

fn put_keys(out: &mut impl BufMut, keys: &Keys) {
    put_bytes(out, keys.start());
    put_optional_bytes(out, keys.end());
}

fn keys(reader: &mut Reader) -> Result<Keys, WireError> {
    Ok(Keys { start: reader.counted_bytes()?, end: reader.optional(Reader::counted_bytes)? })
}

fn put_optional_bytes(out: &mut impl BufMut, bytes: Option<&[u8]>) {
    out.put_u8(bytes.is_some().into());
    if let Some(bytes) = bytes {
        put_bytes(out, bytes);
    }
}

/// How long a server holds a poll. A subscriber notices a frozen server after this and `attempt_timeout`.
pub(super) const POLL_WAIT: Duration = Duration::from_secs(2);

const REQUEST_VERSION: u8 = 2;
const REPLY_VERSION: u8 = 1;
const TEXT_CHARS_MAX: usize = 1024;
/// The size of a reply without its result.
pub(super) const REPLY_HEAD_BYTES: usize = 27;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn calls_decode_to_themselves(number: u64, bytes: Vec<u8>, text in "[a-z ]{0,9}", code in 0..17usize) {
            let token = ReadToken { instance: Instance::decode(3), index: number };
            let bytes = Bytes::from(bytes);
            let session = SessionId::from(u128::from(number));
            let cursor = Cursor { index: number, skip: 2 };
            for request in [
                Request::Route,
                Request::Open,
                Request::Close(vec![session]),
                Request::Propose { once: Some((session, number)), version: 3, command: bytes.clone(), is_urgent: false },
                Request::Query { consistency: Consistency::Sequential, token, query: bytes.clone() },
                Request::Poll { cursor, keys: KeySet::new(vec![Keys::prefix(&bytes), "k".into()]), log: token, wait: Duration::from_secs(2) },
                Request::Admin(bytes.clone()),
            ] {
                for expected in [Expected::default(), Expected { current: token.instance, replaced: [Instance::decode(number), None], follows: code > 7 }] {
                    prop_assert_eq!(Request::decode(request.encode(expected).into_bytes()), Ok((request.clone(), expected)));
                }
            }
            for result in [Ok(bytes.clone()), Err(Code::ALL[code].because(text))] {
                let reply = Reply { leader: Some(number.into()), token, result };
                prop_assert_eq!(Reply::decode(reply.clone().encode().into_bytes()), Ok(reply));
            }
            let item = Item { at: Cursor { index: number, skip: u64::MAX }, key: None, event: bytes.clone() };
            let plain = Events { items: vec![item.clone()], next: cursor, ..Events::default() };
            let items = vec![Item { key: Some(bytes.clone()), ..item }];
            let progress = Some((number, bytes));
            let keyed = Events { items, next: cursor, has_more: true, progress };
            for page in [Page::Gap(number), Page::Events(plain), Page::Events(keyed)] {
                let encoded = encode_page(page.clone());
                prop_assert!(decode_page(encoded.slice(..encoded.len() - 1)).is_err());
                prop_assert_eq!(decode_page(encoded), Ok(page));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(version in 1..=2u8, kind in 0..8u8, rest: Vec<u8>) {
            let bytes = Bytes::from([&[version, kind][..], &rest].concat());
            let _ = (Request::decode(bytes.clone()), Reply::decode(bytes.clone()), decode_page(bytes.slice(1..)));
        }
    }

    #[test]
    fn the_layout_is_frozen() {
        let request =
            Request::Propose { once: Some((1.into(), 2)), version: 3, command: "c".into(), is_urgent: true };
        let expected = [&[1, 3, 1][..], &1u128.to_le_bytes(), &2u64.to_le_bytes(), &[3, 0, 0, 0, b'c']];
        assert_eq!(Request::decode(expected.concat().into()), Err(WireError::Version(1)));
        let cluster =
            Expected { current: Instance::decode(5), replaced: [6, 7].map(Instance::decode), follows: true };
        let second =
            [&[2][..], &[5, 6, 7].map(u64::to_le_bytes).concat(), &[1], &expected.concat()[1..]].concat();
        assert_eq!(request.encode(cluster).into_bytes(), second);
        let reply =
            Reply { leader: None, token: ReadToken::default(), result: Err(Code::Closed.because("t")) };
        assert_eq!(reply.encode().into_bytes(), [&[1][..], &[0; REPLY_HEAD_BYTES - 2], &[13, b't']].concat());
    }
}
