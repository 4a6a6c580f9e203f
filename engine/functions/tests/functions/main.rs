//! Types and functions, through their registry.

mod collation;
mod reference;
mod scalar_io;
