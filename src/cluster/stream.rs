//! The replication stream between the writer and a reader. A message consists of two 32-bit lengths, a JSON header and
//! encoded log records.

use redoubt_txn::{OpenSnapshots, TxnOutcomes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

/// A message from the writer to a reader. It may carry log records: those that follow the previous message's records,
/// up to `vdl`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum WriterToReaderMessage {
    /// Tells a new reader where its stream starts, including the LSN of each protection group's last record.
    Begin {
        vdl: u64,
        outcomes: TxnOutcomes,
        tails: Vec<u64>,
        /// The ID of the log history, within which an LSN always refers to the same record. See
        /// [`crate::instance::caches::WriterCacheInfoSource::lineage_id`].
        lineage: Option<u64>,
    },
    /// Carries the final log records that previous writers did not send to this reader before they stopped. It includes
    /// no transaction outcomes.
    Bridge { vdl: u64, lineage: Option<u64> },
    Frame {
        vdl: u64,
        outcomes: TxnOutcomes,
        sent_us: i64,
        /// The horizon of the shared catalogs. No snapshot below this LSN is protected from this message's records.
        horizon: u64,
        /// The snapshots whose row versions and storage the records do not remove. Release 0.6.0 does not send them, and
        /// protects every snapshot from `horizon` on.
        retained: Option<OpenSnapshots>,
    },
    /// The response to the reader's sync request with this sequence number. It confirms that the writer has sent the
    /// reader every commit acknowledged before that request.
    Answer(u64),
    /// A message that carries the list of the pages in the writer's cache, instead of log records.
    Pages,
    /// Carries a list of changed pages instead of log records: for each, its ID and the LSN of its last record, as two
    /// u64. `are_known` is false if the log needed to build the list is no longer available.
    Changes { are_known: bool },
}

/// A message from a reader to the writer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ReaderToWriterMessage {
    /// The reader's first message. `applied` is the LSN up to which it has replayed earlier writers' log, if any.
    Hello {
        applied: Option<u64>,
        /// The latest catalog version that the reader's binary supports.
        catalog_version: u64,
    },
    Report {
        applied: u64,
        /// The LSN up to which the reader has received the log. Release 0.6.0 does not send it.
        #[serde(default)]
        received: u64,
        /// How long the last frame took to arrive.
        #[serde(default)]
        receive_lag_us: u64,
        read_point: u64,
        /// The LSN and `xmin` of the reader's oldest snapshot in any database.
        snapshot: u64,
        xmin: u64,
        /// The reader's snapshots. Release 0.6.0 does not send them, so its oldest counts for all databases.
        open_snapshots: Option<OpenSnapshots>,
        /// Whether the reader requests the list of the writer's cached pages, [`WriterToReaderMessage::Pages`].
        wants_pages: bool,
        /// If set, the reader requests the list of pages changed after this LSN, [`WriterToReaderMessage::Changes`].
        wants_changes: Option<u64>,
    },
    Question(u64),
}

pub(super) fn encode(message: &impl Serialize, records: &[u8]) -> Vec<u8> {
    let json = serde_json::to_vec(message).expect("messages are JSON");
    let length = |part: &[u8]| u32::try_from(part.len()).expect("a message is below 4 GiB").to_le_bytes();
    [&length(&json)[..], &length(records), &json, records].concat()
}

/// Reads the next message, blocking until it arrives.
pub(super) fn read<T: DeserializeOwned>(stream: &mut impl Read) -> io::Result<(T, Vec<u8>)> {
    let mut lengths = [[0; 4]; 2];
    stream.read_exact(lengths.as_flattened_mut())?;
    let [json, records] = lengths.map(u32::from_le_bytes).map(|length| {
        // Allocate memory as the bytes arrive, rather than trusting the length field.
        let mut part = Vec::with_capacity(length.min(1 << 20) as usize);
        let is_whole = stream.take(length.into()).read_to_end(&mut part)? == length as usize;
        if is_whole { Ok(part) } else { Err(io::Error::from(io::ErrorKind::UnexpectedEof)) }
    });
    Ok((serde_json::from_slice(&json?)?, records?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_message_is_an_error() {
        let bytes = encode(&WriterToReaderMessage::Bridge { vdl: 7, lineage: None }, b"records");
        assert!(
            matches!(read(&mut &bytes[..]), Ok((WriterToReaderMessage::Bridge { vdl: 7, .. }, records)) if records == b"records")
        );
        assert!((0..bytes.len()).all(|end| read::<WriterToReaderMessage>(&mut &bytes[..end]).is_err()));
    }
}
