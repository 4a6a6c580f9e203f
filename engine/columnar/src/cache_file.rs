//! The column cache's second tier: packed columns in one unlinked temporary file, which disappears when the process
//! exits.

use crate::packed::{Distances, Form, Packed};
use crate::repr::Repr;
use arrow::array::{ArrayData, ArrayRef, make_array};
use arrow::buffer::{BooleanBuffer, Buffer, MutableBuffer, NullBuffer};
use parking_lot::Mutex;
use redoubt_exec::{TempFile, Work, WorkSpace};
use std::path::PathBuf;
use std::sync::OnceLock;

const BLOCK_BYTES: usize = 8 << 10;
/// The buffer alignment required by the widest value type, an Arrow view.
const ALIGNMENT: usize = 16;

static FILE: OnceLock<CacheFile> = OnceLock::new();

struct CacheFile {
    directory: PathBuf,
    /// Created when the first column is written.
    file: OnceLock<Option<TempFile>>,
    space: Mutex<Space>,
}

struct Space {
    free: Vec<u32>,
    /// Blocks with this number or a higher one have never been allocated.
    end: u32,
    limit: u32,
}

/// Lets the column cache store up to `limit_bytes` in a file in `directory`. Only the first call in a process has any
/// effect.
pub fn cache_columns_in_file(directory: PathBuf, limit_bytes: u64) {
    let limit = u32::try_from(limit_bytes / BLOCK_BYTES as u64).unwrap_or(u32::MAX);
    let space = Mutex::new(Space { free: Vec::new(), end: 0, limit });
    FILE.get_or_init(|| CacheFile { directory, file: OnceLock::new(), space });
}

/// Returns the free space in the cache file, in bytes.
pub(crate) fn room_bytes() -> usize {
    FILE.get().map_or(0, |file| file.space.lock().room() * BLOCK_BYTES)
}

impl Space {
    fn room(&self) -> usize {
        self.free.len() + (self.limit - self.end) as usize
    }

    fn take(&mut self, count: usize) -> Option<Vec<u32>> {
        (count <= self.room()).then(|| {
            let mut blocks = self.free.split_off(self.free.len().saturating_sub(count));
            let new = self.end..self.end + (count - blocks.len()) as u32;
            self.end = new.end;
            blocks.extend(new);
            blocks
        })
    }
}

/// One column of a row group, stored in the cache file. Its blocks are freed on drop.
pub(crate) struct Filed {
    blocks: Vec<u32>,
    checksum: u32,
}

impl Filed {
    /// Writes a column's batches to the file. Returns `None` if the file is full. After a write error, such as a full
    /// disk, the file stops growing.
    pub(crate) fn write(batches: &[Packed]) -> Option<Filed> {
        let cache = FILE.get()?;
        let mut bytes = encode(batches);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        let blocks = cache.space.lock().take(bytes.len() / BLOCK_BYTES)?;
        let mut filed = Filed { blocks, checksum: crc32c::crc32c(&bytes) };
        let make = || Work::standard(&WorkSpace::new(cache.directory.clone(), 0)).make_file(BLOCK_BYTES).ok();
        let mut parts = filed.blocks.iter().zip(bytes.chunks(BLOCK_BYTES));
        let file = cache.file.get_or_init(make).as_ref();
        if file.is_some_and(|file| parts.all(|(block, part)| file.write((*block).into(), part).is_ok())) {
            return Some(filed);
        }
        tracing::warn!("the column cache could not write to its file, which stays at its size");
        filed.blocks.clear();
        let mut space = cache.space.lock();
        space.limit = space.end;
        None
    }

    /// Reads the column back. Returns `None` if it is corrupt or unreadable.
    pub(crate) fn read(&self, repr: Repr) -> Option<Vec<Packed>> {
        let file = FILE.get()?.file.get()?.as_ref()?;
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
        size_of::<Filed>() + size_of_val(&self.blocks[..])
    }
}

impl Drop for Filed {
    fn drop(&mut self) {
        FILE.get().into_iter().for_each(|file| file.space.lock().free.append(&mut self.blocks));
    }
}

/// Serialises columns as 64-bit integers and length-prefixed buffers in their in-memory layout.
struct Writer(Vec<u8>);

fn encode(batches: &[Packed]) -> Vec<u8> {
    let mut out = Writer(Vec::new());
    out.number(batches.len());
    for batch in batches {
        match &batch.form {
            Form::Plain(array) => out.number(0).array(array),
            Form::Dictionary { values, keys } => out.number(1).buffer(keys.inner()).array(values),
            Form::Distances { least, greatest, scale, distances, nulls } => {
                let (width, buffer) = match distances {
                    Distances::Short(all) => (2, all.inner()),
                    Distances::Medium(all) => (4, all.inner()),
                    Distances::Long(all) => (8, all.inner()),
                };
                out.number(width).buffer(buffer).word(*least).word(*greatest).word((*scale).into());
                out.nulls(nulls.as_ref());
            }
        }
    }
    out.0
}

impl Writer {
    fn word(&mut self, word: i64) -> &mut Self {
        self.0.extend(word.to_le_bytes());
        self
    }

    fn number(&mut self, number: usize) -> &mut Self {
        self.word(number as i64)
    }

    fn buffer(&mut self, buffer: &Buffer) -> &mut Self {
        self.number(buffer.len());
        self.0.resize(self.0.len().next_multiple_of(ALIGNMENT), 0);
        self.0.extend_from_slice(buffer);
        self
    }

    fn nulls(&mut self, nulls: Option<&NullBuffer>) {
        self.number(nulls.map_or(0, NullBuffer::len));
        if let Some(nulls) = nulls.filter(|nulls| !nulls.is_empty()) {
            self.buffer(&nulls.inner().sliced());
        }
    }

    fn array(&mut self, array: &ArrayRef) {
        let data = array.to_data();
        self.number(data.len()).number(data.offset()).nulls(data.nulls());
        data.buffers().iter().fold(self.number(data.buffers().len()), Writer::buffer);
    }
}

/// Deserialises columns without copying: the buffers it returns are slices of `bytes`.
struct Reader {
    bytes: Buffer,
    at: usize,
}

fn decode(repr: Repr, bytes: Buffer) -> Option<Vec<Packed>> {
    let mut input = Reader { bytes, at: 0 };
    (0..input.number()?).map(|_| Some(Packed { repr, form: input.form(repr)? })).collect()
}

impl Reader {
    fn word(&mut self) -> Option<i64> {
        let word = i64::from_le_bytes(*self.bytes.get(self.at..)?.first_chunk()?);
        self.at += size_of::<i64>();
        Some(word)
    }

    fn number(&mut self) -> Option<usize> {
        self.word()?.try_into().ok()
    }

    fn buffer(&mut self) -> Option<Buffer> {
        let (len, start) = (self.number()?, self.at.next_multiple_of(ALIGNMENT));
        self.at = start.checked_add(len).filter(|end| *end <= self.bytes.len())?;
        Some(self.bytes.slice_with_length(start, len))
    }

    fn nulls(&mut self) -> Option<Option<NullBuffer>> {
        Some(match self.number()? {
            0 => None,
            len => Some(BooleanBuffer::new(self.buffer()?, 0, len).into()),
        })
    }

    fn array(&mut self, repr: Repr) -> Option<ArrayRef> {
        let data = ArrayData::builder(repr.data_type())
            .len(self.number()?)
            .offset(self.number()?)
            .nulls(self.nulls()?);
        let buffers = (0..self.number()?).map(|_| self.buffer()).collect::<Option<_>>()?;
        data.buffers(buffers).build().ok().map(make_array)
    }

    fn form(&mut self, repr: Repr) -> Option<Form> {
        let distances = match self.number()? {
            0 => return self.array(repr).map(Form::Plain),
            1 => return Some(Form::Dictionary { keys: self.buffer()?.into(), values: self.array(repr)? }),
            2 => Distances::Short(self.buffer()?.into()),
            4 => Distances::Medium(self.buffer()?.into()),
            _ => Distances::Long(self.buffer()?.into()),
        };
        let (least, greatest, scale) = (self.word()?, self.word()?, self.word()?.try_into().ok()?);
        Some(Form::Distances { least, greatest, scale, distances, nulls: self.nulls()? })
    }
}
