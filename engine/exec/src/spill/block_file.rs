//! A temporary file of blocks, shared by all streams of one operator.
//!
//! As in PostgreSQL's logtape.c, a sort's runs or a join's batches are streams of blocks in one file. A stream that is
//! read for the last time frees each block as it goes, for the next stream to reuse. So merging needs no more disk
//! space than its input, and an operator needs only one file however many streams it has.

use super::work::{TempFile, WorkLimits};
use redoubt_buffer::{UsageCounter, WaitEvent};
use redoubt_error::{PgError, PgResult};

/// The size of a block.
pub(crate) const BLOCK_BYTES: usize = 8192;

/// A temporary file with a free list of blocks.
#[derive(Debug)]
pub(crate) struct BlockFile {
    file: TempFile,
    block_count: u32,
    free_blocks: Vec<u32>,
}

impl BlockFile {
    pub(crate) fn new(work: &WorkLimits) -> PgResult<BlockFile> {
        UsageCounter::TempFiles.record(1);
        Ok(BlockFile { file: work.make_file(BLOCK_BYTES)?, block_count: 0, free_blocks: Vec::new() })
    }

    /// Returns the disk space used, in KiB.
    pub(crate) fn disk_kib(&self) -> u64 {
        self.file.bytes() >> 10
    }

    fn write(&mut self, bytes: &[u8]) -> PgResult<u32> {
        let block = match self.free_blocks.pop() {
            Some(block) => block,
            None => {
                self.file.account_for_growth(BLOCK_BYTES as u64)?;
                self.block_count = self
                    .block_count
                    .checked_add(1)
                    .ok_or_else(|| PgError::internal("a temporary file has too many blocks"))?;
                self.block_count - 1
            }
        };
        UsageCounter::TempWrittenBytes.record(bytes.len() as u64);
        WaitEvent::BufFileWrite.report_during(|| self.file.write(block.into(), bytes))?;
        Ok(block)
    }

    fn read(&self, block: u32, bytes: &mut [u8]) -> PgResult<()> {
        UsageCounter::TempReadBytes.record(bytes.len() as u64);
        WaitEvent::BufFileRead.report_during(|| self.file.read(block.into(), bytes))
    }
}

/// A sequence of records in a [`BlockFile`].
#[derive(Debug, Default)]
pub(crate) struct RecordStream {
    blocks: Vec<u32>,
    /// The bytes after the last full block.
    partial_block_bytes: Vec<u8>,
    bytes: u64,
    record_count: u64,
}

impl RecordStream {
    /// Returns the number of records written.
    pub(crate) fn record_count(&self) -> u64 {
        self.record_count
    }

    /// Returns the number of bytes written.
    pub(crate) fn bytes_written(&self) -> u64 {
        self.bytes
    }

    /// Appends a record. A failure may leave a partial record, which can be skipped only by a cursor that starts after
    /// it.
    ///
    /// # Errors
    /// `53400`, `53100`, and other file system errors.
    pub(crate) fn append_record(&mut self, file: &mut BlockFile, record: &[u8]) -> PgResult<()> {
        let length = u32::try_from(record.len())
            .map_err(|_| PgError::internal("a row of 4 GiB cannot be written to a temporary file"))?;
        self.append_bytes(file, &length.to_le_bytes())?;
        self.append_bytes(file, record)?;
        self.record_count += 1;
        Ok(())
    }

    fn append_bytes(&mut self, file: &mut BlockFile, mut bytes: &[u8]) -> PgResult<()> {
        while !bytes.is_empty() {
            let room = BLOCK_BYTES - self.partial_block_bytes.len();
            let (now, rest) = bytes.split_at(room.min(bytes.len()));
            self.partial_block_bytes.extend_from_slice(now);
            self.bytes += now.len() as u64;
            bytes = rest;
            if self.partial_block_bytes.len() == BLOCK_BYTES {
                self.blocks.push(file.write(&self.partial_block_bytes)?);
                self.partial_block_bytes.clear();
            }
        }
        Ok(())
    }

    /// Frees the stream's blocks for reuse by the file's other streams.
    pub(super) fn release(mut self, file: &mut BlockFile) {
        file.free_blocks.append(&mut self.blocks);
    }

    /// Writes the buffered tail to the file, so that the stream uses no memory. Called when nothing more will be
    /// written soon.
    ///
    /// # Errors
    /// The same as [`RecordStream::append_record`].
    pub(crate) fn flush_tail(&mut self, file: &mut BlockFile) -> PgResult<()> {
        if !self.partial_block_bytes.is_empty() {
            self.blocks.push(file.write(&self.partial_block_bytes)?);
        }
        self.partial_block_bytes = Vec::new();
        Ok(())
    }
}

/// A read position in a stream.
#[derive(Debug, Default)]
pub(crate) struct StreamCursor {
    /// The byte offset of the next record.
    offset: u64,
    /// The index, within the stream, of the block that is currently loaded in `block`.
    loaded_block_index: Option<usize>,
    block: Vec<u8>,
    record: Vec<u8>,
}

impl StreamCursor {
    /// Creates a cursor at the record that starts at this byte offset.
    pub(crate) fn at_offset(offset: u64) -> StreamCursor {
        StreamCursor { offset, ..StreamCursor::default() }
    }

    /// Returns the next record, or `None` at the end. With `consume`, blocks are freed as they are read, and the stream
    /// cannot be read again.
    ///
    /// # Errors
    /// Fails if the temporary file cannot be read.
    pub(crate) fn next(
        &mut self,
        file: &mut BlockFile,
        stream: &RecordStream,
        consume: bool,
    ) -> PgResult<Option<&[u8]>> {
        if self.offset >= stream.bytes {
            return Ok(None);
        }
        let mut length = [0; 4];
        self.read_bytes(file, stream, consume, 4, |at, bytes| {
            length[at..at + bytes.len()].copy_from_slice(bytes)
        })?;
        let length = u32::from_le_bytes(length) as usize;
        let mut record = std::mem::take(&mut self.record);
        record.clear();
        self.read_bytes(file, stream, consume, length, |_, bytes| record.extend_from_slice(bytes))?;
        self.record = record;
        Ok(Some(&self.record))
    }

    fn read_bytes(
        &mut self,
        file: &mut BlockFile,
        stream: &RecordStream,
        consume: bool,
        length: usize,
        mut on_chunk: impl FnMut(usize, &[u8]),
    ) -> PgResult<()> {
        let mut done = 0;
        while done < length {
            let number = (self.offset / BLOCK_BYTES as u64) as usize;
            let offset = (self.offset % BLOCK_BYTES as u64) as usize;
            let held: &[u8] = match stream.blocks.get(number) {
                // These bytes have not been written to the file yet.
                None => &stream.partial_block_bytes,
                Some(block) => {
                    if self.loaded_block_index != Some(number) {
                        let left = stream.bytes - (number * BLOCK_BYTES) as u64;
                        self.block.resize(left.min(BLOCK_BYTES as u64) as usize, 0);
                        file.read(*block, &mut self.block)?;
                        self.loaded_block_index = Some(number);
                        if consume {
                            file.free_blocks.push(*block);
                        }
                    }
                    &self.block
                }
            };
            let count = (held.len() - offset).min(length - done);
            on_chunk(done, &held[offset..offset + count]);
            done += count;
            self.offset += count as u64;
        }
        Ok(())
    }
}
