//! The whole `redoubt` binary except its `main`. `ARCHITECTURE.md` describes the order of its layers.

mod admin;
mod backup;
mod cli;
mod cluster;
mod datadir;
mod error;
mod import;
mod instance;
mod launch;
mod managed_branches;
mod program;
mod progress;
mod signals;

/// Runs the process's command line. `version` is the version that `--version` prints and that members compare.
pub fn run(version: &'static str) -> std::process::ExitCode {
    let hangups = signals::SighupBlockGuard::new();
    program::set_version(version);
    program::raise_open_file_limit();
    redoubt_extensions::register_extensions(&[redoubt_postgis::EXTENSION]);
    redoubt_session::register_columnar_engine(&redoubt_columnar::DataFusion);
    cli::run(hangups)
}
