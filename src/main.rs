//! `redoubt`: the one binary. `ARCHITECTURE.md` gives the order of its layers.

mod admin;
mod backup;
mod cli;
mod cluster;
mod datadir;
mod error;
mod import;
mod instance;
mod launch;
mod program;
mod progress;
mod signals;

/// Pages and answers are allocated by one thread and freed by another. The C library's allocator kept 400 MiB for what
/// takes 170 in this one.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    program::raise_open_file_limit();
    redoubt_extensions::register();
    cli::run()
}
