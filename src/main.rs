//! `redoubt`: the one binary. Only this file knows the commit, so a commit compiles nothing else again.

/// Pages and answers are allocated by one thread and freed by another. The C library's allocator kept 400 MiB for what
/// takes 170 in this one.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    redoubt_server::run(concat!(env!("CARGO_PKG_VERSION"), " (", env!("REDOUBT_COMMIT"), ")"))
}
