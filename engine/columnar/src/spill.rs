//! DataFusion's temporary files are the row executor's: without names, counted against `temp_file_limit`, encrypted if the
//! cluster is.

use crate::error::to_datafusion;
use bytes::Bytes;
use datafusion_common::Result;
use datafusion_execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures_util::{Stream, stream};
use parking_lot::Mutex;
use redoubt_error::PgResult;
use redoubt_exec::{TempFile, Work};
use std::io;
use std::pin::Pin;
use std::sync::Arc;

const BLOCK_BYTES: usize = 32 << 10;

/// Makes a statement's files.
pub(crate) struct SpillFiles(pub Work);

/// One file, which may be read while it grows.
#[derive(Clone)]
struct Spill(Arc<Mutex<Blocks>>);

struct Blocks {
    file: TempFile,
    /// Whole blocks, which are in the file.
    count: usize,
    /// What follows them.
    tail: Vec<u8>,
}

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn SpillFile>> {
        let file = self.0.make_file(BLOCK_BYTES).map_err(to_datafusion)?;
        Ok(Arc::new(Spill(Arc::new(Mutex::new(Blocks { file, count: 0, tail: Vec::new() })))))
    }
}

impl SpillFile for Spill {
    fn size(&self) -> Option<u64> {
        let blocks = self.0.lock();
        Some((blocks.count * BLOCK_BYTES + blocks.tail.len()) as u64)
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let (spill, mut at) = (self.clone(), 0);
        let next = move || match spill.0.lock().rest_of_block(at) {
            Ok(bytes) if bytes.is_empty() => None,
            read => Some(read.inspect(|bytes| at += bytes.len()).map_err(to_datafusion)),
        };
        Ok(Box::pin(stream::iter(std::iter::from_fn(next))))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(self.clone()))
    }
}

impl io::Write for Spill {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().append(bytes).map_err(io::Error::other)
    }

    /// Readers see the tail.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for Spill {
    fn finish(&mut self) -> Result<()> {
        self.0.lock().tail.shrink_to_fit();
        Ok(())
    }
}

impl Blocks {
    /// Takes what fits into a block; returns how much that is.
    fn append(&mut self, bytes: &[u8]) -> PgResult<usize> {
        if self.tail.len() == BLOCK_BYTES {
            self.file.write(self.count as u64, &self.tail)?;
            self.count += 1;
            self.tail.clear();
        }
        let taken = bytes.len().min(BLOCK_BYTES - self.tail.len());
        self.file.extend(taken as u64)?;
        self.tail.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn rest_of_block(&self, at: usize) -> PgResult<Bytes> {
        if let Some(in_tail) = at.checked_sub(self.count * BLOCK_BYTES) {
            return Ok(Bytes::copy_from_slice(&self.tail[in_tail..]));
        }
        let mut block = vec![0; BLOCK_BYTES];
        self.file.read((at / BLOCK_BYTES) as u64, &mut block)?;
        Ok(Bytes::from(block).slice(at % BLOCK_BYTES..))
    }
}
