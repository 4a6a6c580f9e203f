//! The buffer pool, and space on the volume.

mod pool;
mod space;
