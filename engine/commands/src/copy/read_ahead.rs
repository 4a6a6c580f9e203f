//! Read-ahead for COPY FROM. Lines are read in chunks so that worker threads can convert them to tuples while the
//! session stores earlier ones. Lines are returned in their original order, followed by the error or end of input that
//! stopped the reading. A row in the binary format counts as a line.

use super::fields::LineFields;
use super::lines::LineReader;
use super::tuple_builder::CopyTupleBuilder;
use redoubt_error::{PgError, PgResult, Severity};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, LazyLock};

/// The size in bytes at which a chunk of lines is full. It is also full at `CHUNK_LINES` lines. A line longer than this
/// is not put in a chunk.
const CHUNK_BYTES: usize = 128 << 10;
const CHUNK_LINES: usize = 4096;
/// The maximum size of the tuples that a worker builds from one chunk of COPY input lines. The session itself converts
/// any remaining lines of the chunk. Tuples can be far longer than their lines, as with `char(n)`.
const MAX_CHUNK_TUPLE_BYTES: usize = 16 * CHUNK_BYTES;
/// The number of chunks queued per worker.
const QUEUED_CHUNKS_PER_WORKER: usize = 3;
/// A worker thread's stack size. It is as large as a session's stack, because `json` is parsed recursively.
const WORKER_STACK_BYTES: usize = 16 << 20;

/// The number of worker threads that may still be started, across all sessions. The total is limited to one per core.
static AVAILABLE_WORKERS: LazyLock<AtomicUsize> =
    LazyLock::new(|| AtomicUsize::new(std::thread::available_parallelism().map_or(1, usize::from)));

pub(super) struct CopyReadAhead {
    builder: Arc<CopyTupleBuilder>,
    workers: Vec<Worker>,
    /// For each chunk in progress, oldest first, the index of its worker.
    workers_of_pending_chunks: VecDeque<usize>,
    chunk: Chunk,
    /// The number of lines of `chunk` returned so far.
    lines_returned: usize,
    /// The result of [`LineReader::advance`] after the last chunk: an error, the end of input, or a line too long for a
    /// chunk.
    final_result: Option<PgResult<bool>>,
}

/// An input whose lines can be read ahead.
pub(super) trait LineSource {
    /// Reads the next line and appends it to `out`, unless it is longer than `max_bytes`.
    fn append_next_line(&mut self, max_bytes: usize, out: &mut Vec<u8>) -> PgResult<NextLine>;
}

/// The result of [`LineSource::append_next_line`].
pub(super) enum NextLine {
    /// The line with this number was appended.
    Appended(u64),
    /// The session must take the line from the source itself.
    LeftToSession,
    EndOfInput,
}

impl LineSource for LineReader<'_> {
    fn append_next_line(&mut self, max_bytes: usize, out: &mut Vec<u8>) -> PgResult<NextLine> {
        if !self.advance()? {
            return Ok(NextLine::EndOfInput);
        }
        if self.line().len() > max_bytes {
            return Ok(NextLine::LeftToSession);
        }
        out.extend_from_slice(self.text()?.as_bytes());
        Ok(NextLine::Appended(self.line_number))
    }
}

/// A line that was read ahead.
pub(super) struct ReadAheadLine<'a> {
    pub line_number: u64,
    pub bytes: &'a [u8],
    pub tuple: Option<&'a [u8]>,
}

impl CopyReadAhead {
    /// Starts up to `workers` worker threads. Without workers, the session converts each chunk of lines to tuples
    /// itself.
    pub(super) fn new(former: CopyTupleBuilder, workers: usize) -> CopyReadAhead {
        let builder = Arc::new(former);
        let workers = (0..workers).map_while(|_| Worker::start(builder.clone())).collect();
        CopyReadAhead {
            builder,
            workers,
            workers_of_pending_chunks: VecDeque::new(),
            chunk: Chunk::default(),
            lines_returned: 0,
            final_result: None,
        }
    }

    /// Returns the current line, or `None` if it was not read ahead and must be taken from the source.
    pub(super) fn current_line(&self) -> Option<ReadAheadLine<'_>> {
        let entry = &self.chunk.lines[self.lines_returned.checked_sub(1)?];
        let tuple = entry.tuple.clone().map(|range| &self.chunk.tuples[range]);
        Some(ReadAheadLine {
            line_number: entry.line_number,
            bytes: &self.chunk.bytes[entry.bytes.clone()],
            tuple,
        })
    }

    /// Moves to the next line, like [`LineReader::advance`].
    pub(super) fn advance(&mut self, lines: &mut impl LineSource) -> PgResult<bool> {
        while self.lines_returned == self.chunk.lines.len() {
            self.lines_returned = 0;
            self.chunk.lines.clear();
            if let Some(stop) = self.final_result.take_if(|_| self.workers_of_pending_chunks.is_empty()) {
                return stop;
            }
            self.chunk = self.next_chunk(lines)?;
        }
        self.lines_returned += 1;
        Ok(true)
    }

    fn next_chunk(&mut self, lines: &mut impl LineSource) -> PgResult<Chunk> {
        let failed = || PgError::internal("a worker of COPY has failed");
        while self.final_result.is_none()
            && self.workers_of_pending_chunks.len() < QUEUED_CHUNKS_PER_WORKER * self.workers.len()
        {
            let worker =
                self.workers_of_pending_chunks.back().map_or(0, |last| (last + 1) % self.workers.len());
            let chunk = self.read_chunk(lines)?;
            self.workers[worker].chunk_sender.send(chunk).map_err(|_| failed())?;
            self.workers_of_pending_chunks.push_back(worker);
        }
        match self.workers_of_pending_chunks.pop_front() {
            Some(worker) => redoubt_buffer::run_blocking(|| self.workers[worker].result_receiver.recv())
                .map_err(|_| failed()),
            None => {
                let chunk = self.read_chunk(lines)?;
                Ok(redoubt_functions::interrupts::hold_interrupts(|| chunk.build_tuples(&self.builder)))
            }
        }
    }

    /// Reads a chunk, reusing the buffers of the last consumed one.
    fn read_chunk(&mut self, lines: &mut impl LineSource) -> PgResult<Chunk> {
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.bytes.clear();
        while self.final_result.is_none()
            && chunk.bytes.len() < CHUNK_BYTES
            && chunk.lines.len() < CHUNK_LINES
        {
            let start = chunk.bytes.len();
            match lines.append_next_line(CHUNK_BYTES, &mut chunk.bytes) {
                Ok(NextLine::Appended(line_number)) => {
                    chunk.lines.push(ChunkLine { line_number, bytes: start..chunk.bytes.len(), tuple: None });
                }
                // These errors are not about the data, so report them at once rather than after earlier rows, which may
                // wait for a lock.
                Err(error)
                    if redoubt_txn::Interrupt::is_cancellation(&error)
                        || error.code() == redoubt_error::code::OUT_OF_MEMORY
                        || error.fields().severity != Severity::Error =>
                {
                    return Err(error);
                }
                stop => self.final_result = Some(stop.map(|next| matches!(next, NextLine::LeftToSession))),
            }
        }
        Ok(chunk)
    }
}

#[derive(Default)]
struct Chunk {
    lines: Vec<ChunkLine>,
    bytes: Vec<u8>,
    tuples: Vec<u8>,
}

struct ChunkLine {
    line_number: u64,
    bytes: Range<usize>,
    tuple: Option<Range<usize>>,
}

impl Chunk {
    fn build_tuples(mut self, former: &CopyTupleBuilder) -> Chunk {
        let (env, mut fields, mut tuple) = (former.env(), LineFields::default(), Vec::new());
        self.tuples.clear();
        for entry in &mut self.lines {
            let (start, line) = (self.tuples.len(), &self.bytes[entry.bytes.clone()]);
            if start < MAX_CHUNK_TUPLE_BYTES && former.build(line, &mut fields, &env, &mut tuple).is_some() {
                self.tuples.extend_from_slice(&tuple);
                entry.tuple = Some(start..self.tuples.len());
            }
        }
        self
    }
}

/// A thread that converts chunks to tuples. Dropping this stops the thread after its current chunk.
struct Worker {
    chunk_sender: Sender<Chunk>,
    result_receiver: Receiver<Chunk>,
}

impl Worker {
    fn start(former: Arc<CopyTupleBuilder>) -> Option<Worker> {
        if !redoubt_functions::memory::can_map_stack(WORKER_STACK_BYTES) {
            return None;
        }
        AVAILABLE_WORKERS
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1))
            .ok()?;
        let ((chunk_sender, given), (done, result_receiver)) = (channel::<Chunk>(), channel());
        let worker = Worker { chunk_sender, result_receiver };
        let thread = std::thread::Builder::new().name("redoubt-copy".into()).stack_size(WORKER_STACK_BYTES);
        let delegation = redoubt_functions::interrupts::WorkerContext::without_interrupts();
        let form = move |chunk: Chunk| delegation.run(|| chunk.build_tuples(&former));
        thread.spawn(move || given.iter().all(|chunk| done.send(form(chunk)).is_ok())).ok()?;
        Some(worker)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        AVAILABLE_WORKERS.fetch_add(1, Ordering::Relaxed);
    }
}
