//! The column cache's second tier: packed columns in one unlinked temporary file, which disappears when the process
//! exits.

use crate::packed::{PackedColumn, PackedEncoding, PackedOffsets};
use crate::repr::ArrowRepr;
use arrow::array::{ArrayData, ArrayRef, make_array};
use arrow::buffer::{BooleanBuffer, Buffer, MutableBuffer, NullBuffer};
use parking_lot::Mutex;
use redoubt_exec::{TempFile, WorkLimits, WorkSpace};
use std::path::PathBuf;
use std::sync::OnceLock;

const BLOCK_BYTES: usize = 8 << 10;
/// The buffer alignment required by the widest value type, an Arrow view.
const ALIGNMENT: usize = 16;

static CACHE_FILE: OnceLock<CacheFile> = OnceLock::new();

struct CacheFile {
    directory: PathBuf,
    /// The temporary file, which is created when the first column is written. `None` if creating it failed.
    file: OnceLock<Option<TempFile>>,
    allocator: Mutex<BlockAllocator>,
}

struct BlockAllocator {
    free_list: Vec<u32>,
    /// The lowest block number that has never been allocated.
    next_new_block: u32,
    max_blocks: u32,
}

/// Lets the column cache store up to `limit_bytes` in a file in `directory`. Only the first call in a process has any
/// effect.
pub fn enable_cache_file(directory: PathBuf, limit_bytes: u64) {
    let max_blocks = u32::try_from(limit_bytes / BLOCK_BYTES as u64).unwrap_or(u32::MAX);
    let allocator = Mutex::new(BlockAllocator { free_list: Vec::new(), next_new_block: 0, max_blocks });
    CACHE_FILE.get_or_init(|| CacheFile { directory, file: OnceLock::new(), allocator });
}

/// Returns the free space in the cache file, in bytes.
pub(crate) fn cache_file_free_bytes() -> usize {
    CACHE_FILE.get().map_or(0, |file| file.allocator.lock().free_block_count() * BLOCK_BYTES)
}

impl BlockAllocator {
    fn free_block_count(&self) -> usize {
        self.free_list.len() + (self.max_blocks - self.next_new_block) as usize
    }

    fn allocate(&mut self, count: usize) -> Option<Vec<u32>> {
        (count <= self.free_block_count()).then(|| {
            let mut blocks = self.free_list.split_off(self.free_list.len().saturating_sub(count));
            let new = self.next_new_block..self.next_new_block + (count - blocks.len()) as u32;
            self.next_new_block = new.end;
            blocks.extend(new);
            blocks
        })
    }
}

/// One column of a row group, stored in the cache file. Its blocks are freed on drop.
pub(crate) struct FileCachedColumn {
    blocks: Vec<u32>,
    checksum: u32,
}

impl FileCachedColumn {
    /// Writes a column's batches to the file. Returns `None` if the file is full. After a write error, such as a full
    /// disk, the file stops growing.
    pub(crate) fn write(batches: &[PackedColumn]) -> Option<FileCachedColumn> {
        let cache = CACHE_FILE.get()?;
        let mut bytes = encode_packed_columns(batches);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        let blocks = cache.allocator.lock().allocate(bytes.len() / BLOCK_BYTES)?;
        let mut file_column = FileCachedColumn { blocks, checksum: crc32c::crc32c(&bytes) };
        let make = || {
            WorkLimits::with_defaults(&WorkSpace::new(cache.directory.clone(), 0)).make_file(BLOCK_BYTES).ok()
        };
        let mut parts = file_column.blocks.iter().zip(bytes.chunks(BLOCK_BYTES));
        let file = cache.file.get_or_init(make).as_ref();
        if file.is_some_and(|file| parts.all(|(block, part)| file.write((*block).into(), part).is_ok())) {
            return Some(file_column);
        }
        tracing::warn!("the column cache could not write to its file, which will not grow any further");
        file_column.blocks.clear();
        let mut space = cache.allocator.lock();
        space.max_blocks = space.next_new_block;
        None
    }

    /// Reads the column back. Returns `None` if it is corrupt or unreadable.
    pub(crate) fn read(&self, repr: ArrowRepr) -> Option<Vec<PackedColumn>> {
        let file = CACHE_FILE.get()?.file.get()?.as_ref()?;
        let mut bytes = MutableBuffer::from_len_zeroed(self.bytes());
        for (block, part) in self.blocks.iter().zip(bytes.chunks_mut(BLOCK_BYTES)) {
            file.read((*block).into(), part).ok()?;
        }
        (crc32c::crc32c(&bytes) == self.checksum).then(|| decode(repr, bytes.into()))?
    }

    pub(crate) fn bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<FileCachedColumn>() + size_of_val(&self.blocks[..])
    }
}

impl Drop for FileCachedColumn {
    fn drop(&mut self) {
        CACHE_FILE
            .get()
            .into_iter()
            .for_each(|file| file.allocator.lock().free_list.append(&mut self.blocks));
    }
}

/// Serialises columns as 64-bit integers and length-prefixed buffers in their in-memory layout.
struct ColumnSerializer(Vec<u8>);

fn encode_packed_columns(batches: &[PackedColumn]) -> Vec<u8> {
    let mut out = ColumnSerializer(Vec::new());
    out.put_usize(batches.len());
    for batch in batches {
        match &batch.encoding {
            PackedEncoding::Plain(array) => out.put_usize(0).put_array(array),
            PackedEncoding::Dictionary { values, keys } => {
                out.put_usize(1).put_buffer(keys.inner()).put_array(values)
            }
            PackedEncoding::FrameOfReference { min, max, scale, offsets, nulls } => {
                let (width, buffer) = match offsets {
                    PackedOffsets::U16(all) => (2, all.inner()),
                    PackedOffsets::U32(all) => (4, all.inner()),
                    PackedOffsets::U64(all) => (8, all.inner()),
                };
                out.put_usize(width).put_buffer(buffer).put_i64(*min).put_i64(*max).put_i64((*scale).into());
                out.put_nulls(nulls.as_ref());
            }
        }
    }
    out.0
}

impl ColumnSerializer {
    fn put_i64(&mut self, word: i64) -> &mut Self {
        self.0.extend(word.to_le_bytes());
        self
    }

    fn put_usize(&mut self, number: usize) -> &mut Self {
        self.put_i64(number as i64)
    }

    fn put_buffer(&mut self, buffer: &Buffer) -> &mut Self {
        self.put_usize(buffer.len());
        self.0.resize(self.0.len().next_multiple_of(ALIGNMENT), 0);
        self.0.extend_from_slice(buffer);
        self
    }

    fn put_nulls(&mut self, nulls: Option<&NullBuffer>) {
        self.put_usize(nulls.map_or(0, NullBuffer::len));
        if let Some(nulls) = nulls.filter(|nulls| !nulls.is_empty()) {
            self.put_buffer(&nulls.inner().sliced());
        }
    }

    fn put_array(&mut self, array: &ArrayRef) {
        let data = array.to_data();
        self.put_usize(data.len()).put_usize(data.offset()).put_nulls(data.nulls());
        data.buffers().iter().fold(self.put_usize(data.buffers().len()), ColumnSerializer::put_buffer);
    }
}

/// Deserialises columns without copying: the buffers it returns are slices of `bytes`.
struct ColumnDeserializer {
    bytes: Buffer,
    offset: usize,
}

fn decode(repr: ArrowRepr, bytes: Buffer) -> Option<Vec<PackedColumn>> {
    let mut input = ColumnDeserializer { bytes, offset: 0 };
    (0..input.read_usize()?)
        .map(|_| Some(PackedColumn { repr, encoding: input.read_encoding(repr)? }))
        .collect()
}

impl ColumnDeserializer {
    fn read_i64(&mut self) -> Option<i64> {
        let word = i64::from_le_bytes(*self.bytes.get(self.offset..)?.first_chunk()?);
        self.offset += size_of::<i64>();
        Some(word)
    }

    fn read_usize(&mut self) -> Option<usize> {
        self.read_i64()?.try_into().ok()
    }

    fn read_buffer(&mut self) -> Option<Buffer> {
        let (len, start) = (self.read_usize()?, self.offset.next_multiple_of(ALIGNMENT));
        self.offset = start.checked_add(len).filter(|end| *end <= self.bytes.len())?;
        Some(self.bytes.slice_with_length(start, len))
    }

    fn read_nulls(&mut self) -> Option<Option<NullBuffer>> {
        Some(match self.read_usize()? {
            0 => None,
            len => Some(BooleanBuffer::new(self.read_buffer()?, 0, len).into()),
        })
    }

    fn read_array(&mut self, repr: ArrowRepr) -> Option<ArrayRef> {
        let data = ArrayData::builder(repr.data_type())
            .len(self.read_usize()?)
            .offset(self.read_usize()?)
            .nulls(self.read_nulls()?);
        let buffers = (0..self.read_usize()?).map(|_| self.read_buffer()).collect::<Option<_>>()?;
        data.buffers(buffers).build().ok().map(make_array)
    }

    fn read_encoding(&mut self, repr: ArrowRepr) -> Option<PackedEncoding> {
        let offsets = match self.read_usize()? {
            0 => return self.read_array(repr).map(PackedEncoding::Plain),
            1 => {
                return Some(PackedEncoding::Dictionary {
                    keys: self.read_buffer()?.into(),
                    values: self.read_array(repr)?,
                });
            }
            2 => PackedOffsets::U16(self.read_buffer()?.into()),
            4 => PackedOffsets::U32(self.read_buffer()?.into()),
            _ => PackedOffsets::U64(self.read_buffer()?.into()),
        };
        let (min, max, scale) = (self.read_i64()?, self.read_i64()?, self.read_i64()?.try_into().ok()?);
        Some(PackedEncoding::FrameOfReference { min, max, scale, offsets, nulls: self.read_nulls()? })
    }
}
