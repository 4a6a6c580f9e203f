//! The buffer pool, and space on the volume.

mod copies;
mod pool;
mod space;
