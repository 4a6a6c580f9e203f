//! The extension postgis: the types `geometry` and `geography`, their functions and their indexes.
