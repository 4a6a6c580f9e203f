//! Tests of the buffer pool and the space allocator.

mod copies;
mod directory;
mod pool;
mod replay;
mod space;
mod temporary;
