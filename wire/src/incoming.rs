//! Buffers a client's input, and reserves memory for its large messages.

use crate::encode::CopyDataSource;
use crate::frame::next_copy_data;
use crate::startup::connection_lost;
use crate::wakeup::Wakeup;
use crate::workers::block_on_future;
use bytes::BytesMut;
use redoubt_error::PgResult;
use redoubt_functions::memory;
use redoubt_session::{CopyReadResult, WaitEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};

/// How often a COPY that is waiting for its client checks whether it must release its thread.
const COPY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A rejected message is read and discarded in pieces of this size.
const DISCARD_READ_BYTES: usize = 64 * 1024;

/// The read half of the client's stream, and the input that has not been processed yet.
pub(crate) struct ClientInput<S> {
    pub read_half: ReadHalf<S>,
    pub bytes: BytesMut,
    pub wakeup: Arc<Wakeup>,
    /// How much of the current large message had arrived when memory was last reserved for it.
    bytes_at_last_reservation: usize,
}

impl<S> ClientInput<S> {
    pub(crate) fn new(read_half: ReadHalf<S>, bytes: BytesMut, wakeup: Arc<Wakeup>) -> Self {
        ClientInput { read_half, bytes, wakeup, bytes_at_last_reservation: 0 }
    }

    /// Reserves memory for the rest of a partly received message, and for one copy of the whole message. The
    /// reservation is renewed as data arrives, because it would otherwise expire for a slow client. Nothing is reserved
    /// if only the length field has arrived.
    #[inline]
    pub(crate) fn reserve_for_partial_message(&mut self) -> PgResult<()> {
        let arrived = self.bytes.len();
        if arrived < self.bytes_at_last_reservation + memory::MEMORY_MEASUREMENT_INTERVAL_BYTES {
            self.bytes_at_last_reservation = self.bytes_at_last_reservation.min(arrived);
            return Ok(());
        }
        self.bytes_at_last_reservation = arrived;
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
        (self.bytes, self.bytes_at_last_reservation) = (rest, 0);
        bytes - here
    }
}

impl<S: AsyncRead + Send> CopyDataSource for ClientInput<S> {
    fn receive(&mut self, data: &mut Vec<u8>, timeout: Option<Duration>) -> PgResult<CopyReadResult> {
        loop {
            if let Some(found) = next_copy_data(&mut self.bytes, data)? {
                return Ok(found);
            }
            self.reserve_for_partial_message()?;
            let ClientInput { read_half, bytes, wakeup, .. } = self;
            let read = WaitEvent::ClientRead.report_during(|| {
                block_on_future(async {
                    tokio::select! {
                        biased;
                        read = read_half.read_buf(bytes) => Some(read),
                        () = wakeup.wait() => None,
                        () = tokio::time::sleep(timeout.unwrap_or(COPY_POLL_INTERVAL)) => None,
                    }
                })
            });
            match read {
                None => return Ok(CopyReadResult::Interrupted),
                Some(Ok(0)) => return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into())),
                Some(read) => read.map_err(connection_lost)?,
            };
        }
    }
}
