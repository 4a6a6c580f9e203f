//! The `redoubt` binary. Only this file embeds the commit hash, so a new commit recompiles nothing else.

/// The global allocator. jemalloc is used because pages and responses are allocated by one thread and freed by another.
/// With that pattern, the C library's allocator retained 400 MiB where jemalloc needs 170 MiB.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    redoubt_server::run(concat!(env!("CARGO_PKG_VERSION"), " (", env!("REDOUBT_COMMIT"), ")"))
}
