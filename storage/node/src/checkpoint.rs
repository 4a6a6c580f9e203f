//! A checkpoint of the states of all segments of a shard, stored in a control file. Each slot and each new log chunk then
//! has to repeat only the states that differ from the checkpoint.
//!
//! A checkpoint is durable before a slot or a chunk refers to it. Those can also be read with a later checkpoint. What it
//! adds to them is then like the part of a torn write that has survived.

use std::io;

use redoubt_crypto::Cipher;
use redoubt_io::Storage;

use crate::log::block::trailer_bytes;
use crate::log::bytes::u64_at;
use crate::state::{NodeState, StateHeader, encode_state};

const CHECKPOINT_FILE_NAME: &str = "segments";
/// The size of the header: the log's ID and the checkpoint's number.
const HEADER_BYTES: usize = 16;

/// A checkpoint of the states of all segments of a shard.
#[derive(Default)]
pub(crate) struct Checkpoint {
    /// The checkpoint's number, counted from one. Zero means that there is no checkpoint.
    pub(crate) sequence_number: u64,
    /// The state of each storage node, by its slot (index) in the shard.
    pub(crate) nodes: Vec<NodeState>,
    /// The number of segment states that have been written at the start of new log chunks since this checkpoint.
    pub(crate) segment_states_rewritten: usize,
}

impl Checkpoint {
    /// Reads the checkpoint. Returns an empty one if the file is missing, malformed or from another log.
    pub(crate) async fn read<S: Storage>(
        storage: &S,
        log_id: u64,
        cipher: Option<Cipher>,
    ) -> io::Result<Self> {
        Ok(storage
            .read_control(CHECKPOINT_FILE_NAME)
            .await?
            .and_then(|bytes| Self::decode(bytes, log_id, cipher))
            .unwrap_or_default())
    }

    pub(crate) async fn write<S: Storage>(
        &self,
        storage: &S,
        log_id: u64,
        cipher: Option<Cipher>,
    ) -> io::Result<()> {
        let encode = |node: &NodeState| encode_state(StateHeader::default(), node.segments.values());
        let head = [log_id, self.sequence_number].map(u64::to_le_bytes).concat();
        let body = pack_states(&head, &Vec::from_iter(self.nodes.iter().map(encode)), cipher)?;
        storage.write_control(CHECKPOINT_FILE_NAME, &[head, body].concat()).await
    }

    fn decode(mut bytes: Vec<u8>, log_id: u64, cipher: Option<Cipher>) -> Option<Self> {
        let (head, body) =
            bytes.split_at_mut_checked(HEADER_BYTES).filter(|(head, _)| u64_at(head, 0) == log_id)?;
        let nodes = unpack_states(head, body, cipher)?;
        Some(Self { sequence_number: u64_at(head, 8), nodes, segment_states_rewritten: 0 })
    }
}

/// Joins the parts of all nodes' encoded states, compresses them, and encrypts them with `context` as associated data.
pub(crate) fn pack_states(
    context: &[u8],
    states: &[Vec<Vec<u8>>],
    cipher: Option<Cipher>,
) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    for parts in states {
        plain.extend(parts.iter().map(|part| part.len() as u64).sum::<u64>().to_le_bytes());
        parts.iter().for_each(|part| plain.extend_from_slice(part));
    }
    let mut body = zstd::bulk::compress(&plain, 1)?;
    body.resize(body.len() + trailer_bytes(cipher.as_ref()), 0);
    cipher.inspect(|cipher| cipher.encrypt(context, &mut body));
    Ok(body)
}

/// Decodes the result of [`pack_states`]. Returns `None` if it is malformed.
pub(crate) fn unpack_states(
    context: &[u8],
    mut body: &mut [u8],
    cipher: Option<Cipher>,
) -> Option<Vec<NodeState>> {
    if let Some(cipher) = cipher {
        body = cipher.decrypt(context, body).ok()?;
    }
    let plain = zstd::decode_all(&*body).ok()?;
    let mut rest = &plain[..];
    let mut nodes = Vec::new();
    while let Some(length) = rest.split_off(..8) {
        let mut node = NodeState::default();
        node.apply_items(rest.split_off(..u64_at(length, 0) as usize)?).ok()?;
        nodes.push(node);
    }
    Some(nodes)
}
