//! One QUIC connection between members: a hello message, followed by three streams of messages.
//!
//! The connecting member opens the streams. It starts the first one with a hello message that identifies itself and the
//! node incarnation that it expects:
//!
//! ```text
//!  0  magic        "RdQL"
//!  4  incarnation  u64, little endian: the incarnation of the target node
//! 12  name         20 bytes, padded with zeroes: the connecting member, as in its certificate
//! ```

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{
    Connection, ConnectionHandle, Dir, Event, ReadError, Side, StreamEvent, StreamId, WriteError,
};
use redoubt_protocol::Message;

use crate::admission::MemberAllowlist;
use crate::error::LinkError;
use crate::frame_counts::FrameCounts;
use crate::frames::{FrameReader, FrameWriter};
use crate::tls::{MemberName, is_issued_to, negotiated_version, peer_chain};

const MAGIC: [u8; 4] = *b"RdQL";
/// The connection protocol version from which a node continues a page transfer as of a later VDL.
const MIN_VERSION_TO_RESUME_TRANSFERS: u8 = 7;
/// The connection protocol version from which a frame may be a bundle of messages.
const MIN_VERSION_FOR_BUNDLES: u8 = 7;
/// The connection protocol version from which a node accepts records with compressed page images.
const MIN_VERSION_FOR_COMPRESSED_IMAGES: u8 = 7;
const HELLO_BYTES: usize = 32;
/// How long a member may take to connect and identify itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// One of a connection's three streams, identified by the traffic that it carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// The stream for all requests that change a node's state, in order, and for their responses.
    StateChanges,
    /// The stream for single-page reads and their responses.
    PageReads,
    /// The stream for multi-page reads and their responses. It is separate so that a scan does not delay single-page
    /// reads.
    RangeReads,
}

impl StreamKind {
    pub(crate) const ALL: [Self; 3] = [Self::StateChanges, Self::PageReads, Self::RangeReads];

    fn stream_id(self) -> StreamId {
        StreamId::new(Side::Client, Dir::Bi, self as u64)
    }
}

/// The state of a connection's setup.
pub(crate) enum LinkSetupState {
    /// This member is connecting to a node, and expects to reach a specific incarnation (one run of the node's
    /// process).
    Connecting {
        local_name: MemberName,
        peer_name: MemberName,
        incarnation: u64,
    },
    /// This node has accepted the connection, and has received part of the peer's hello message.
    Accepting {
        incarnation: u64,
        received_hello: Vec<u8>,
    },
    Open,
    Closed,
}

/// A change in a connection's state.
pub(crate) enum LinkEvent {
    /// The connection is ready to carry messages to and from this member.
    Opened(MemberName),
    Closed(LinkError),
}

pub(crate) struct Link {
    pub(crate) handle: ConnectionHandle,
    pub(crate) connection: Connection,
    /// Whether anything has happened on the connection since it was last polled for datagrams to send.
    pub(crate) needs_transmit_poll: bool,
    /// The time at which the connection's earliest timer expires.
    pub(crate) deadline: Option<Instant>,
    pub(crate) events: VecDeque<LinkEvent>,
    state: LinkSetupState,
    started_at: Instant,
    /// The version of the member allowlist against which the connection was last checked.
    checked_allowlist_version: u64,
    streams: [FramedStream; StreamKind::ALL.len()],
    pub(crate) resumes_transfers: bool,
    pub(crate) accepts_compressed_images: bool,
}

#[derive(Default)]
struct FramedStream {
    reader: FrameReader,
    writer: FrameWriter,
    may_have_bytes: bool,
}

impl Link {
    pub(crate) fn new(
        (handle, connection): (ConnectionHandle, Connection),
        state: LinkSetupState,
        now: Instant,
    ) -> Self {
        Self {
            handle,
            connection,
            needs_transmit_poll: true,
            deadline: None,
            events: VecDeque::new(),
            state,
            started_at: now,
            checked_allowlist_version: 0,
            streams: Default::default(),
            resumes_transfers: false,
            accepts_compressed_images: false,
        }
    }

    /// Processes the events caused by received datagrams and expired timers.
    pub(crate) fn advance_state(&mut self, now: Instant) {
        self.needs_transmit_poll = true;
        if let Err(error) = self.process_events(now) {
            self.close(error);
        }
    }

    fn process_events(&mut self, now: Instant) -> Result<(), LinkError> {
        while let Some(event) = self.connection.poll() {
            match event {
                Event::Connected => self.send_hello()?,
                Event::ConnectionLost { reason } => return Err(reason.into()),
                Event::Stream(StreamEvent::Opened { dir }) => {
                    while self.connection.streams().accept(dir).is_some() {}
                    self.streams.iter_mut().for_each(|stream| stream.may_have_bytes = true);
                }
                Event::Stream(StreamEvent::Readable { id }) => {
                    let lane = StreamKind::ALL
                        .into_iter()
                        .find(|lane| lane.stream_id() == id)
                        .unwrap_or(StreamKind::StateChanges);
                    self.streams[lane as usize].may_have_bytes = true;
                }
                _ => {}
            }
        }
        self.receive_hello()?;
        match self.state {
            LinkSetupState::Accepting { .. } if now > self.started_at + HELLO_TIMEOUT => {
                Err(LinkError::ProtocolViolation("it did not identify itself"))
            }
            _ => Ok(()),
        }
    }

    fn send_hello(&mut self) -> Result<(), LinkError> {
        let LinkSetupState::Connecting { local_name, peer_name, incarnation } = self.state else {
            return Ok(());
        };
        let is_granted =
            |lane: &StreamKind| self.connection.streams().open(Dir::Bi) == Some(lane.stream_id());
        if !StreamKind::ALL.iter().all(is_granted) {
            return Err(LinkError::ProtocolViolation("it allows too few streams"));
        }
        let mut greeting =
            [&MAGIC[..], &incarnation.to_le_bytes(), local_name.to_string().as_bytes()].concat();
        greeting.resize(HELLO_BYTES, 0);
        self.streams[StreamKind::StateChanges as usize].writer.chunks().push_back(greeting.into());
        // Page requests have priority over records.
        self.verify_peer_and_open(peer_name, [StreamKind::RangeReads, StreamKind::PageReads])
    }

    fn receive_hello(&mut self) -> Result<(), LinkError> {
        let LinkSetupState::Accepting { incarnation, received_hello } = &mut self.state else {
            return Ok(());
        };
        if !self.streams[StreamKind::StateChanges as usize].may_have_bytes {
            return Ok(());
        }
        read_stream(
            &mut self.connection,
            StreamKind::StateChanges,
            HELLO_BYTES - received_hello.len(),
            |bytes| {
                received_hello.extend_from_slice(bytes);
                Ok(())
            },
        )?;
        if received_hello.len() < HELLO_BYTES {
            return Ok(());
        }
        let rest = received_hello
            .strip_prefix(&MAGIC)
            .ok_or(LinkError::ProtocolViolation("its stream begins with an unexpected message"))?;
        let name = rest.strip_prefix(&incarnation.to_le_bytes()).ok_or(LinkError::NodeRestarted)?;
        let name =
            std::str::from_utf8(name).ok().and_then(|name| MemberName::parse(name.trim_end_matches('\0')));
        // Acknowledgements have priority over pages, and single pages over ranges.
        self.verify_peer_and_open(
            name.ok_or(LinkError::WrongIdentity("its name is not a member name"))?,
            [StreamKind::PageReads, StreamKind::StateChanges],
        )
    }

    /// Verifies the peer's identity and marks the connection open. `urgent` names the two streams that get priority
    /// over the third, with the highest priority last.
    fn verify_peer_and_open(&mut self, other: MemberName, urgent: [StreamKind; 2]) -> Result<(), LinkError> {
        if !is_issued_to(&peer_chain(&self.connection), other) {
            return Err(LinkError::WrongIdentity("its certificate is another member's"));
        }
        for (lane, priority) in urgent.into_iter().zip(1..) {
            self.connection
                .send_stream(lane.stream_id())
                .set_priority(priority)
                .map_err(|_| LinkError::Closed)?;
        }
        let version = negotiated_version(&self.connection);
        self.streams.iter_mut().for_each(|stream| stream.writer.uses_compression = true);
        let changes = &mut self.streams[StreamKind::StateChanges as usize];
        changes.writer.uses_bundles = version >= MIN_VERSION_FOR_BUNDLES;
        changes.reader.accepts_bundles = changes.writer.uses_bundles;
        self.resumes_transfers = version >= MIN_VERSION_TO_RESUME_TRANSFERS;
        self.accepts_compressed_images = version >= MIN_VERSION_FOR_COMPRESSED_IMAGES;
        self.state = LinkSetupState::Open;
        self.events.push_back(LinkEvent::Opened(other));
        Ok(())
    }

    /// Closes the connection if the peer is not, or is no longer, a cluster member. It does not matter which side
    /// opened the connection.
    pub(crate) fn close_if_not_member(&mut self, admitted: &MemberAllowlist) {
        let version = admitted.version();
        if version != self.checked_allowlist_version && self.is_open() {
            self.checked_allowlist_version = version;
            if !admitted.contains(&peer_chain(&self.connection)) {
                self.close(LinkError::WrongIdentity("its certificate is not in the cluster's registry"));
            }
        }
    }

    /// Closes the connection, unless it is already closed.
    pub(crate) fn close(&mut self, why: LinkError) {
        if !matches!(std::mem::replace(&mut self.state, LinkSetupState::Closed), LinkSetupState::Closed) {
            self.connection.close(Instant::now(), 0_u32.into(), Bytes::new());
            self.streams = Default::default();
            self.needs_transmit_poll = true;
            self.events.push_back(LinkEvent::Closed(why));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state, LinkSetupState::Open)
    }

    /// Whether the connection has no work until a datagram arrives, a timer expires or a message is queued.
    pub(crate) fn is_idle(&self) -> bool {
        let is_waiting = |stream: &FramedStream| stream.may_have_bytes || stream.writer.is_blocked;
        self.is_open()
            && !self.needs_transmit_poll
            && self.events.is_empty()
            && !self.streams.iter().any(is_waiting)
    }

    /// Whether a stream may have bytes that were not read.
    pub(crate) fn is_readable(&self, lane: StreamKind) -> bool {
        self.is_open() && self.streams[lane as usize].may_have_bytes
    }

    /// Reads up to `max_bytes` from one of the connection's streams, and appends every message that is now complete to
    /// `messages`. Malformed data or a disallowed message closes the connection.
    pub(crate) fn receive(
        &mut self,
        lane: StreamKind,
        max_bytes: usize,
        is_allowed: impl Fn(&Message) -> bool,
        messages: &mut Vec<Message>,
    ) {
        if !self.is_readable(lane) {
            return;
        }
        self.needs_transmit_poll = true;
        let (stream, first) = (&mut self.streams[lane as usize], messages.len());
        match read_stream(&mut self.connection, lane, max_bytes, |bytes| stream.reader.push(bytes, messages))
        {
            Ok(is_left) if messages[first..].iter().all(is_allowed) => stream.may_have_bytes = is_left,
            failed => {
                messages.truncate(first);
                self.close(failed.err().unwrap_or(LinkError::ProtocolViolation(
                    "this member is not allowed to send that message",
                )));
            }
        }
    }

    /// Queues a message.
    pub(crate) fn send(&mut self, lane: StreamKind, message: &Message) {
        if self.is_open() {
            self.streams[lane as usize].writer.push(message);
            self.needs_transmit_poll = true;
        }
    }

    /// Whether messages are queued because the stream's window is full.
    pub(crate) fn is_blocked(&self, lane: StreamKind) -> bool {
        self.streams[lane as usize].writer.is_blocked
    }

    /// Returns the numbers of frames since the last call.
    pub(crate) fn take_frame_counts(&mut self) -> FrameCounts {
        let take = |stream: &mut FramedStream| FrameCounts {
            sent: std::mem::take(&mut stream.writer.frame_count),
            received: std::mem::take(&mut stream.reader.frame_count),
        };
        self.streams.iter_mut().map(take).sum()
    }

    /// Passes queued messages to QUIC, as far as the flow control windows allow.
    pub(crate) fn write_queued_messages(&mut self) {
        for lane in StreamKind::ALL {
            let writer = &mut self.streams[lane as usize].writer;
            let chunks = writer.chunks();
            if chunks.is_empty() {
                continue;
            }
            match self.connection.send_stream(lane.stream_id()).write_chunks(chunks.make_contiguous()) {
                Ok(written) => writer.on_written(written.bytes, written.chunks),
                Err(WriteError::Blocked) => writer.on_written(0, 0),
                Err(_) => return self.close(LinkError::Closed),
            }
        }
    }
}

/// Passes up to `max_bytes` of a stream to `take`. Returns whether more may be available.
fn read_stream(
    connection: &mut Connection,
    lane: StreamKind,
    mut max_bytes: usize,
    mut take: impl FnMut(&[u8]) -> Result<(), LinkError>,
) -> Result<bool, LinkError> {
    let mut stream = connection.recv_stream(lane.stream_id());
    // Dropping `chunks` gives the peer flow control credit for the bytes read.
    let mut chunks = stream.read(true).map_err(|_| LinkError::Closed)?;
    while max_bytes > 0 {
        match chunks.next(max_bytes) {
            Ok(Some(chunk)) => {
                max_bytes -= chunk.bytes.len();
                take(&chunk.bytes)?;
            }
            Err(ReadError::Blocked) => return Ok(false),
            Ok(None) | Err(ReadError::Reset(_)) => return Err(LinkError::Closed),
        }
    }
    Ok(true)
}
