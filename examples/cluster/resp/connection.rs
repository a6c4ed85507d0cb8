//! Serves one client connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::Outcome;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::admin::{Flow, Session};
use super::backend::Backend;
use super::command::{FULL, NOT_INTEGER, OVERFLOW, TOO_LONG};
use super::group::{Group, Slot, Work};
use super::parser::Parser;
use super::reply::Token;
use super::server::Shared;
use super::table::{Admin, Control, Request, request};
use super::transaction::{Step, Transaction};
use crate::store::{Answer, Batch, Found, Obstacle, Op, READ_BYTES_MAX, Refused, matches};

/// Serves one client. Requests take effect and are answered in order.
///
/// Buffered requests are processed in groups: consecutive writes become one log command, and consecutive
/// reads one linearizable read. So a pipeline costs one consensus round per switch between writing and
/// reading, not one per request. A group starts only when the previous one is answered, so a read sees the
/// earlier writes and no write overtakes a failed one. Meanwhile further requests wait in the socket, which
/// gives the client backpressure.
pub(super) struct Connection<B> {
    stream: TcpStream,
    shared: Arc<Shared<B>>,
    session: Session,
    parser: Parser,
    input: BytesMut,
    output: BytesMut,
}

impl<B: Backend> Connection<B> {
    pub(super) fn new(stream: TcpStream, shared: Arc<Shared<B>>, session: Session) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Self { stream, shared, session, parser: Parser::default(), input, output }
    }

    /// Serves until the client disconnects, violates the protocol or stops reading, or until `closing` turns
    /// true between two groups.
    pub(super) async fn run(mut self, mut closing: watch::Receiver<bool>) -> io::Result<()> {
        loop {
            let flow = self.serve().await?;
            self.flush().await?;
            if flow == Flow::Close {
                return self.stream.shutdown().await;
            }
            self.input.reserve(self.parser.wanted(&self.input).max(READ_BYTES));
            let read = tokio::select! {
                read = self.stream.read_buf(&mut self.input) => Some(read?),
                () = closed(&mut closing) => None,
            };
            match read {
                Some(0) => return Ok(()),
                Some(_) => {}
                None => return self.stream.shutdown().await,
            }
        }
    }

    /// Answers every request that is complete.
    async fn serve(&mut self) -> io::Result<Flow> {
        let mut group = Group::default();
        loop {
            let args = match self.parser.next(&mut self.input) {
                Ok(Some(args)) => args,
                Ok(None) => break,
                Err(error) => {
                    self.settle(&mut group).await?;
                    self.put(Token::Error(format!("ERR Protocol error: {error}").into())).await?;
                    return Ok(Flow::Close);
                }
            };
            self.shared.count_command();
            group.count(&args);
            if self.dispatch(&mut group, args).await? == Flow::Close {
                return Ok(Flow::Close);
            }
            if group.is_full() {
                self.settle(&mut group).await?;
            }
        }
        self.settle(&mut group).await?;
        Ok(Flow::Go)
    }

    async fn dispatch(&mut self, group: &mut Group, mut args: Vec<Bytes>) -> io::Result<Flow> {
        if self.session.transaction.is_some() {
            // A queued slice would keep a whole read buffer in memory.
            args.iter_mut().for_each(|arg| *arg = Bytes::copy_from_slice(arg));
        }
        let is_named = |name: &[u8]| args.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
        let (is_exec, is_watch) = (is_named(b"exec"), is_named(b"watch"));
        // Also for a WATCH that is malformed.
        self.session.watch_refused |= is_watch && self.session.transaction.is_none();
        let reply = match (request(args), &mut self.session.transaction) {
            (Ok(Request::Control(control)), _) => {
                self.control(group, control).await?;
                return Ok(Flow::Go);
            }
            (Ok(Request::Admin(kind @ (Admin::Quit | Admin::Reset), args)), _)
            | (Ok(Request::Admin(kind, args)), None) => return self.administrate(group, kind, args).await,
            (Ok(Request::Write(op)), None) => {
                if !group.has_room_for_write(&op) {
                    self.settle(group).await?;
                }
                group.push_write(op);
                return Ok(Flow::Go);
            }
            (Ok(Request::Read(query)), None) => {
                if !group.has_room_for_read() {
                    self.settle(group).await?;
                }
                group.push_read(query);
                return Ok(Flow::Go);
            }
            (Err(text), transaction) if is_exec => {
                *transaction = None;
                discarded(text.trim_start_matches("ERR "))
            }
            (Ok(Request::Invalid(text)) | Err(text), None) => Token::Error(text),
            (Ok(Request::Write(op)), Some(open)) => open.push_op(op),
            (Ok(Request::Read(query)), Some(open)) => open.push_op(Op::Read(query)),
            (Ok(Request::Admin(kind, args)), Some(open)) => open.push_admin(kind, args),
            (Ok(Request::Invalid(text)), Some(open)) => open.push_invalid(text),
            (Err(text), Some(open)) => open.reject(text),
        };
        group.slots.push(Slot::Ready(reply));
        Ok(Flow::Go)
    }

    async fn control(&mut self, group: &mut Group, control: Control) -> io::Result<()> {
        let error = |text: &'static str| Token::Error(text.into());
        let reply = match (control, self.session.transaction.take()) {
            (Control::Multi, None) => {
                let after_watch = std::mem::take(&mut self.session.watch_refused).then_some(AFTER_WATCH);
                self.session.transaction = Some(Transaction::new(B::NO_TRANSACTIONS.or(after_watch)));
                Token::Simple("OK")
            }
            (Control::Multi, open @ Some(_)) => {
                self.session.transaction = open;
                error("ERR MULTI calls can not be nested")
            }
            (Control::Watch, Some(open)) => {
                self.session.transaction.insert(open).reject("ERR WATCH inside MULTI is not allowed".into())
            }
            (Control::Watch, None) => error(NO_WATCH),
            (Control::Exec, None) => error("ERR EXEC without MULTI"),
            (Control::Discard, None) => error("ERR DISCARD without MULTI"),
            (Control::Discard, Some(_)) => Token::Simple("OK"),
            (Control::Exec, Some(open)) => {
                self.settle(group).await?;
                return self.exec(open).await;
            }
        };
        group.slots.push(Slot::Ready(reply));
        Ok(())
    }

    async fn exec(&mut self, transaction: Transaction) -> io::Result<()> {
        let (ops, steps) = match transaction.finish() {
            Ok(queued) => queued,
            Err(aborted) => return self.put(aborted).await,
        };
        let mut answers = match self.shared.backend().transact(ops).await {
            Ok(answers) => answers.into_iter(),
            Err(refused) if refused.obstacle == Obstacle::Unsuited => {
                return self.put(discarded(&refused.text)).await;
            }
            Err(refused) => return self.put(refusal("transaction", &refused)).await,
        };
        self.put(Token::Array(steps.len())).await?;
        for step in steps {
            match step {
                Step::Store => self.put_answer(answers.next().map(Ok)).await?,
                Step::Invalid(text) => self.put(Token::Error(text)).await?,
                Step::Admin(kind, args) => _ = self.put_admin(kind, &args).await?,
            }
        }
        Ok(())
    }

    async fn administrate(&mut self, group: &mut Group, kind: Admin, args: Vec<Bytes>) -> io::Result<Flow> {
        // A bare PING only needs its reply to be in order, so it does not split a group.
        if kind == Admin::Ping && args.len() == 1 {
            group.slots.push(Slot::Ready(Token::Simple("PONG")));
            return Ok(Flow::Go);
        }
        self.settle(group).await?;
        self.put_admin(kind, &args).await
    }

    async fn put_admin(&mut self, kind: Admin, args: &[Bytes]) -> io::Result<Flow> {
        let (tokens, flow) = self.session.answer(kind, args, &self.shared).await;
        for token in tokens {
            self.put(token).await?;
        }
        Ok(flow)
    }

    /// Executes the group and queues its replies.
    async fn settle(&mut self, group: &mut Group) -> io::Result<()> {
        let Group { work, slots, .. } = std::mem::take(group);
        match work {
            Work::None => {
                for slot in slots {
                    if let Slot::Ready(token) = slot {
                        self.put(token).await?;
                    }
                }
            }
            Work::Writes { ops, .. } => {
                let mut answers = self.shared.backend().write(Batch(ops)).await.into_iter();
                for slot in slots {
                    match slot {
                        Slot::Ready(token) => self.put(token).await?,
                        Slot::Work => self.put_answer(answers.next()).await?,
                    }
                }
            }
            Work::Reads(queries) => {
                let mut found = self.shared.backend().read(queries).await.into_iter();
                for slot in slots {
                    match slot {
                        Slot::Ready(token) => self.put(token).await?,
                        Slot::Work => match found.next() {
                            Some(Ok(found)) => self.put_found(found).await?,
                            Some(Err(refused)) => self.put(refusal("read", &refused)).await?,
                            None => self.put(MISSING).await?,
                        },
                    }
                }
            }
        }
        Ok(())
    }

    async fn put_answer(&mut self, answer: Option<Result<Answer, Refused>>) -> io::Result<()> {
        let token = match answer {
            Some(Ok(Answer::Found(found))) => return self.put_found(found).await,
            Some(Ok(Answer::Done)) => Token::Simple("OK"),
            Some(Ok(Answer::Absent)) => Token::Null,
            Some(Ok(Answer::Value(value))) => Token::Bulk(value),
            Some(Ok(Answer::Integer(number))) => Token::Integer(number),
            Some(Ok(Answer::NotInteger)) => Token::Error(NOT_INTEGER.into()),
            Some(Ok(Answer::Overflow)) => Token::Error(OVERFLOW.into()),
            Some(Ok(Answer::TooLong)) => Token::Error(TOO_LONG.into()),
            Some(Ok(Answer::Full)) => Token::Error(FULL.into()),
            Some(Ok(Answer::ReadLimit)) => {
                Token::Error(format!("ERR the transaction has read more than {READ_BYTES_MAX} bytes").into())
            }
            Some(Err(refused)) => refusal("write", &refused),
            None => MISSING,
        };
        self.put(token).await
    }

    async fn put_found(&mut self, found: Found) -> io::Result<()> {
        let value = |value: Option<Bytes>| value.map_or(Token::Null, Token::Bulk);
        match found {
            Found::Value(one) => self.put(value(one)).await,
            Found::Values(many) => {
                self.put(Token::Array(many.len())).await?;
                for one in many {
                    self.put(value(one)).await?;
                }
                Ok(())
            }
            Found::Each(many) => {
                self.put(Token::Array(many.len())).await?;
                for one in many {
                    self.put(one.map_or_else(|refused| refusal("read", &refused), value)).await?;
                }
                Ok(())
            }
            Found::Integer(number) => self.put(Token::Integer(number)).await,
            Found::Page(page, pattern) => {
                let shown = |key: &Bytes| pattern.as_ref().is_none_or(|pattern| matches(pattern, key));
                let keys: Vec<Bytes> = page.keys.into_iter().filter(shown).collect();
                self.put(Token::Array(2)).await?;
                self.put(Token::Bulk(page.cursor.to_string().into())).await?;
                self.put(Token::Array(keys.len())).await?;
                for key in keys {
                    self.put(Token::Bulk(key)).await?;
                }
                Ok(())
            }
        }
    }

    /// Appends a reply token, and flushes the buffer once it is large enough.
    async fn put(&mut self, token: Token) -> io::Result<()> {
        token.encode(self.session.protocol, &mut self.output);
        if self.output.len() >= WRITE_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        let written = timeout(WRITE_TIMEOUT, self.stream.write_all(&self.output)).await;
        written.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        self.output.clear();
        Ok(())
    }
}

/// Waits until the server closes. A dropped sender counts as closed.
pub(super) async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = closing.wait_for(|closing| *closing).await;
}

fn discarded(why: &str) -> Token {
    Token::Error(format!("EXECABORT Transaction discarded because of: {why}").into())
}

/// The error code tells the client what to do: after TRYAGAIN and CLUSTERDOWN it may retry, and after UNKNOWN
/// only if the request is idempotent.
fn refusal(what: &str, refused: &Refused) -> Token {
    let code = match refused.obstacle {
        _ if refused.outcome == Outcome::Unknown => {
            let text = format!("UNKNOWN the {what} may have been applied, or may yet be: {refused}");
            return Token::Error(text.into());
        }
        Obstacle::Down => "CLUSTERDOWN",
        Obstacle::Busy => "TRYAGAIN",
        Obstacle::Conflict => return Token::Error(format!("CONFLICT {refused}").into()),
        Obstacle::Unsuited => return Token::Error(format!("ERR {refused}").into()),
    };
    let done = if what == "read" { "answered" } else { "applied" };
    Token::Error(format!("{code} the {what} was not {done}: {refused}").into())
}

const AFTER_WATCH: &str = "the transaction is discarded because a WATCH before it was refused";
const NO_WATCH: &str =
    "ERR WATCH is not supported; the next transaction is discarded unless you send UNWATCH";
const MISSING: Token = Token::Error(std::borrow::Cow::Borrowed("UNKNOWN the store gave no answer"));

/// The minimum free space in the read buffer, in bytes.
const READ_BYTES: usize = 16 << 10;
/// The number of reply bytes to buffer before a write.
const WRITE_BYTES: usize = 64 << 10;
/// How long a client may go without reading before it is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
