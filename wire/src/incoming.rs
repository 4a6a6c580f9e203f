//! Buffers a client's input, and reserves memory for its large messages.

use crate::encode::CopyDataSource;
use crate::frame::next_copy_data;
use crate::startup::connection_lost;
use crate::wakeup::Wakeup;
use crate::workers::wait_for;
use bytes::BytesMut;
use redoubt_error::PgResult;
use redoubt_functions::memory;
use redoubt_session::{CopyData, WaitEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};

/// How often a COPY that is waiting for its client checks whether it must release its thread.
const COPY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A rejected message is read and discarded in pieces of this size.
const DISCARD_READ_BYTES: usize = 64 * 1024;

/// The read half of the client's stream, and the input that has not been processed yet.
pub(crate) struct ClientInput<S> {
    pub half: ReadHalf<S>,
    pub bytes: BytesMut,
    pub wakeup: Arc<Wakeup>,
    /// How much of the current large message had arrived when memory was last reserved for it.
    reserved_at_bytes: usize,
}

impl<S> ClientInput<S> {
    pub(crate) fn new(half: ReadHalf<S>, bytes: BytesMut, wakeup: Arc<Wakeup>) -> Self {
        ClientInput { half, bytes, wakeup, reserved_at_bytes: 0 }
    }

    /// For a partly received message, reserves memory for the rest of it and for one copy of the whole. The reservation
    /// is renewed as data arrives, because it expires if the client is slow. A length field alone reserves nothing.
    #[inline]
    pub(crate) fn reserve_for_partial_message(&mut self) -> PgResult<()> {
        let arrived = self.bytes.len();
        if arrived < self.reserved_at_bytes + memory::STEP_BYTES {
            self.reserved_at_bytes = self.reserved_at_bytes.min(arrived);
            return Ok(());
        }
        self.reserved_at_bytes = arrived;
        memory::check_allocation((2 * self.message_bytes()).saturating_sub(arrived))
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
        (self.bytes, self.reserved_at_bytes) = (rest, 0);
        bytes - here
    }
}

impl<S: AsyncRead + Send> CopyDataSource for ClientInput<S> {
    fn receive(&mut self, data: &mut Vec<u8>, timeout: Option<Duration>) -> PgResult<CopyData> {
        loop {
            if let Some(found) = next_copy_data(&mut self.bytes, data)? {
                return Ok(found);
            }
            self.reserve_for_partial_message()?;
            let ClientInput { half, bytes, wakeup, .. } = self;
            let read = WaitEvent::ClientRead.during(|| {
                wait_for(async {
                    tokio::select! {
                        biased;
                        read = half.read_buf(bytes) => Some(read),
                        () = wakeup.wait() => None,
                        () = tokio::time::sleep(timeout.unwrap_or(COPY_POLL_INTERVAL)) => None,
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
