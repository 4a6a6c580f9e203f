//! Support library for the black-box tests in `tests/`, which use the real binary and PostgreSQL's real clients. It
//! starts, kills and queries servers, and contains the harness for PostgreSQL's own suites (`README.md`).

pub mod acked_writes;
mod block_reads;
mod chart;
mod compare;
mod contrib;
mod daemon;
mod difference;
pub mod disk;
mod executors;
pub mod generators;
mod integrity;
pub mod members;
mod messages;
mod metrics;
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
mod rng;
pub mod s3;
mod score;
mod server;
mod session;
mod shifted_clock;
mod side_by_side;
mod skipped;
mod sqlsmith;
mod suite;
mod switchovers;
mod target;
mod todo;
pub mod zones;

pub use block_reads::{BLOCK_COUNT_SETTINGS, block_read_report};
pub use chart::draw_chart;
pub use compare::{ExpectedExchange, StatementMatch, compare_runs};
pub use contrib::ContribSuite;
pub use daemon::Daemon;
pub use difference::Difference;
pub use executors::{ExecutorComparisonCounts, ExecutorMismatch, ExecutorProxy};
pub use integrity::{assert_integrity, check_integrity};
pub use metrics::read_metrics;
pub use old_directory::{old_directory, unpack};
pub use ports::{unused_metrics_port, unused_port_range};
pub use postgis_suite::{PostgisFileResult, PostgisSuite};
pub use project::project_path;
pub use random_queries::{CREATE_TABLES_SQL, RandomQueries};
pub use recording::{Exchange, ExchangeEnd};
pub use reference::{
    ReferenceRecordings, copy_postgres_with_modules, copy_suite_for_postgres_user, copy_with_postgis,
    start_postgis,
};
pub use regress::{FileRun, SpecRun, SuiteRun};
pub use rng::SeededRng;
pub use score::{FileScore, Score, score_file};
pub use server::{
    CIPHER_SUITES, ExitReport, Server, etcd_path, openssl_path, pgbench_path, psql_version, redoubt_binary,
    scratch_dir, unused_port,
};
pub use session::PsqlSession;
pub use shifted_clock::ShiftedClock;
pub use side_by_side::{ComparisonTally, normalize_number};
pub use skipped::report_skipped;
pub use sqlsmith::{QueryOutcome, Sqlsmith, SqlsmithScore};
pub use suite::{Suite, path_arg};
pub use switchovers::SwitchoverProxy;
pub use target::TestServer;
pub use todo::ErrorCounts;
