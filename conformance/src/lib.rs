//! Support library for the black-box tests in `tests/`, which use the real binary and PostgreSQL's real clients. It
//! starts, kills and queries servers, and contains the harness for PostgreSQL's own suites (`README.md`).

mod chart;
mod compare;
mod contrib;
mod daemon;
mod dice;
mod difference;
pub mod disk;
mod executors;
pub mod generators;
mod integrity;
pub mod members;
mod messages;
mod metrics;
pub mod noting;
mod old_directory;
mod ports;
mod postgis_suite;
mod project;
mod proxy;
mod random_queries;
pub mod raw_client;
mod recording;
mod reference;
mod regress;
pub mod s3;
mod score;
mod server;
mod session;
mod shifted_clock;
mod side_by_side;
mod skipped;
mod smith;
mod suite;
mod switchovers;
mod target;
mod todo;
mod work;
pub mod zones;

pub use chart::draw;
pub use compare::{Compared, Expected, compare};
pub use contrib::Contrib;
pub use daemon::Daemon;
pub use dice::Dice;
pub use difference::Difference;
pub use executors::{BothExecutors, Disagreement, ExecutorTally};
pub use integrity::{assert_integrity, check_integrity};
pub use metrics::metrics;
pub use old_directory::{old_directory, unpack};
pub use ports::unused_ports;
pub use postgis_suite::{PostgisRun, PostgisSuite};
pub use project::project_path;
pub use random_queries::{RandomQueries, TABLES};
pub use recording::{Ended, Exchange};
pub use reference::{Reference, copy_with_modules, copy_with_postgis, readable_copy, start_postgis};
pub use regress::{FileRun, Run, SpecRun};
pub use score::{FileScore, Score, judge};
pub use server::{
    CIPHER_SUITES, Exit, Server, etcd, openssl, pgbench, psql_version, redoubt_binary, scratch_dir,
    unused_port,
};
pub use session::OpenSession;
pub use shifted_clock::ShiftedClock;
pub use side_by_side::{Tally, plain_number};
pub use skipped::say_skipped;
pub use smith::{Outcome, Smith, SmithScore};
pub use suite::{Suite, shown};
pub use switchovers::Switchovers;
pub use target::Target;
pub use todo::Todo;
pub use work::{COUNTING_WORK, compare_work};
