//! The stream between the writer and a reader. A message is two lengths of 32 bits, JSON, and encoded records.

use redoubt_txn::Outcomes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

/// From the writer. Its records are those since the message before, up to `vdl`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToReader {
    /// Where a new reader begins, and each group's last record.
    Begin {
        vdl: u64,
        outcomes: Outcomes,
        tails: Vec<u64>,
        /// See [`crate::instance::caches::Upstream::lineage`]. Release 0.4.0 has none.
        lineage: Option<u64>,
    },
    /// The end of the log of the writers before this one, whose outcomes nobody has told.
    Bridge { vdl: u64, lineage: Option<u64> },
    Frame {
        vdl: u64,
        outcomes: Outcomes,
        sent_us: i64,
        /// The records remove no row version that a snapshot from this position on sees.
        horizon: u64,
    },
    /// Every commit that was acknowledged before this question was asked has been sent.
    Answer(u64),
    /// In the place of records, the list of the pages that the writer has cached.
    Pages,
    /// In the place of records, each changed page and its last record, as two u64. Nothing is known if the log is gone.
    Changes { are_known: bool },
}

/// From a reader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToWriter {
    /// How far it has followed earlier writers, if it has.
    Hello {
        applied: Option<u64>,
        /// The latest that its program understands. Release 0.3.0 does not say.
        #[serde(default)]
        catalog_version: u64,
    },
    Report {
        applied: u64,
        read_point: u64,
        snapshot: u64,
        xmin: u64,
        /// Asks for [`ToReader::Pages`].
        #[serde(default)]
        wants_pages: bool,
        /// Asks for the [`ToReader::Changes`] above this position.
        wants_changes: Option<u64>,
    },
    Question(u64),
}

pub(super) fn encode(message: &impl Serialize, records: &[u8]) -> Vec<u8> {
    let json = serde_json::to_vec(message).expect("messages are JSON");
    let length = |part: &[u8]| u32::try_from(part.len()).expect("a message is below 4 GiB").to_le_bytes();
    [&length(&json)[..], &length(records), &json, records].concat()
}

/// Waits for the next message.
pub(super) fn read<T: DeserializeOwned>(stream: &mut impl Read) -> io::Result<(T, Vec<u8>)> {
    let mut lengths = [[0; 4]; 2];
    stream.read_exact(lengths.as_flattened_mut())?;
    let [json, records] = lengths.map(u32::from_le_bytes).map(|length| {
        // Memory is taken as the bytes come, whatever the length claims.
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
    fn a_message_counts_only_whole() {
        let bytes = encode(&ToReader::Bridge { vdl: 7, lineage: None }, b"records");
        assert!(
            matches!(read(&mut &bytes[..]), Ok((ToReader::Bridge { vdl: 7, .. }, records)) if records == b"records")
        );
        assert!((0..bytes.len()).all(|end| read::<ToReader>(&mut &bytes[..end]).is_err()));
    }
}
