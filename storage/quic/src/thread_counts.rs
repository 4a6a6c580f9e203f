//! The numbers of threads in the writer's transport.

/// The most threads that pack. One thread at a time fetches and encodes their batches.
const MAX_PACKING_THREADS: usize = 8;

/// How many threads do each of the transport's background jobs.
#[derive(Clone, Copy)]
pub(crate) struct ThreadCounts {
    pub(crate) packing: usize,
    pub(crate) receiving: usize,
}

impl ThreadCounts {
    /// Gives each job about a quarter of the cores, because the sessions need the others.
    pub(crate) fn for_cores(cores: usize) -> Self {
        // The threads take the six nodes in turn. Every other node has a group's full segments, so with two threads one
        // would receive all its pages.
        let receiving = match cores {
            ..12 => 1,
            12..24 => 3,
            _ => 6,
        };
        Self { packing: (cores / 4).clamp(1, MAX_PACKING_THREADS), receiving }
    }
}
