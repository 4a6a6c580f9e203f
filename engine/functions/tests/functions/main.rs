//! Tests of types and functions, called through the function registry.

mod collation;
mod reference;
mod scalar_io;
