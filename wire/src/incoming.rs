//! Buffers a client's input, and reserves memory for its large messages.

use crate::encode::Receive;
use crate::frame::next_copy_data;
use crate::startup::connection_lost;
use crate::wakeup::Wakeup;
use crate::workers::wait_for;
use bytes::BytesMut;
use redoubt_error::PgResult;
use redoubt_functions::memory;
use redoubt_session::{CopyData, Wait};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};

/// How often a COPY that is waiting for its client checks whether it must release its thread.
const READ_LOOK_AROUND: Duration = Duration::from_secs(1);
/// A rejected message is read and discarded in pieces of this size.
const DISCARD_READ_BYTES: usize = 64 * 1024;

/// The read half of the client's stream, and the input that has not been processed yet.
pub(crate) struct Incoming<S> {
    pub half: ReadHalf<S>,
    pub bytes: BytesMut,
    pub woken: Arc<Wakeup>,
    /// How much of the current large message had arrived when memory was last reserved for it.
    claimed_at_bytes: usize,
}

impl<S> Incoming<S> {
    pub(crate) fn new(half: ReadHalf<S>, bytes: BytesMut, woken: Arc<Wakeup>) -> Self {
        Incoming { half, bytes, woken, claimed_at_bytes: 0 }
    }

    /// For a partly received message, reserves memory for the rest of it and for one copy of the whole. The reservation
    /// is renewed as data arrives, because it expires if the client is slow. A length field alone reserves nothing.
    #[inline]
    pub(crate) fn claim_rest(&mut self) -> PgResult<()> {
        let arrived = self.bytes.len();
        if arrived < self.claimed_at_bytes + memory::STEP_BYTES {
            self.claimed_at_bytes = self.claimed_at_bytes.min(arrived);
            return Ok(());
        }
        self.claimed_at_bytes = arrived;
        memory::claim((2 * self.message_bytes()).saturating_sub(arrived))
    }

    /// The length of the first message, whose header has arrived and was checked.
    pub(crate) fn message_bytes(&self) -> usize {
        u32::from_be_bytes([1, 2, 3, 4].map(|at| self.bytes[at])) as usize + 1
    }

    /// Discards up to `bytes` bytes of input and frees their memory. Returns how many of them have not arrived yet.
    pub(crate) fn discard(&mut self, bytes: usize) -> usize {
        let here = bytes.min(self.bytes.len());
        let mut rest = BytesMut::with_capacity(DISCARD_READ_BYTES);
        rest.extend_from_slice(&self.bytes[here..]);
        (self.bytes, self.claimed_at_bytes) = (rest, 0);
        bytes - here
    }
}

impl<S: AsyncRead + Send> Receive for Incoming<S> {
    fn receive(&mut self, data: &mut Vec<u8>, patience: Option<Duration>) -> PgResult<CopyData> {
        loop {
            if let Some(found) = next_copy_data(&mut self.bytes, data)? {
                return Ok(found);
            }
            self.claim_rest()?;
            let Incoming { half, bytes, woken, .. } = self;
            let read = Wait::ClientRead.during(|| {
                wait_for(async {
                    tokio::select! {
                        biased;
                        read = half.read_buf(bytes) => Some(read),
                        () = woken.wait() => None,
                        () = tokio::time::sleep(patience.unwrap_or(READ_LOOK_AROUND)) => None,
                    }
                })
            });
            match read {
                None => return Ok(CopyData::Interrupted),
                Some(Ok(0)) => return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into())),
                Some(read) => read.map_err(connection_lost)?,
            };
        }
    }
}
