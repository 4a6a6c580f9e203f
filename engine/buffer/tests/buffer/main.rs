//! Tests of the buffer pool and the space allocator.

mod copies;
mod directory;
mod pool;
mod space;
mod temporary;
