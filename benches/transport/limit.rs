//! The least that a framed request and answer can cost on tokio: a header with checksums, one writer task
//! that yields once and then writes all there is, one reader task that answers through a boxed handler at
//! once. No deadlines, no lanes, no limits, no handshake, no reconnecting, and a broken frame ends the
//! process.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use crate::Echo;

/// length, checksum of the header, checksum of the body, id.
const HEADER: usize = 16;
const AT_ONCE: usize = 64;

type Answer = Pin<Box<dyn Future<Output = Bytes> + Send>>;
type Sending = mpsc::Sender<(u32, Bytes)>;

/// The calls that wait, by id, and the ids that are free.
#[derive(Default)]
struct Waiting {
    calls: Vec<Option<oneshot::Sender<Bytes>>>,
    free: Vec<u32>,
}

trait Answers: Send + Sync {
    fn answer(&self, body: Bytes) -> Answer;
}

struct Echoes;

impl Answers for Echoes {
    fn answer(&self, body: Bytes) -> Answer {
        Box::pin(async move { body })
    }
}

pub(crate) async fn start() -> Echo {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("the client comes");
        serve(stream, Arc::new(Echoes)).await;
    });
    let (reader, frames) = split(TcpStream::connect(address).await.expect("the server listens"));
    let waiting = Arc::new(Mutex::new(Waiting::default()));
    tokio::spawn(receive(reader, waiting.clone()));
    let (waiting, frames) = crate::kept((waiting, frames));
    crate::echo(move |body| async move {
        let (answer, answered) = oneshot::channel();
        let id = {
            let mut waiting = waiting.lock().expect("nobody panics");
            let id = waiting.free.pop().unwrap_or_else(|| {
                waiting.calls.push(None);
                waiting.calls.len() as u32 - 1
            });
            waiting.calls[id as usize] = Some(answer);
            id
        };
        frames.send((id, body)).await.expect("the writer lives");
        answered.await.expect("the reader lives")
    })
}

fn split(stream: TcpStream) -> (OwnedReadHalf, Sending) {
    stream.set_nodelay(true).expect("the socket is new");
    let (reader, writer) = stream.into_split();
    let (frames, queue) = mpsc::channel(1024);
    tokio::spawn(write(writer, queue));
    (reader, frames)
}

async fn write(mut writer: OwnedWriteHalf, mut queue: mpsc::Receiver<(u32, Bytes)>) {
    let (mut batch, mut bytes) = (Vec::new(), BytesMut::new());
    while queue.recv_many(&mut batch, AT_ONCE).await > 0 {
        // Whoever else is about to send gets the chance, so that one write takes many frames.
        tokio::task::yield_now().await;
        while let Ok(frame) = queue.try_recv() {
            batch.push(frame);
        }
        for (id, body) in batch.drain(..) {
            let start = bytes.len();
            bytes.put_u32_le(body.len() as u32);
            bytes.put_u32_le(crc32c::crc32c(&body));
            bytes.put_u32_le(id);
            let checksum = crc32c::crc32c(&bytes[start..]);
            bytes.put_u32_le(checksum);
            bytes.put_slice(&body);
        }
        writer.write_all(&bytes).await.expect("the other end lives");
        bytes.clear();
    }
}

/// Takes in whole frames.
struct Frames {
    reader: OwnedReadHalf,
    bytes: BytesMut,
}

impl Frames {
    fn new(reader: OwnedReadHalf) -> Self {
        Self { reader, bytes: BytesMut::with_capacity(64 << 10) }
    }

    /// Waits for bytes and appends the frames that are whole; false once the other end is gone.
    async fn read(&mut self, frames: &mut Vec<(u32, Bytes)>) -> bool {
        let Self { reader, bytes } = self;
        if bytes.capacity() - bytes.len() < 32 << 10 {
            bytes.reserve(64 << 10);
        }
        if reader.read_buf(bytes).await.expect("the other end lives") == 0 {
            return false;
        }
        while bytes.len() >= HEADER {
            let mut header = &bytes[..HEADER];
            let (length, of_body, id) =
                (header.get_u32_le() as usize, header.get_u32_le(), header.get_u32_le());
            assert_eq!(header.get_u32_le(), crc32c::crc32c(&bytes[..HEADER - 4]));
            if bytes.len() < HEADER + length {
                break;
            }
            bytes.advance(HEADER);
            let body = bytes.split_to(length).freeze();
            assert_eq!(of_body, crc32c::crc32c(&body));
            frames.push((id, body));
        }
        true
    }
}

async fn serve(stream: TcpStream, handler: Arc<dyn Answers>) {
    let (reader, answers) = split(stream);
    let (mut reader, mut frames) = (Frames::new(reader), Vec::new());
    while reader.read(&mut frames).await {
        for (id, body) in frames.drain(..) {
            answers.send((id, handler.answer(body).await)).await.expect("the writer lives");
        }
    }
}

async fn receive(reader: OwnedReadHalf, waiting: Arc<Mutex<Waiting>>) {
    let (mut reader, mut frames) = (Frames::new(reader), Vec::new());
    while reader.read(&mut frames).await {
        let mut waiting = waiting.lock().expect("nobody panics");
        for (id, body) in frames.drain(..) {
            waiting.free.push(id);
            let call = waiting.calls[id as usize].take().expect("it was asked");
            // The caller may be gone; that is its own affair.
            let _ = call.send(body);
        }
    }
}
