//! What a client has sent, and the memory for its long messages.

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

/// How often a COPY that waits for its client looks whether its thread is wanted.
const READ_LOOK_AROUND: Duration = Duration::from_secs(1);
/// A refused message is read in pieces of this size.
const DISCARD_READ_BYTES: usize = 64 * 1024;

/// The stream's other half, and what has been read and not been carried out.
pub(crate) struct Incoming<S> {
    pub half: ReadHalf<S>,
    pub bytes: BytesMut,
    pub woken: Arc<Wakeup>,
    /// How much of the long message under way had arrived at its last claim.
    claimed_at_bytes: usize,
}

impl<S> Incoming<S> {
    pub(crate) fn new(half: ReadHalf<S>, bytes: BytesMut, woken: Arc<Wakeup>) -> Self {
        Incoming { half, bytes, woken, claimed_at_bytes: 0 }
    }

    /// With only a part of a message at hand: claims memory for its rest, and for one copy of all of it. That is repeated as
    /// it arrives, since a slow client's claim lapses. A length field alone claims nothing.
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

    /// Throws away up to so many bytes and their memory. Returns how many have yet to come.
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
