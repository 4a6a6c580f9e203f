//! Backs DataFusion's spill files with the row executor's temporary files, which are unlinked, count against
//! `temp_file_limit`, and are encrypted if the cluster is. Each spill file of an offloaded subtree is a list of blocks
//! within one shared temporary file, so any number can be open.

use crate::error::to_datafusion;
use bytes::Bytes;
use datafusion_common::Result;
use datafusion_execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures_util::{Stream, stream};
use parking_lot::{Mutex, RwLock};
use redoubt_error::PgResult;
use redoubt_exec::{TempFile, WorkLimits};
use std::io;
use std::pin::Pin;
use std::sync::Arc;

const BLOCK_BYTES: usize = 32 << 10;

/// Creates the spill files for a plan subtree that runs in DataFusion.
pub(crate) struct SpillFileFactory(Arc<SpillBlockStore>);

/// The temporary file that stores the blocks of all spill files. It grows to the largest combined size that they have
/// at any one time.
struct SpillBlockStore {
    work_limits: WorkLimits,
    /// The file and its number of blocks. It is created when the first block is allocated.
    file_and_block_count: RwLock<Option<(TempFile, u64)>>,
    free_blocks: Mutex<Vec<u64>>,
}

/// One spill file, which may be read while it is still being written.
#[derive(Clone)]
struct SpillFileHandle(Arc<Mutex<SpillFileBlocks>>);

struct SpillFileBlocks {
    store: Arc<SpillBlockStore>,
    block_numbers: Vec<u64>,
    /// The bytes after the last written block, buffered until the block is full or the file is finished.
    unwritten_bytes: Vec<u8>,
    total_bytes: usize,
}

impl SpillFileFactory {
    pub(crate) fn new(work_limits: WorkLimits) -> SpillFileFactory {
        SpillFileFactory(Arc::new(SpillBlockStore {
            work_limits,
            file_and_block_count: RwLock::default(),
            free_blocks: Mutex::default(),
        }))
    }
}

impl TempFileFactory for SpillFileFactory {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn SpillFile>> {
        let blocks = SpillFileBlocks {
            store: self.0.clone(),
            block_numbers: Vec::new(),
            unwritten_bytes: Vec::new(),
            total_bytes: 0,
        };
        Ok(Arc::new(SpillFileHandle(Arc::new(Mutex::new(blocks)))))
    }
}

impl SpillFile for SpillFileHandle {
    fn size(&self) -> Option<u64> {
        Some(self.0.lock().total_bytes as u64)
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let (spill, mut at) = (self.clone(), 0);
        let next = move || match spill.0.lock().read_to_block_end(at) {
            Ok(bytes) if bytes.is_empty() => None,
            read => Some(read.inspect(|bytes| at += bytes.len()).map_err(to_datafusion)),
        };
        Ok(Box::pin(stream::iter(std::iter::from_fn(next))))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(self.clone()))
    }
}

impl io::Write for SpillFileHandle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().append(bytes).map_err(io::Error::other)
    }

    /// Does nothing, since readers of the file also see the bytes that are still buffered.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for SpillFileHandle {
    fn finish(&mut self) -> Result<()> {
        let mut blocks = self.0.lock();
        blocks.write_tail().map_err(to_datafusion)?;
        blocks.unwritten_bytes = Vec::new();
        Ok(())
    }
}

impl SpillBlockStore {
    fn allocate(&self) -> PgResult<u64> {
        if let Some(number) = self.free_blocks.lock().pop() {
            return Ok(number);
        }
        let mut file = self.file_and_block_count.write();
        let (file, count) = match &mut *file {
            Some(file) => file,
            none => none.insert((self.work_limits.make_file(BLOCK_BYTES)?, 0)),
        };
        file.account_for_growth(BLOCK_BYTES as u64)?;
        *count += 1;
        Ok(*count - 1)
    }

    fn with_file(&self, action: impl FnOnce(&TempFile) -> PgResult<()>) -> PgResult<()> {
        action(&self.file_and_block_count.read().as_ref().expect("a block has been allocated").0)
    }
}

impl SpillFileBlocks {
    /// Appends as many bytes as fit in the current block, and returns their number.
    fn append(&mut self, bytes: &[u8]) -> PgResult<usize> {
        if self.unwritten_bytes.len() == BLOCK_BYTES {
            self.write_tail()?;
        }
        let taken = bytes.len().min(BLOCK_BYTES - self.unwritten_bytes.len());
        self.unwritten_bytes.extend_from_slice(&bytes[..taken]);
        self.total_bytes += taken;
        Ok(taken)
    }

    fn write_tail(&mut self) -> PgResult<()> {
        if !self.unwritten_bytes.is_empty() {
            let number = self.store.allocate()?;
            self.store.with_file(|file| file.write(number, &self.unwritten_bytes))?;
            self.block_numbers.push(number);
            self.unwritten_bytes.clear();
        }
        Ok(())
    }

    fn read_to_block_end(&self, at: usize) -> PgResult<Bytes> {
        let (start, within) = (at - at % BLOCK_BYTES, at % BLOCK_BYTES);
        let Some(&number) = self.block_numbers.get(at / BLOCK_BYTES) else {
            return Ok(Bytes::copy_from_slice(
                &self.unwritten_bytes[at - self.block_numbers.len() * BLOCK_BYTES..],
            ));
        };
        let mut block = vec![0; BLOCK_BYTES.min(self.total_bytes - start)];
        self.store.with_file(|file| file.read(number, &mut block))?;
        Ok(Bytes::from(block).slice(within..))
    }
}

impl Drop for SpillFileBlocks {
    fn drop(&mut self) {
        self.store.free_blocks.lock().extend(self.block_numbers.iter().rev());
    }
}
