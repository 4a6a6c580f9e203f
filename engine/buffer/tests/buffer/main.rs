//! The buffer pool, and space on the volume.

mod copies;
mod directory;
mod pool;
mod space;
