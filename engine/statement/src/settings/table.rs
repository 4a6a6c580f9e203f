//! The configuration parameters there are, under PostgreSQL's names, defaults and limits
//! (documentation, "Server Configuration"; `pg_settings`).
//!
//! A parameter is honoured, or has no meaning here and is only kept and shown (`Inert`), or would promise what is not
//! built: then other values than those listed (`Only`) are refused with 0A000. `docs/settings.md` says which is which.

use super::definition::{Context, Definition, Flag, Kind, Unit};

const MAX_INT: i64 = i32::MAX as i64;
const NO_JIT: &str = "No effect: expressions are not compiled.";
const NO_GEQO: &str = "No effect: there is no genetic search of joins.";
const NO_WORKERS: &str = "No effect: there are no parallel workers.";
const NO_REPLICATION: &str = "No effect: replication and archiving do not work by WAL files.";
const NO_WAL: &str = "No effect: the storage tier has its own log, and no checkpoints.";
const NO_FREEZING: &str = "No effect: vacuum has no such limit.";
const NO_PLAN: &str = "No effect: the planner has no such choice.";
const NO_LOG: &str = "No effect: the log has no such entry or destination.";
const NO_STATISTICS: &str = "No effect: these statistics are not gathered, or not so.";
const NO_SHARED_MEMORY: &str = "No effect: the server is one process and sizes this itself.";
const NO_DEBUGGING: &str = "No effect: it is for debugging PostgreSQL.";
const NO_FEATURE: &str = "No effect: what it configures does not exist here.";

macro_rules! parameters {
    ($($id:ident $name:literal $kind:expr, $default:literal, $context:ident, [$($flag:ident)*], $category:expr, $description:expr;)*) => {
        /// A parameter, by position in [`DEFINITIONS`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs)]
        #[repr(usize)]
        pub enum Parameter { $($id),* }

        /// Every parameter as the first version with it defines it, in the order of [`Parameter`].
        pub static DEFINITIONS: &[Definition] = &[$(Definition {
            name: $name, kind: $kind, default: $default, context: Context::$context, flags: &[$(Flag::$flag),*],
            category: $category, description: $description,
        }),*];

        /// Every parameter.
        pub const ALL: &[Parameter] = &[$(Parameter::$id),*];
    };
}

parameters! {
    AllowInPlaceTablespaces "allow_in_place_tablespaces" Kind::Bool, "off", Superuser, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    AllowSystemTableMods "allow_system_table_mods" Kind::Only(&Kind::Bool, &["off"]), "off", Superuser, [NotInSample], "Developer Options", "Lets DDL change system tables.";
    ApplicationName "application_name" Kind::Text, "", User, [Report NotInSample], "Reporting and Logging / What to Log", "Name the client gives itself, shown in pg_stat_activity.";
    ArchiveCleanupCommand "archive_cleanup_command" Kind::Text, "", Sighup, [Inert], "Write-Ahead Log / Archive Recovery", NO_REPLICATION;
    ArchiveCommand "archive_command" Kind::Text, "", Sighup, [Inert], "Write-Ahead Log / Archiving", NO_REPLICATION;
    ArchiveLibrary "archive_library" Kind::Text, "", Sighup, [Inert], "Write-Ahead Log / Archiving", NO_REPLICATION;
    ArchiveMode "archive_mode" Kind::Only(&Kind::Enum(&["always", "on", "off"]), &["on", "off"]), "off", Postmaster, [], "Write-Ahead Log / Archiving", "Whether the writer keeps an archive, from which any recent moment can be restored.";
    ArchiveTimeout "archive_timeout" Kind::Int(0, 1_073_741_823, Unit::S), "0", Sighup, [], "Write-Ahead Log / Archiving", "How long a commit may wait to be archived; 0 is redoubt.archive_interval_ms.";
    ArrayNulls "array_nulls" Kind::Bool, "on", User, [], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Reads an unquoted NULL in array text as a null element.";
    AuthenticationTimeout "authentication_timeout" Kind::Int(1, 600, Unit::S), "60", Sighup, [], "Connections and Authentication / Authentication", "Longest time a client may take to authenticate.";
    AutoExplainLogAnalyze "auto_explain.log_analyze" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether logged plans have actual rows and times.";
    AutoExplainLogBuffers "auto_explain.log_buffers" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether analyzed plans in the log count blocks.";
    AutoExplainLogFormat "auto_explain.log_format" Kind::Enum(&["text", "xml", "json", "yaml"]), "text", Superuser, [], "Customized Options", "Format of logged plans.";
    AutoExplainLogLevel "auto_explain.log_level" Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "debug", "info", "notice", "warning", "log"]), "log", Superuser, [], "Customized Options", "Severity of logged plans.";
    AutoExplainLogMinDuration "auto_explain.log_min_duration" Kind::Int(-1, MAX_INT, Unit::Ms), "-1", Superuser, [], "Customized Options", "Time from which a statement's plan is logged; -1 is never.";
    AutoExplainLogNestedStatements "auto_explain.log_nested_statements" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether the plans of routines' statements are logged too.";
    AutoExplainLogSettings "auto_explain.log_settings" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether logged plans list changed settings of the planner.";
    AutoExplainLogTiming "auto_explain.log_timing" Kind::Bool, "on", Superuser, [], "Customized Options", "Whether analyzed plans in the log time each node.";
    AutoExplainLogTriggers "auto_explain.log_triggers" Kind::Bool, "off", Superuser, [Inert], "Customized Options", NO_STATISTICS;
    AutoExplainLogVerbose "auto_explain.log_verbose" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether logged plans are verbose.";
    AutoExplainLogWal "auto_explain.log_wal" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether analyzed plans in the log count redo.";
    AutoExplainSampleRate "auto_explain.sample_rate" Kind::Real(0.0, 1.0, Unit::None), "1", Superuser, [], "Customized Options", "Share of statements whose plans may be logged.";
    Autovacuum "autovacuum" Kind::Bool, "on", Sighup, [], "Autovacuum", "Whether tables that changed much are vacuumed and analyzed automatically.";
    AutovacuumAnalyzeScaleFactor "autovacuum_analyze_scale_factor" Kind::Real(0.0, 100.0, Unit::None), "0.1", Sighup, [], "Autovacuum", "Fraction of a table's rows that may change before it is analyzed.";
    AutovacuumAnalyzeThreshold "autovacuum_analyze_threshold" Kind::Int(0, MAX_INT, Unit::None), "50", Sighup, [], "Autovacuum", "Rows that may change besides before a table is analyzed.";
    AutovacuumFreezeMaxAge "autovacuum_freeze_max_age" Kind::Int(100_000, 2_000_000_000, Unit::None), "200000000", Postmaster, [Inert], "Autovacuum", NO_FREEZING;
    AutovacuumMaxWorkers "autovacuum_max_workers" Kind::Int(1, 262_143, Unit::None), "3", Postmaster, [], "Autovacuum", "Tables that autovacuum works on at once.";
    AutovacuumMultixactFreezeMaxAge "autovacuum_multixact_freeze_max_age" Kind::Int(10000, 2_000_000_000, Unit::None), "400000000", Postmaster, [Inert], "Autovacuum", NO_FREEZING;
    AutovacuumNaptime "autovacuum_naptime" Kind::Int(1, 2_147_483, Unit::S), "60", Sighup, [], "Autovacuum", "Time between two looks at all tables.";
    AutovacuumVacuumCostDelay "autovacuum_vacuum_cost_delay" Kind::Real(-1.0, 100.0, Unit::Ms), "2", Sighup, [Inert], "Autovacuum", NO_FREEZING;
    AutovacuumVacuumCostLimit "autovacuum_vacuum_cost_limit" Kind::Int(-1, 10000, Unit::None), "-1", Sighup, [Inert], "Autovacuum", NO_FREEZING;
    AutovacuumVacuumInsertScaleFactor "autovacuum_vacuum_insert_scale_factor" Kind::Real(0.0, 100.0, Unit::None), "0.2", Sighup, [], "Autovacuum", "Fraction of a table's rows that may be inserted before it is vacuumed.";
    AutovacuumVacuumInsertThreshold "autovacuum_vacuum_insert_threshold" Kind::Int(-1, MAX_INT, Unit::None), "1000", Sighup, [], "Autovacuum", "Rows that may be inserted besides before a table is vacuumed; -1 is any number.";
    AutovacuumVacuumScaleFactor "autovacuum_vacuum_scale_factor" Kind::Real(0.0, 100.0, Unit::None), "0.2", Sighup, [], "Autovacuum", "Fraction of a table's rows that may die before it is vacuumed.";
    AutovacuumVacuumThreshold "autovacuum_vacuum_threshold" Kind::Int(0, MAX_INT, Unit::None), "50", Sighup, [], "Autovacuum", "Rows that may die besides before a table is vacuumed.";
    AutovacuumWorkMem "autovacuum_work_mem" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Sighup, [], "Resource Usage / Memory", "Memory of each autovacuum worker; -1 means maintenance_work_mem.";
    BackendFlushAfter "backend_flush_after" Kind::Int(0, 256, Unit::Pages), "0", User, [Inert], "Resource Usage / Asynchronous Behavior", NO_WAL;
    BackslashQuote "backslash_quote" Kind::Enum(&["safe_encoding", "on", "off"]), "safe_encoding", User, [], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Whether \\' may stand for a quote in a client's string constants.";
    BacktraceFunctions "backtrace_functions" Kind::Text, "", Superuser, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    BgwriterDelay "bgwriter_delay" Kind::Int(10, 10000, Unit::Ms), "200", Sighup, [Inert], "Resource Usage / Background Writer", NO_WAL;
    BgwriterFlushAfter "bgwriter_flush_after" Kind::Int(0, 256, Unit::Pages), "64", Sighup, [Inert], "Resource Usage / Background Writer", NO_WAL;
    BgwriterLruMaxpages "bgwriter_lru_maxpages" Kind::Int(0, 1_073_741_823, Unit::None), "100", Sighup, [Inert], "Resource Usage / Background Writer", NO_WAL;
    BgwriterLruMultiplier "bgwriter_lru_multiplier" Kind::Real(0.0, 10.0, Unit::None), "2", Sighup, [Inert], "Resource Usage / Background Writer", NO_WAL;
    BlockSize "block_size" Kind::Int(8192, 8192, Unit::None), "8192", Internal, [NotInSample], "Preset Options", "Bytes in a page.";
    Bonjour "bonjour" Kind::Bool, "off", Postmaster, [Inert], "Connections and Authentication / Connection Settings", NO_FEATURE;
    BonjourName "bonjour_name" Kind::Text, "", Postmaster, [Inert], "Connections and Authentication / Connection Settings", NO_FEATURE;
    ByteaOutput "bytea_output" Kind::Enum(&["escape", "hex"]), "hex", User, [], "Client Connection Defaults / Statement Behavior", "Text form of bytea values.";
    CheckFunctionBodies "check_function_bodies" Kind::Bool, "on", User, [], "Client Connection Defaults / Statement Behavior", "Check routine bodies during CREATE FUNCTION and CREATE PROCEDURE.";
    CheckpointCompletionTarget "checkpoint_completion_target" Kind::Real(0.0, 1.0, Unit::None), "0.9", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    CheckpointFlushAfter "checkpoint_flush_after" Kind::Int(0, 256, Unit::Pages), "32", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    CheckpointTimeout "checkpoint_timeout" Kind::Int(30, 86400, Unit::S), "300", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    CheckpointWarning "checkpoint_warning" Kind::Int(0, MAX_INT, Unit::S), "30", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    ClientConnectionCheckInterval "client_connection_check_interval" Kind::Int(0, MAX_INT, Unit::Ms), "50", User, [], "Connections and Authentication / Connection Settings", "A statement that has run for so long ends when its client has gone; 0 is never.";
    ClientEncoding "client_encoding" Kind::Text, "UTF8", User, [Report], "Client Connection Defaults / Locale and Formatting", "Character set of the client.";
    ClientMinMessages "client_min_messages" Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"]), "notice", User, [], "Client Connection Defaults / Statement Behavior", "Quietest messages that are sent to the client.";
    ClusterName "cluster_name" Kind::Text, "", Postmaster, [Inert], "Reporting and Logging / Process Title", NO_LOG;
    CommitDelay "commit_delay" Kind::Int(0, 100_000, Unit::None), "0", Superuser, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    CommitSiblings "commit_siblings" Kind::Int(0, 1000, Unit::None), "5", User, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    ComputeQueryId "compute_query_id" Kind::Enum(&["auto", "regress", "on", "off"]), "auto", Superuser, [], "Statistics / Monitoring", "Shows query identifiers in pg_stat_activity and EXPLAIN VERBOSE.";
    ConfigFile "config_file" Kind::Text, "", Internal, [SuperuserOnly], "File Locations", "The server's main configuration file.";
    ConstraintExclusion "constraint_exclusion" Kind::Enum(&["partition", "on", "off"]), "partition", User, [Explain], "Query Tuning / Other Planner Options", "Whose constraints are compared with a query's conditions: those of tables in inheritance trees, every table's, or none.";
    CpuIndexTupleCost "cpu_index_tuple_cost" Kind::Real(0.0, f64::MAX, Unit::None), "0.005", User, [Explain], "Query Tuning / Planner Cost Constants", "Cost of an index entry.";
    CpuOperatorCost "cpu_operator_cost" Kind::Real(0.0, f64::MAX, Unit::None), "0.0025", User, [Explain], "Query Tuning / Planner Cost Constants", "Cost of an operator or function call.";
    CpuTupleCost "cpu_tuple_cost" Kind::Real(0.0, f64::MAX, Unit::None), "0.01", User, [Explain], "Query Tuning / Planner Cost Constants", "Cost of a row.";
    CronDatabaseName "cron.database_name" Kind::Text, "postgres", Postmaster, [], "Customized Options", "Database that has the extension pg_cron.";
    CronEnableSuperuserJobs "cron.enable_superuser_jobs" Kind::Bool, "on", Sighup, [], "Customized Options", "Whether jobs may run as superusers.";
    CronLaunchActiveJobs "cron.launch_active_jobs" Kind::Bool, "on", Sighup, [], "Customized Options", "Whether any job is started.";
    CronLogRun "cron.log_run" Kind::Bool, "on", Sighup, [], "Customized Options", "Whether runs are recorded in cron.job_run_details.";
    CronLogStatement "cron.log_statement" Kind::Bool, "on", Sighup, [], "Customized Options", "Whether a job's command is logged when it starts.";
    CronMaxRunningJobs "cron.max_running_jobs" Kind::Int(0, 10_000, Unit::None), "32", Sighup, [], "Customized Options", "Most jobs that run at once.";
    CronTimezone "cron.timezone" Kind::Text, "GMT", Sighup, [], "Customized Options", "Time zone of schedules.";
    CursorTupleFraction "cursor_tuple_fraction" Kind::Real(0.0, 1.0, Unit::None), "0.1", User, [Explain], "Query Tuning / Other Planner Options", "Share of a cursor's rows that is expected to be fetched.";
    DataChecksums "data_checksums" Kind::Bool, "on", Internal, [NotInSample RuntimeComputed], "Preset Options", "Pages have checksums.";
    DataDirectory "data_directory" Kind::Text, "", Internal, [SuperuserOnly], "File Locations", "The server's data directory.";
    DataDirectoryMode "data_directory_mode" Kind::Int(0, 511, Unit::Mode), "448", Internal, [NotInSample RuntimeComputed Inert], "Preset Options", NO_FEATURE;
    DataSyncRetry "data_sync_retry" Kind::Bool, "off", Postmaster, [Inert], "Error Handling", NO_WAL;
    DateStyle "DateStyle" Kind::Text, "ISO, MDY", User, [Report List], "Client Connection Defaults / Locale and Formatting", "Text form of dates and times, and the order of ambiguous fields.";
    DbUserNamespace "db_user_namespace" Kind::Only(&Kind::Bool, &["off"]), "off", Sighup, [RemovedIn18], "Connections and Authentication / Authentication", "User names for each database.";
    DeadlockTimeout "deadlock_timeout" Kind::Int(1, MAX_INT, Unit::Ms), "1000", Superuser, [], "Lock Management", "How long a lock is waited for before a deadlock is looked for.";
    DebugAssertions "debug_assertions" Kind::Bool, "off", Internal, [NotInSample], "Preset Options", "Whether this build checks its debug assertions.";
    DebugDiscardCaches "debug_discard_caches" Kind::Int(0, 0, Unit::None), "0", Superuser, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    DebugPrettyPrint "debug_pretty_print" Kind::Bool, "on", User, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    DebugPrintParse "debug_print_parse" Kind::Bool, "off", User, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    DebugPrintPlan "debug_print_plan" Kind::Bool, "off", User, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    DebugPrintRewritten "debug_print_rewritten" Kind::Bool, "off", User, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    DefaultStatisticsTarget "default_statistics_target" Kind::Int(1, 10000, Unit::None), "100", User, [], "Query Tuning / Other Planner Options", "Most common values and histogram bins that ANALYZE keeps of a column.";
    DefaultTableAccessMethod "default_table_access_method" Kind::Text, "heap", User, [], "Client Connection Defaults / Statement Behavior", "Table access method of new tables.";
    DefaultTablespace "default_tablespace" Kind::Text, "", User, [], "Client Connection Defaults / Statement Behavior", "Tablespace of new tables and indexes.";
    DefaultTextSearchConfig "default_text_search_config" Kind::Text, "pg_catalog.english", User, [], "Client Connection Defaults / Locale and Formatting", "Text search configuration of functions that are given none.";
    DefaultToastCompression "default_toast_compression" Kind::Enum(&["pglz", "lz4"]), "pglz", User, [], "Client Connection Defaults / Statement Behavior", NO_FEATURE;
    DefaultTransactionDeferrable "default_transaction_deferrable" Kind::Bool, "off", User, [], "Client Connection Defaults / Statement Behavior", "Whether new transactions are deferrable.";
    DefaultTransactionIsolation "default_transaction_isolation" Kind::Enum(&["serializable", "repeatable read", "read committed", "read uncommitted"]), "read committed", User, [], "Client Connection Defaults / Statement Behavior", "Isolation level of new transactions.";
    DefaultTransactionReadOnly "default_transaction_read_only" Kind::Bool, "off", User, [Report], "Client Connection Defaults / Statement Behavior", "Whether new transactions may only read.";
    DynamicLibraryPath "dynamic_library_path" Kind::Text, "$libdir", Superuser, [SuperuserOnly Inert], "Client Connection Defaults / Other Defaults", NO_FEATURE;
    DynamicSharedMemoryType "dynamic_shared_memory_type" Kind::Enum(&["posix", "sysv", "mmap"]), "posix", Postmaster, [Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    EffectiveCacheSize "effective_cache_size" Kind::Int(1, MAX_INT, Unit::Pages), "524288", User, [Explain], "Query Tuning / Planner Cost Constants", "Pages that are expected to be in memory.";
    EffectiveIoConcurrency "effective_io_concurrency" Kind::Int(0, 1000, Unit::None), "1", User, [Explain Inert], "Resource Usage / Asynchronous Behavior", NO_WAL;
    EnableAsyncAppend "enable_async_append" Kind::Bool, "on", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_WORKERS;
    EnableBitmapscan "enable_bitmapscan" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use bitmap scans.";
    EnableGathermerge "enable_gathermerge" Kind::Bool, "on", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_WORKERS;
    EnableHashagg "enable_hashagg" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner group by hashing.";
    EnableHashjoin "enable_hashjoin" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use hash joins.";
    EnableIncrementalSort "enable_incremental_sort" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the sort for a window make use of the order that its rows have.";
    EnableIndexonlyscan "enable_indexonlyscan" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use index-only scans.";
    EnableIndexscan "enable_indexscan" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use index scans.";
    EnableMaterial "enable_material" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner keep rows for reading again.";
    EnableMemoize "enable_memoize" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner keep the inner rows of a nested loop by their parameters.";
    EnableMergejoin "enable_mergejoin" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use merge joins.";
    EnableNestloop "enable_nestloop" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner use nested loops.";
    EnableParallelAppend "enable_parallel_append" Kind::Bool, "on", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_WORKERS;
    EnableParallelHash "enable_parallel_hash" Kind::Bool, "on", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_WORKERS;
    EnablePartitionPruning "enable_partition_pruning" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner leave out partitions that have no wanted rows.";
    EnablePartitionwiseAggregate "enable_partitionwise_aggregate" Kind::Bool, "off", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EnablePartitionwiseJoin "enable_partitionwise_join" Kind::Bool, "off", User, [Explain Inert], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EnableSeqscan "enable_seqscan" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner read tables from end to end.";
    EnableSort "enable_sort" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner sort.";
    EnableTidscan "enable_tidscan" Kind::Bool, "on", User, [Explain], "Query Tuning / Planner Method Configuration", "Lets the planner read rows by ctid.";
    EscapeStringWarning "escape_string_warning" Kind::Bool, "on", User, [], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Warns of backslashes in plain string constants while standard_conforming_strings is off.";
    EventSource "event_source" Kind::Text, "PostgreSQL", Postmaster, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    ExitOnError "exit_on_error" Kind::Bool, "off", User, [], "Error Handling", "Every error ends the session.";
    ExtensionDestdir "extension_destdir" Kind::Text, "", Superuser, [SuperuserOnly Inert RemovedIn18], "File Locations", NO_FEATURE;
    ExternalPidFile "external_pid_file" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [SuperuserOnly], "File Locations", "A file for the process id.";
    ExtraFloatDigits "extra_float_digits" Kind::Int(-15, 3, Unit::None), "1", User, [], "Client Connection Defaults / Locale and Formatting", "Digits of floating-point output; above 0 the shortest exact form.";
    ForceParallelMode "force_parallel_mode" Kind::Enum(&["off", "on", "regress"]), "off", User, [Explain NotInSample Inert], "Developer Options", NO_WORKERS;
    FromCollapseLimit "from_collapse_limit" Kind::Int(1, MAX_INT, Unit::None), "8", User, [Explain], "Query Tuning / Other Planner Options", "FROM items above which subqueries are not pulled up.";
    Fsync "fsync" Kind::Bool, "on", Sighup, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    FullPageWrites "full_page_writes" Kind::Bool, "on", Sighup, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    Geqo "geqo" Kind::Bool, "off", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoEffort "geqo_effort" Kind::Int(1, 10, Unit::None), "5", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoGenerations "geqo_generations" Kind::Int(0, MAX_INT, Unit::None), "0", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoPoolSize "geqo_pool_size" Kind::Int(0, MAX_INT, Unit::None), "0", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoSeed "geqo_seed" Kind::Real(0.0, 1.0, Unit::None), "0", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoSelectionBias "geqo_selection_bias" Kind::Real(1.5, 2.0, Unit::None), "2", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GeqoThreshold "geqo_threshold" Kind::Int(2, MAX_INT, Unit::None), "12", User, [Explain Inert], "Query Tuning / Genetic Query Optimizer", NO_GEQO;
    GinFuzzySearchLimit "gin_fuzzy_search_limit" Kind::Int(0, MAX_INT, Unit::None), "0", User, [Inert], "Client Connection Defaults / Other Defaults", NO_FEATURE;
    GinPendingListLimit "gin_pending_list_limit" Kind::Int(64, MAX_INT, Unit::KB), "4096", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FEATURE;
    HashMemMultiplier "hash_mem_multiplier" Kind::Real(1.0, 1000.0, Unit::None), "2", User, [Explain], "Resource Usage / Memory", "How many times work_mem a hash table may take.";
    HbaFile "hba_file" Kind::Text, "", Internal, [SuperuserOnly], "File Locations", "The server's host-based authentication file.";
    HnswEfSearch "hnsw.ef_search" Kind::Int(1, 1000, Unit::None), "40", User, [], "Customized Options", "Candidates with which a search of an HNSW index begins.";
    HnswIterativeScan "hnsw.iterative_scan" Kind::Enum(&["off", "relaxed_order", "strict_order"]), "strict_order", User, [], "Customized Options", "Whether a search of an HNSW index widens while more rows are asked for.";
    HnswMaxScanTuples "hnsw.max_scan_tuples" Kind::Int(1, MAX_INT, Unit::None), "2147483647", User, [], "Customized Options", "Candidates up to which a search of an HNSW index widens.";
    HotStandby "hot_standby" Kind::Bool, "on", Postmaster, [Inert], "Replication / Standby Servers", NO_REPLICATION;
    HotStandbyFeedback "hot_standby_feedback" Kind::Bool, "off", Sighup, [Inert], "Replication / Standby Servers", NO_REPLICATION;
    HugePageSize "huge_page_size" Kind::Int(0, MAX_INT, Unit::KB), "0", Postmaster, [Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    HugePages "huge_pages" Kind::Enum(&["off", "on", "try"]), "try", Postmaster, [Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    IdentFile "ident_file" Kind::Text, "pg_ident.conf", Postmaster, [SuperuserOnly], "File Locations", "Maps names in certificates to roles; from the data directory if relative.";
    IdleInTransactionSessionTimeout "idle_in_transaction_session_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Client Connection Defaults / Statement Behavior", "Longest idle time inside a transaction; 0 is no limit.";
    IdleSessionTimeout "idle_session_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Client Connection Defaults / Statement Behavior", "Longest idle time outside a transaction; 0 is no limit.";
    IgnoreChecksumFailure "ignore_checksum_failure" Kind::Bool, "off", Superuser, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    IgnoreInvalidPages "ignore_invalid_pages" Kind::Bool, "off", Postmaster, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    IgnoreSystemIndexes "ignore_system_indexes" Kind::Bool, "off", Backend, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    InHotStandby "in_hot_standby" Kind::Bool, "off", Internal, [Report NotInSample], "Preset Options", "Whether this instance is a reader.";
    IntegerDatetimes "integer_datetimes" Kind::Bool, "on", Internal, [Report NotInSample], "Preset Options", "Times are stored as integers.";
    IntervalStyle "IntervalStyle" Kind::Enum(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]), "postgres", User, [Report], "Client Connection Defaults / Locale and Formatting", "Text form of intervals.";
    IsSuperuser "is_superuser" Kind::Bool, "off", Internal, [Report NoShowAll NotInSample], "Ungrouped", "Whether the current user is a superuser.";
    IsnWeak "isn.weak" Kind::Bool, "off", User, [], "Customized Options", "Whether the types of isn accept a wrong check digit, and mark the number as invalid.";
    IvfflatIterativeScan "ivfflat.iterative_scan" Kind::Enum(&["off", "relaxed_order"]), "relaxed_order", User, [], "Customized Options", "Whether a search of an IVFFlat index widens while more rows are asked for.";
    IvfflatMaxProbes "ivfflat.max_probes" Kind::Int(1, 32768, Unit::None), "32768", User, [], "Customized Options", "Lists up to which a search of an IVFFlat index widens.";
    IvfflatProbes "ivfflat.probes" Kind::Int(1, 32768, Unit::None), "1", User, [], "Customized Options", "Lists with which a search of an IVFFlat index begins.";
    Jit "jit" Kind::Bool, "off", User, [Explain Inert], "Query Tuning / Other Planner Options", NO_JIT;
    JitAboveCost "jit_above_cost" Kind::Real(-1.0, f64::MAX, Unit::None), "100000", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_JIT;
    JitDebuggingSupport "jit_debugging_support" Kind::Bool, "off", SuperuserBackend, [NotInSample Inert], "Developer Options", NO_JIT;
    JitDumpBitcode "jit_dump_bitcode" Kind::Bool, "off", Superuser, [NotInSample Inert], "Developer Options", NO_JIT;
    JitExpressions "jit_expressions" Kind::Bool, "on", User, [NotInSample Inert], "Developer Options", NO_JIT;
    JitInlineAboveCost "jit_inline_above_cost" Kind::Real(-1.0, f64::MAX, Unit::None), "500000", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_JIT;
    JitOptimizeAboveCost "jit_optimize_above_cost" Kind::Real(-1.0, f64::MAX, Unit::None), "500000", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_JIT;
    JitProfilingSupport "jit_profiling_support" Kind::Bool, "off", SuperuserBackend, [NotInSample Inert], "Developer Options", NO_JIT;
    JitProvider "jit_provider" Kind::Text, "llvmjit", Postmaster, [SuperuserOnly Inert], "Client Connection Defaults / Shared Library Preloading", NO_JIT;
    JitTupleDeforming "jit_tuple_deforming" Kind::Bool, "on", User, [NotInSample Inert], "Developer Options", NO_JIT;
    JoinCollapseLimit "join_collapse_limit" Kind::Int(1, MAX_INT, Unit::None), "8", User, [Explain], "Query Tuning / Other Planner Options", "FROM items above which explicit joins keep their order.";
    KrbCaseinsUsers "krb_caseins_users" Kind::Bool, "off", Sighup, [Inert], "Connections and Authentication / Authentication", NO_FEATURE;
    KrbServerKeyfile "krb_server_keyfile" Kind::Text, "", Sighup, [SuperuserOnly Inert], "Connections and Authentication / Authentication", NO_FEATURE;
    LcCollate "lc_collate" Kind::Text, "C", Internal, [NotInSample RemovedIn18], "Preset Options", "Collation order of the database.";
    LcCtype "lc_ctype" Kind::Text, "C", Internal, [NotInSample RemovedIn18], "Preset Options", "Character classes of the database.";
    LcMessages "lc_messages" Kind::Only(&Kind::Text, &["C", "en_US.UTF-8", "", "POSIX", "C.UTF-8"]), "C", Superuser, [], "Client Connection Defaults / Locale and Formatting", "Language of messages.";
    LcMonetary "lc_monetary" Kind::Only(&Kind::Text, &["C", "POSIX", "C.UTF-8"]), "C", User, [], "Client Connection Defaults / Locale and Formatting", "Form of amounts of money.";
    LcNumeric "lc_numeric" Kind::Only(&Kind::Text, &["C", "POSIX", "C.UTF-8"]), "C", User, [], "Client Connection Defaults / Locale and Formatting", "Form of numbers.";
    LcTime "lc_time" Kind::Only(&Kind::Text, &["C", "POSIX", "C.UTF-8"]), "C", User, [], "Client Connection Defaults / Locale and Formatting", "Names of days and months.";
    ListenAddresses "listen_addresses" Kind::Text, "127.0.0.1", Postmaster, [List], "Connections and Authentication / Connection Settings", "Addresses to listen on.";
    LoCompatPrivileges "lo_compat_privileges" Kind::Bool, "off", Superuser, [], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Lets everybody read, write and unlink any large object.";
    LocalPreloadLibraries "local_preload_libraries" Kind::Only(&Kind::Text, &[""]), "", User, [], "Client Connection Defaults / Shared Library Preloading", "Libraries to load; none can be.";
    LockTimeout "lock_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Client Connection Defaults / Statement Behavior", "Longest wait for a lock; 0 is no limit.";
    LogAutovacuumMinDuration "log_autovacuum_min_duration" Kind::Int(-1, MAX_INT, Unit::Ms), "600000", Sighup, [], "Reporting and Logging / What to Log", "Automatic vacuums and analyses that take this long are logged; -1 for none.";
    LogCheckpoints "log_checkpoints" Kind::Bool, "on", Sighup, [Inert], "Reporting and Logging / What to Log", NO_WAL;
    LogConnections "log_connections" Kind::Bool, "off", SuperuserBackend, [], "Reporting and Logging / What to Log", "Logs each session's beginning.";
    LogDestination "log_destination" Kind::Only(&Kind::Text, &["stderr"]), "stderr", Sighup, [List], "Reporting and Logging / Where to Log", "Where the log goes.";
    LogDirectory "log_directory" Kind::Text, "log", Sighup, [SuperuserOnly Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LogDisconnections "log_disconnections" Kind::Bool, "off", SuperuserBackend, [], "Reporting and Logging / What to Log", "Logs each session's end and length.";
    LogDuration "log_duration" Kind::Bool, "off", Superuser, [], "Reporting and Logging / What to Log", "Logs how long each statement took.";
    LogErrorVerbosity "log_error_verbosity" Kind::Enum(&["terse", "default", "verbose"]), "default", Superuser, [], "Reporting and Logging / What to Log", "How many fields of a report are logged.";
    LogExecutorStats "log_executor_stats" Kind::Bool, "off", Superuser, [Inert], "Statistics / Monitoring", NO_STATISTICS;
    LogFileMode "log_file_mode" Kind::Int(0, 511, Unit::Mode), "384", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LogFilename "log_filename" Kind::Text, "postgresql-%Y-%m-%d_%H%M%S.log", Sighup, [SuperuserOnly Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LogHostname "log_hostname" Kind::Bool, "off", Sighup, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    LogLinePrefix "log_line_prefix" Kind::Text, "%m [%p] ", Sighup, [], "Reporting and Logging / What to Log", "What sessions' lines in the log begin with.";
    LogLockWaits "log_lock_waits" Kind::Bool, "off", Superuser, [], "Reporting and Logging / What to Log", "Logs waits for locks that outlast deadlock_timeout.";
    LogMinDurationSample "log_min_duration_sample" Kind::Int(-1, MAX_INT, Unit::Ms), "-1", Superuser, [Inert], "Reporting and Logging / When to Log", NO_LOG;
    LogMinDurationStatement "log_min_duration_statement" Kind::Int(-1, MAX_INT, Unit::Ms), "-1", Superuser, [], "Reporting and Logging / When to Log", "Statements that take so long are logged; -1 is none.";
    LogMinErrorStatement "log_min_error_statement" Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log", "fatal", "panic"]), "error", Superuser, [], "Reporting and Logging / When to Log", "Quietest reports that are logged with their statement.";
    LogMinMessages "log_min_messages" Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log", "fatal", "panic"]), "warning", Superuser, [], "Reporting and Logging / When to Log", "Quietest reports of sessions that are logged.";
    LogParameterMaxLength "log_parameter_max_length" Kind::Int(-1, 1_073_741_823, Unit::B), "-1", Superuser, [], "Reporting and Logging / What to Log", "Bytes of each parameter that are logged with a statement; -1 is all.";
    LogParameterMaxLengthOnError "log_parameter_max_length_on_error" Kind::Int(-1, 1_073_741_823, Unit::B), "0", User, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    LogParserStats "log_parser_stats" Kind::Bool, "off", Superuser, [Inert], "Statistics / Monitoring", NO_STATISTICS;
    LogPlannerStats "log_planner_stats" Kind::Bool, "off", Superuser, [Inert], "Statistics / Monitoring", NO_STATISTICS;
    LogRecoveryConflictWaits "log_recovery_conflict_waits" Kind::Bool, "off", Sighup, [Inert], "Reporting and Logging / What to Log", NO_REPLICATION;
    LogReplicationCommands "log_replication_commands" Kind::Bool, "off", Superuser, [], "Reporting and Logging / What to Log", "Logs the commands of replication connections.";
    LogRotationAge "log_rotation_age" Kind::Int(0, 35_791_394, Unit::Min), "1440", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LogRotationSize "log_rotation_size" Kind::Int(0, 2_097_151, Unit::KB), "10240", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LogStartupProgressInterval "log_startup_progress_interval" Kind::Int(0, MAX_INT, Unit::Ms), "10000", Sighup, [Inert], "Reporting and Logging / When to Log", NO_LOG;
    LogStatement "log_statement" Kind::Enum(&["none", "ddl", "mod", "all"]), "none", Superuser, [], "Reporting and Logging / What to Log", "Which kinds of statements are logged before they run.";
    LogStatementSampleRate "log_statement_sample_rate" Kind::Real(0.0, 1.0, Unit::None), "1", Superuser, [Inert], "Reporting and Logging / When to Log", NO_LOG;
    LogStatementStats "log_statement_stats" Kind::Bool, "off", Superuser, [Inert], "Statistics / Monitoring", NO_STATISTICS;
    LogTempFiles "log_temp_files" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Superuser, [Inert], "Reporting and Logging / What to Log", NO_LOG;
    LogTimezone "log_timezone" Kind::Text, "GMT", Sighup, [], "Reporting and Logging / What to Log", "Zone of the times in log_line_prefix.";
    LogTransactionSampleRate "log_transaction_sample_rate" Kind::Real(0.0, 1.0, Unit::None), "0", Superuser, [Inert], "Reporting and Logging / When to Log", NO_LOG;
    LogTruncateOnRotation "log_truncate_on_rotation" Kind::Bool, "off", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    LoggingCollector "logging_collector" Kind::Only(&Kind::Bool, &["off"]), "off", Postmaster, [], "Reporting and Logging / Where to Log", "Log files; the log goes to standard error.";
    LogicalDecodingWorkMem "logical_decoding_work_mem" Kind::Int(64, MAX_INT, Unit::KB), "65536", User, [Inert], "Resource Usage / Memory", NO_REPLICATION;
    MaintenanceIoConcurrency "maintenance_io_concurrency" Kind::Int(0, 1000, Unit::None), "10", User, [Explain Inert], "Resource Usage / Asynchronous Behavior", NO_WAL;
    MaintenanceWorkMem "maintenance_work_mem" Kind::Int(1024, MAX_INT, Unit::KB), "65536", User, [], "Resource Usage / Memory", "Memory of an index build's sort before it spills.";
    MaxConnections "max_connections" Kind::Int(1, 262_143, Unit::None), "100", Postmaster, [], "Connections and Authentication / Connection Settings", "Most sessions at once.";
    MaxFilesPerProcess "max_files_per_process" Kind::Int(64, MAX_INT, Unit::None), "1000", Postmaster, [Inert], "Resource Usage / Kernel Resources", NO_SHARED_MEMORY;
    MaxFunctionArgs "max_function_args" Kind::Int(100, 100, Unit::None), "100", Internal, [NotInSample], "Preset Options", "Arguments of a function.";
    MaxIdentifierLength "max_identifier_length" Kind::Int(63, 63, Unit::None), "63", Internal, [NotInSample], "Preset Options", "Bytes in an identifier.";
    MaxIndexKeys "max_index_keys" Kind::Int(32, 32, Unit::None), "32", Internal, [NotInSample], "Preset Options", "Columns in an index.";
    MaxLocksPerTransaction "max_locks_per_transaction" Kind::Int(10, MAX_INT, Unit::None), "64", Postmaster, [Inert], "Lock Management", NO_SHARED_MEMORY;
    MaxLogicalReplicationWorkers "max_logical_replication_workers" Kind::Int(0, 262_143, Unit::None), "4", Postmaster, [], "Replication / Subscribers", "How many subscriptions may run.";
    MaxParallelMaintenanceWorkers "max_parallel_maintenance_workers" Kind::Int(0, 1024, Unit::None), "2", User, [], "Resource Usage / Asynchronous Behavior", "Further threads of one COPY FROM, index build or VACUUM.";
    MaxParallelWorkers "max_parallel_workers" Kind::Int(0, 1024, Unit::None), "8", User, [Explain Inert], "Resource Usage / Asynchronous Behavior", NO_WORKERS;
    MaxParallelWorkersPerGather "max_parallel_workers_per_gather" Kind::Int(0, 1024, Unit::None), "2", User, [Explain Inert], "Resource Usage / Asynchronous Behavior", NO_WORKERS;
    MaxPredLocksPerPage "max_pred_locks_per_page" Kind::Int(0, MAX_INT, Unit::None), "2", Sighup, [], "Lock Management", "Rows of a page that a serializable transaction locks singly.";
    MaxPredLocksPerRelation "max_pred_locks_per_relation" Kind::Int(-2_147_483_648, MAX_INT, Unit::None), "-2", Sighup, [], "Lock Management", "Rows, pages or key ranges of a relation that a serializable transaction locks singly.";
    MaxPredLocksPerTransaction "max_pred_locks_per_transaction" Kind::Int(10, MAX_INT, Unit::None), "64", Postmaster, [], "Lock Management", "What a negative max_pred_locks_per_relation is a share of.";
    MaxPreparedTransactions "max_prepared_transactions" Kind::Int(0, 262_143, Unit::None), "0", Postmaster, [], "Resource Usage / Memory", "Transactions that may be prepared for two-phase commit.";
    MaxReplicationSlots "max_replication_slots" Kind::Int(0, 262_143, Unit::None), "10", Postmaster, [], "Replication / Sending Servers", "How many replication slots there may be.";
    MaxSlotWalKeepSize "max_slot_wal_keep_size" Kind::Int(-1, MAX_INT, Unit::MB), "10240", Sighup, [], "Replication / Sending Servers", "How much of the change log is kept for replication slots; -1 is no limit.";
    MaxStackDepth "max_stack_depth" Kind::Int(100, MAX_INT, Unit::KB), "2048", Superuser, [], "Resource Usage / Memory", "How deeply functions may call each other; a call counts as 3 kB.";
    MaxStandbyArchiveDelay "max_standby_archive_delay" Kind::Int(-1, MAX_INT, Unit::Ms), "30000", Sighup, [], "Replication / Standby Servers", "How long a standby waits for transactions before it ends their sessions; -1 is for ever.";
    MaxStandbyStreamingDelay "max_standby_streaming_delay" Kind::Int(-1, MAX_INT, Unit::Ms), "30000", Sighup, [], "Replication / Standby Servers", "How long a reader waits for locks of its sessions before it ends them; -1 is for ever.";
    MaxSyncWorkersPerSubscription "max_sync_workers_per_subscription" Kind::Int(0, 262_143, Unit::None), "2", Sighup, [Inert], "Replication / Subscribers", NO_REPLICATION;
    MaxWalSenders "max_wal_senders" Kind::Int(0, 262_143, Unit::None), "10", Postmaster, [], "Replication / Sending Servers", "How many replication connections there may be.";
    MaxWalSize "max_wal_size" Kind::Int(2, MAX_INT, Unit::MB), "1024", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    MaxWorkerProcesses "max_worker_processes" Kind::Int(0, 262_143, Unit::None), "8", Postmaster, [Inert], "Resource Usage / Asynchronous Behavior", NO_WORKERS;
    MinDynamicSharedMemory "min_dynamic_shared_memory" Kind::Int(0, MAX_INT, Unit::MB), "0", Postmaster, [Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    MinParallelIndexScanSize "min_parallel_index_scan_size" Kind::Int(0, 715_827_882, Unit::Pages), "64", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_WORKERS;
    MinParallelTableScanSize "min_parallel_table_scan_size" Kind::Int(0, 715_827_882, Unit::Pages), "1024", User, [Explain], "Query Tuning / Planner Cost Constants", "The smallest table whose scan is divided among readers.";
    MinWalSize "min_wal_size" Kind::Int(2, MAX_INT, Unit::MB), "80", Sighup, [Inert], "Write-Ahead Log / Checkpoints", NO_WAL;
    OldSnapshotThreshold "old_snapshot_threshold" Kind::Int(-1, 86400, Unit::Min), "-1", Postmaster, [Inert RemovedIn18], "Resource Usage / Asynchronous Behavior", NO_FREEZING;
    ParallelLeaderParticipation "parallel_leader_participation" Kind::Bool, "on", User, [Explain Inert], "Resource Usage / Asynchronous Behavior", NO_WORKERS;
    ParallelSetupCost "parallel_setup_cost" Kind::Real(0.0, f64::MAX, Unit::None), "1000", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_WORKERS;
    ParallelTupleCost "parallel_tuple_cost" Kind::Real(0.0, f64::MAX, Unit::None), "0.1", User, [Explain Inert], "Query Tuning / Planner Cost Constants", NO_WORKERS;
    PasswordEncryption "password_encryption" Kind::Enum(&["md5", "scram-sha-256"]), "scram-sha-256", User, [], "Connections and Authentication / Authentication", "How passwords are stored.";
    PgStatStatementsMax "pg_stat_statements.max" Kind::Int(100, MAX_INT / 2, Unit::None), "5000", Postmaster, [], "Customized Options", "Most statements that pg_stat_statements keeps.";
    PgStatStatementsTrack "pg_stat_statements.track" Kind::Enum(&["none", "top", "all"]), "top", Superuser, [], "Customized Options", "Which statements pg_stat_statements counts.";
    PgStatStatementsTrackPlanning "pg_stat_statements.track_planning" Kind::Bool, "off", Superuser, [], "Customized Options", "Whether pg_stat_statements counts and times planning.";
    PgStatStatementsTrackUtility "pg_stat_statements.track_utility" Kind::Bool, "on", Superuser, [], "Customized Options", "Whether pg_stat_statements counts utility statements.";
    PgTrgmSimilarityThreshold "pg_trgm.similarity_threshold" Kind::Real(0.0, 1.0, Unit::None), "0.3", User, [], "Customized Options", "Least similarity for the operator %.";
    PgTrgmStrictWordSimilarityThreshold "pg_trgm.strict_word_similarity_threshold" Kind::Real(0.0, 1.0, Unit::None), "0.5", User, [], "Customized Options", "Least similarity for the operator <<%.";
    PgTrgmWordSimilarityThreshold "pg_trgm.word_similarity_threshold" Kind::Real(0.0, 1.0, Unit::None), "0.6", User, [], "Customized Options", "Least similarity for the operator <%.";
    PlanCacheMode "plan_cache_mode" Kind::Enum(&["auto", "force_generic_plan", "force_custom_plan"]), "auto", User, [Explain], "Query Tuning / Other Planner Options", "Whether prepared statements are planned for their parameters' values.";
    PlpgsqlCheckAsserts "plpgsql.check_asserts" Kind::Bool, "on", User, [], "Customized Options", "Whether ASSERT checks anything.";
    PlpgsqlExtraErrors "plpgsql.extra_errors" Kind::Text, "none", User, [], "Customized Options", "Doubtful code that is refused.";
    PlpgsqlExtraWarnings "plpgsql.extra_warnings" Kind::Text, "none", User, [], "Customized Options", "Doubtful code that is warned of.";
    PlpgsqlPrintStrictParams "plpgsql.print_strict_params" Kind::Bool, "off", User, [], "Customized Options", "Whether errors of INTO STRICT tell the query's parameters.";
    PlpgsqlVariableConflict "plpgsql.variable_conflict" Kind::Enum(&["error", "use_variable", "use_column"]), "error", Superuser, [], "Customized Options", "What a name means that is a variable's and a column's.";
    Port "port" Kind::Int(1, 65535, Unit::None), "5432", Postmaster, [], "Connections and Authentication / Connection Settings", "TCP port to listen on.";
    PostAuthDelay "post_auth_delay" Kind::Int(0, 2147, Unit::S), "0", Backend, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    PreAuthDelay "pre_auth_delay" Kind::Int(0, 60, Unit::S), "0", Sighup, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    PrimaryConninfo "primary_conninfo" Kind::Only(&Kind::Text, &[""]), "", Sighup, [SuperuserOnly], "Replication / Standby Servers", "The server that a standby follows.";
    PrimarySlotName "primary_slot_name" Kind::Text, "", Sighup, [Inert], "Replication / Standby Servers", NO_REPLICATION;
    PromoteTriggerFile "promote_trigger_file" Kind::Text, "", Sighup, [Inert RemovedIn18], "Replication / Standby Servers", NO_REPLICATION;
    QuoteAllIdentifiers "quote_all_identifiers" Kind::Bool, "off", User, [], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Quotes every identifier in generated SQL.";
    RandomPageCost "random_page_cost" Kind::Real(0.0, f64::MAX, Unit::None), "4", User, [Explain], "Query Tuning / Planner Cost Constants", "Cost of a page read out of sequence.";
    RdsExtensions "rds.extensions" Kind::Text, "aurora_stat_utils", User, [], "Customized Options", "Tells AWS's drivers that aurora_replica_status() lists the instances.";
    RecoveryEndCommand "recovery_end_command" Kind::Text, "", Sighup, [Inert], "Write-Ahead Log / Archive Recovery", NO_REPLICATION;
    RecoveryInitSyncMethod "recovery_init_sync_method" Kind::Enum(&["fsync", "syncfs"]), "fsync", Sighup, [Inert], "Error Handling", NO_WAL;
    RecoveryMinApplyDelay "recovery_min_apply_delay" Kind::Int(0, MAX_INT, Unit::Ms), "0", Sighup, [Inert], "Replication / Standby Servers", NO_REPLICATION;
    RecoveryPrefetch "recovery_prefetch" Kind::Enum(&["off", "on", "try"]), "try", Sighup, [Inert], "Write-Ahead Log / Recovery", NO_REPLICATION;
    RecoveryTarget "recovery_target" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Write-Ahead Log / Recovery Target", "Where recovery stops; it always goes to the end.";
    RecoveryTargetAction "recovery_target_action" Kind::Enum(&["pause", "promote", "shutdown"]), "pause", Postmaster, [Inert], "Write-Ahead Log / Recovery Target", NO_REPLICATION;
    RecoveryTargetInclusive "recovery_target_inclusive" Kind::Bool, "on", Postmaster, [Inert], "Write-Ahead Log / Recovery Target", NO_REPLICATION;
    RecoveryTargetLsn "recovery_target_lsn" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Write-Ahead Log / Recovery Target", "Where recovery stops; it always goes to the end.";
    RecoveryTargetName "recovery_target_name" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Write-Ahead Log / Recovery Target", "Where recovery stops; it always goes to the end.";
    RecoveryTargetTime "recovery_target_time" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Write-Ahead Log / Recovery Target", "Where recovery stops; it always goes to the end.";
    RecoveryTargetTimeline "recovery_target_timeline" Kind::Text, "latest", Postmaster, [Inert], "Write-Ahead Log / Recovery Target", NO_REPLICATION;
    RecoveryTargetXid "recovery_target_xid" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Write-Ahead Log / Recovery Target", "Where recovery stops; it always goes to the end.";
    RecursiveWorktableFactor "recursive_worktable_factor" Kind::Real(0.001, 1000000.0, Unit::None), "10", User, [Explain Inert], "Query Tuning / Other Planner Options", NO_PLAN;
    ArchiveBuffers "redoubt.archive_buffers" Kind::Int(8192, MAX_INT, Unit::KB), "65536", Postmaster, [], "Write-Ahead Log / Archiving", "Memory for records that wait to be archived; older ones are fetched from storage nodes.";
    ArchiveDrillInterval "redoubt.archive_drill_interval" Kind::Int(0, MAX_INT, Unit::S), "86400", Sighup, [], "Write-Ahead Log / Archiving", "How often the archive is compared with the volume; 0 is never.";
    ArchiveHeadLag "redoubt.archive_head_lag" Kind::Int(0, MAX_INT, Unit::KB), "32768", Sighup, [], "Write-Ahead Log / Archiving", "Log after which the archive sorts it for clones; 0 is never.";
    ArchiveInterval "redoubt.archive_interval_ms" Kind::Int(10, MAX_INT, Unit::Ms), "1000", Sighup, [], "Write-Ahead Log / Archiving", "How long a commit may wait to be archived, unless archive_timeout is set.";
    ArchiveLocation "redoubt.archive_location" Kind::Text, "archive", Postmaster, [SuperuserOnly], "Write-Ahead Log / Archiving", "Directory of the archive, absolute or within the data directory, or an s3:// URL.";
    ArchiveRetention "redoubt.archive_retention" Kind::Int(1, MAX_INT, Unit::S), "86400", Sighup, [], "Write-Ahead Log / Archiving", "How far back the archive reaches.";
    ArchiveScrubRate "redoubt.archive_scrub_rate" Kind::Int(0, MAX_INT, Unit::KB), "1024", Sighup, [], "Write-Ahead Log / Archiving", "How much of the archive is read back per second to find damage; 0 is off.";
    ArchiveSize "redoubt.archive_size" Kind::Int(1, MAX_INT, Unit::MB), "10240", Sighup, [], "Write-Ahead Log / Archiving", "Size above which the archive gives up its oldest part.";
    ArchiveThrottleRate "redoubt.archive_throttle_rate" Kind::Int(0, MAX_INT, Unit::KB), "4096", Sighup, [], "Write-Ahead Log / Archiving", "Redo per second to which writers are slowed while the archive is behind; 0 is off.";
    RedoubtColumnCache "redoubt.column_cache" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Postmaster, [], "Resource Usage / Memory", "Memory for decoded columns of tables; -1 is half of shared_buffers.";
    ColumnCacheFileSize "redoubt.column_cache_file_size" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Postmaster, [], "Resource Usage / Disk", "Size of the file for columns that redoubt.column_cache has no room for; -1 is a twentieth of the free space, 0 is off.";
    ConsoleAddress "redoubt.console_address" Kind::Text, "", Postmaster, [], "Redoubt", "Address and port of the web console; none if empty.";
    DataApiCallTimeout "redoubt.data_api_call_timeout_s" Kind::Int(1, 86_400, Unit::S), "45", Sighup, [], "Redoubt", "How long a call of the Data API may take.";
    DataApiIdleTimeout "redoubt.data_api_idle_timeout_s" Kind::Int(1, 86_400, Unit::S), "180", Sighup, [], "Redoubt", "How long a transaction of the Data API may go without a call.";
    DataApiPort "redoubt.data_api_port" Kind::Int(0, 65_535, Unit::None), "0", Postmaster, [], "Redoubt", "Port of the Data API at listen_addresses; 0 is none.";
    RedoubtDatafusionAboveCost "redoubt.datafusion_above_cost" Kind::Real(-1.0, f64::MAX, Unit::None), "5000", User, [], "Query Tuning / Planner Cost Constants", "Estimated cost from which a query may run in DataFusion; -1 is never.";
    RedoubtDatafusionMem "redoubt.datafusion_mem" Kind::Int(1024, MAX_INT, Unit::KB), "262144", User, [], "Resource Usage / Memory", "The most memory that a query may take in DataFusion.";
    RedoubtExecutor "redoubt.executor" Kind::Enum(&["auto", "row", "datafusion"]), "auto", User, [], "Query Tuning / Other Planner Options", "Who runs queries: the row executor, DataFusion, or whichever the planner expects to be faster.";
    FailoverWait "redoubt.failover_wait_s" Kind::Int(1, 3600, Unit::S), "30", Postmaster, [], "Redoubt", "How long a client is held while no instance can serve it.";
    DiskFullNotice "redoubt.disk_full_notice_s" Kind::Int(1, MAX_INT, Unit::None), "10", Postmaster, [], "Redoubt", "Seconds that writes wait for space on the storage nodes before they fail.";
    FileCacheSize "redoubt.file_cache_size" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Postmaster, [], "Redoubt", "Size of the local file that keeps pages which shared_buffers drops; -1 is a tenth of the free space, 0 is off.";
    InstanceName "redoubt.instance" Kind::Text, "", Internal, [NotInSample], "Redoubt", "The name of this instance in a cluster with readers.";
    IoMethod "redoubt.io_method" Kind::Enum(&["auto", "io_uring", "glommio", "portable"]), "auto", Postmaster, [], "Redoubt", "How storage nodes reach their disk: io_uring, io_uring through glommio, blocking calls, or io_uring where the kernel allows it.";
    LogLazySize "redoubt.log_lazy_size" Kind::Int(16_384, MAX_INT, Unit::KB), "524288", Postmaster, [], "Redoubt", "Log that may fill before storage nodes make page images of it.";
    LogSize "redoubt.log_size" Kind::Int(131_072, MAX_INT, Unit::KB), "2097152", Postmaster, [], "Redoubt", "The most that the log of a group of storage nodes on one device may grow to.";
    MaxCapacity "redoubt.max_capacity" Kind::Real(0.0, 1024.0, Unit::None), "0", Postmaster, [], "Redoubt", "Units of 2 GB that an instance may grow to; 0 keeps its size fixed.";
    MaxReaders "redoubt.max_readers" Kind::Int(0, 15, Unit::None), "0", Postmaster, [], "Redoubt", "Readers that load may bring a cluster to; 0 keeps their number fixed.";
    MaxReadersPerQuery "redoubt.max_readers_per_query" Kind::Int(0, 15, Unit::None), "0", User, [], "Query Tuning / Other Planner Options", "Readers that a query in DataFusion may be divided among.";
    MemoryLimit "redoubt.memory_limit" Kind::Int(0, MAX_INT, Unit::KB), "0", Postmaster, [], "Resource Usage / Memory", "Memory of an instance beyond which statements that grow fail; 0 is no limit.";
    MetricsAddress "redoubt.metrics_address" Kind::Text, "", Postmaster, [], "Reporting and Logging", "Address and port of the HTTP server for /metrics, /healthz and /readyz; none if empty.";
    MinCapacity "redoubt.min_capacity" Kind::Real(0.001, 1024.0, Unit::None), "0.5", Postmaster, [], "Redoubt", "Units of 2 GB that an instance starts with and shrinks to.";
    PauseAfter "redoubt.pause_after_s" Kind::Int(0, 86_400, Unit::S), "0", Postmaster, [], "Redoubt", "Time without connections after which the instances end until the next one; 0 is never.";
    StoragePushdown "redoubt.storage_pushdown" Kind::Enum(&["auto", "on", "off"]), "auto", User, [], "Query Tuning / Other Planner Options", "Whether storage nodes filter the pages of a sequential scan that are not cached.";
    SubscriptionSettings "redoubt.subscription_settings" Kind::Text, "", Superuser, [SuperuserOnly], "Redoubt", "Settings of subscriptions' workers, as JSON: an object of names and values for each subscription.";
    TailSegments "redoubt.tail_segments" Kind::Bool, "on", Postmaster, [], "Redoubt", "Whether a new volume on node processes keeps its page images on three of the six.";
    Prewarm "redoubt.prewarm" Kind::Bool, "on", Postmaster, [], "Redoubt", "Whether a server that starts fetches the pages that it had cached before.";
    ReadConsistency "redoubt.read_consistency" Kind::Enum(&["eventual", "session"]), "eventual", User, [], "Redoubt", "Whether a transaction on a reader first waits for all commits acknowledged before it.";
    ReaderConnections "redoubt.reader_connections" Kind::Int(1, MAX_INT, Unit::None), "50", Postmaster, [], "Redoubt", "Connections for each reader above which another is started.";
    ReaderTimeout "redoubt.reader_timeout_s" Kind::Int(1, 3600, Unit::S), "10", Postmaster, [], "Redoubt", "How long the writer keeps rows and records for a silent reader.";
    AlwaysLookAhead "redoubt.always_look_ahead" Kind::Bool, "off", Postmaster, [NotInSample], "Developer Options", "Whether nested loops and changes compute rows before their turn, as over cold pages, even if all pages are cached.";
    RecheckAllRows "redoubt.recheck_all_rows" Kind::Bool, "off", Postmaster, [NotInSample], "Developer Options", "Whether every row that is changed or locked is first checked again, as after a concurrent update.";
    ReplaceAfter "redoubt.replace_after_s" Kind::Int(0, 31_536_000, Unit::S), "60", Postmaster, [], "Redoubt", "How long a storage node may be away before another of its zone takes its segments; 0 is for ever.";
    ScaleDownAfter "redoubt.scale_down_after_s" Kind::Int(1, 86_400, Unit::S), "20", Postmaster, [], "Redoubt", "How long capacity or a reader must have been spare before it is given up.";
    ScrubDays "redoubt.scrub_days" Kind::Int(0, 3650, Unit::None), "7", Postmaster, [], "Redoubt", "Days within which storage nodes read and check every page image; 0 is never.";
    SessionHistorySamples "redoubt.session_history_samples" Kind::Int(0, 10_000_000, Unit::None), "100000", Sighup, [], "Redoubt", "Samples of active sessions that are kept; 0 takes none.";
    Shards "redoubt.shards" Kind::Int(0, 64, Unit::None), "0", Postmaster, [], "Redoubt", "Threads of a storage node, each with a log of its own; 0 is one for each core that the node has.";
    StatementMemory "redoubt.statement_memory" Kind::Int(1024, MAX_INT, Unit::KB), "1048576", Superuser, [], "Resource Usage / Memory", "Memory of a session's statements for what cannot be written to temporary files.";
    SwitchoverWait "redoubt.switchover_wait_ms" Kind::Int(0, 600_000, Unit::Ms), "250", Sighup, [], "Redoubt", "How long a writer that steps down waits for running transactions.";
    ExtensionPath "redoubt.extension_path" Kind::Text, "/usr/share/postgresql/15/extension", Superuser, [SuperuserOnly], "Redoubt", "Directories of extensions' control files, with colons between them.";
    TsearchData "redoubt.tsearch_data" Kind::Text, "/usr/share/postgresql/15/tsearch_data", Postmaster, [SuperuserOnly], "Redoubt", "Directory of the files of text search dictionaries.";
    VerifyPlans "redoubt.verify_plans" Kind::Bool, "off", Superuser, [NotInSample], "Developer Options", "Whether each plan is checked for the columns, row marks and orders that its nodes need.";
    WriterLease "redoubt.writer_lease_ms" Kind::Int(200, 600_000, Unit::Ms), "1500", Postmaster, [], "Redoubt", "How long a silent writer stays the writer.";
    RemoveTempFilesAfterCrash "remove_temp_files_after_crash" Kind::Bool, "on", Sighup, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    RestartAfterCrash "restart_after_crash" Kind::Bool, "on", Sighup, [], "Error Handling", "Whether members of a cluster of processes are started again after a crash.";
    RestoreCommand "restore_command" Kind::Only(&Kind::Text, &[""]), "", Sighup, [], "Write-Ahead Log / Archive Recovery", "Fetches archived log.";
    RestrictNonsystemRelationKind "restrict_nonsystem_relation_kind" Kind::Text, "", User, [NotInSample List], "Client Connection Defaults / Statement Behavior", "Kinds of users' relations that statements may not read.";
    Role "role" Kind::Text, "none", User, [NoResetAll NoShowAll NotInSample], "Ungrouped", "The role that SET ROLE has chosen.";
    RowSecurity "row_security" Kind::Bool, "on", User, [], "Client Connection Defaults / Statement Behavior", "When off, a query that a policy would affect is an error.";
    SearchPath "search_path" Kind::Text, "\"$user\", public", User, [Explain List], "Client Connection Defaults / Statement Behavior", "Schemas searched for unqualified names.";
    SegmentSize "segment_size" Kind::Int(131_072, 131_072, Unit::Pages), "131072", Internal, [NotInSample Inert], "Preset Options", NO_WAL;
    SeqPageCost "seq_page_cost" Kind::Real(0.0, f64::MAX, Unit::None), "1", User, [Explain], "Query Tuning / Planner Cost Constants", "Cost of a page read in sequence.";
    ServerEncoding "server_encoding" Kind::Text, "UTF8", Internal, [Report NotInSample], "Preset Options", "Character set of the database.";
    ServerVersion "server_version" Kind::Text, "15.18 (Redoubt)", Internal, [Report NotInSample], "Preset Options", "The PostgreSQL version this server behaves as.";
    ServerVersionNum "server_version_num" Kind::Int(150_018, 150_018, Unit::None), "150018", Internal, [NotInSample], "Preset Options", "The same as a number.";
    SessionAuthorization "session_authorization" Kind::Text, "", User, [Report NoResetAll NoShowAll NotInSample], "Ungrouped", "The session's user.";
    SessionPreloadLibraries "session_preload_libraries" Kind::Text, "", Superuser, [SuperuserOnly List], "Client Connection Defaults / Shared Library Preloading", "Libraries to load; only auto_explain can be.";
    SessionReplicationRole "session_replication_role" Kind::Enum(&["origin", "replica", "local"]), "origin", Superuser, [], "Client Connection Defaults / Statement Behavior", "For which rows triggers and rules fire.";
    SharedBuffers "shared_buffers" Kind::Int(16, 1_073_741_823, Unit::Pages), "16384", Postmaster, [], "Resource Usage / Memory", "Pages the buffer pool holds.";
    SharedMemorySize "shared_memory_size" Kind::Int(0, MAX_INT, Unit::MB), "0", Internal, [NotInSample RuntimeComputed Inert], "Preset Options", NO_SHARED_MEMORY;
    SharedMemorySizeInHugePages "shared_memory_size_in_huge_pages" Kind::Int(-1, MAX_INT, Unit::None), "-1", Internal, [NotInSample RuntimeComputed Inert], "Preset Options", NO_SHARED_MEMORY;
    SharedMemoryType "shared_memory_type" Kind::Enum(&["sysv", "mmap"]), "mmap", Postmaster, [Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    SharedPreloadLibraries "shared_preload_libraries" Kind::Text, "", Postmaster, [SuperuserOnly List], "Client Connection Defaults / Shared Library Preloading", "Libraries to load, of auto_explain, pg_cron and pg_stat_statements.";
    Ssl "ssl" Kind::Bool, "off", Sighup, [], "Connections and Authentication / SSL", "Whether connections may be encrypted.";
    SslCaFile "ssl_ca_file" Kind::Text, "", Sighup, [], "Connections and Authentication / SSL", "Authorities of clients' certificates.";
    SslCertFile "ssl_cert_file" Kind::Text, "server.crt", Sighup, [], "Connections and Authentication / SSL", "The server's certificate and its chain, from the data directory if relative.";
    SslCiphers "ssl_ciphers" Kind::Only(&Kind::Text, &["HIGH:MEDIUM:+3DES:!aNULL"]), "HIGH:MEDIUM:+3DES:!aNULL", Sighup, [SuperuserOnly], "Connections and Authentication / SSL", "Cipher suites; those of rustls are used.";
    SslCrlDir "ssl_crl_dir" Kind::Only(&Kind::Text, &[""]), "", Sighup, [], "Connections and Authentication / SSL", "Directory of revoked certificates.";
    SslCrlFile "ssl_crl_file" Kind::Text, "", Sighup, [], "Connections and Authentication / SSL", "File of revoked certificates.";
    SslDhParamsFile "ssl_dh_params_file" Kind::Text, "", Sighup, [SuperuserOnly Inert], "Connections and Authentication / SSL", NO_FEATURE;
    SslEcdhCurve "ssl_ecdh_curve" Kind::Text, "prime256v1", Sighup, [SuperuserOnly Inert], "Connections and Authentication / SSL", NO_FEATURE;
    SslKeyFile "ssl_key_file" Kind::Text, "server.key", Sighup, [], "Connections and Authentication / SSL", "The certificate's private key, from the data directory if relative.";
    SslLibrary "ssl_library" Kind::Text, "rustls", Internal, [NotInSample], "Preset Options", "What encrypts connections.";
    SslMaxProtocolVersion "ssl_max_protocol_version" Kind::Only(&Kind::Enum(&["", "TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]), &["", "TLSv1.3"]), "", Sighup, [SuperuserOnly], "Connections and Authentication / SSL", "Newest version of TLS.";
    SslMinProtocolVersion "ssl_min_protocol_version" Kind::Only(&Kind::Enum(&["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]), &["TLSv1.2"]), "TLSv1.2", Sighup, [SuperuserOnly], "Connections and Authentication / SSL", "Oldest version of TLS.";
    SslPassphraseCommand "ssl_passphrase_command" Kind::Only(&Kind::Text, &[""]), "", Sighup, [SuperuserOnly], "Connections and Authentication / SSL", "Gives the passphrase of the key.";
    SslPassphraseCommandSupportsReload "ssl_passphrase_command_supports_reload" Kind::Bool, "off", Sighup, [Inert], "Connections and Authentication / SSL", NO_FEATURE;
    SslPreferServerCiphers "ssl_prefer_server_ciphers" Kind::Bool, "on", Sighup, [Inert], "Connections and Authentication / SSL", NO_FEATURE;
    StandardConformingStrings "standard_conforming_strings" Kind::Bool, "on", User, [Report], "Version and Platform Compatibility / Previous PostgreSQL Versions", "Backslashes are ordinary characters in plain string constants.";
    StatementTimeout "statement_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Client Connection Defaults / Statement Behavior", "Longest run of a statement; 0 is no limit.";
    StatsFetchConsistency "stats_fetch_consistency" Kind::Enum(&["none", "cache", "snapshot"]), "cache", User, [Inert], "Statistics / Cumulative Query and Index Statistics", NO_STATISTICS;
    SuperuserReservedConnections "superuser_reserved_connections" Kind::Int(0, 262_143, Unit::None), "3", Postmaster, [], "Connections and Authentication / Connection Settings", "Sessions kept free for superusers.";
    SynchronizeSeqscans "synchronize_seqscans" Kind::Bool, "off", User, [Inert], "Version and Platform Compatibility / Previous PostgreSQL Versions", NO_FEATURE;
    SynchronousCommit "synchronous_commit" Kind::Enum(&["local", "remote_write", "remote_apply", "on", "off"]), "on", User, [], "Write-Ahead Log / Settings", "Whether COMMIT waits for a write quorum.";
    SynchronousStandbyNames "synchronous_standby_names" Kind::Only(&Kind::Text, &[""]), "", Sighup, [], "Replication / Primary Server", "Standbys that commits wait for.";
    SyslogFacility "syslog_facility" Kind::Enum(&["local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"]), "local0", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    SyslogIdent "syslog_ident" Kind::Text, "postgres", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    SyslogSequenceNumbers "syslog_sequence_numbers" Kind::Bool, "on", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    SyslogSplitMessages "syslog_split_messages" Kind::Bool, "on", Sighup, [Inert], "Reporting and Logging / Where to Log", NO_LOG;
    TcpKeepalivesCount "tcp_keepalives_count" Kind::Int(0, MAX_INT, Unit::None), "0", User, [], "Connections and Authentication / Connection Settings", "Unanswered probes after which a client counts as gone; read when a session starts.";
    TcpKeepalivesIdle "tcp_keepalives_idle" Kind::Int(0, MAX_INT, Unit::S), "0", User, [], "Connections and Authentication / Connection Settings", "Silence before a client is probed; read when a session starts.";
    TcpKeepalivesInterval "tcp_keepalives_interval" Kind::Int(0, MAX_INT, Unit::S), "0", User, [], "Connections and Authentication / Connection Settings", "Time between two probes; read when a session starts.";
    TcpUserTimeout "tcp_user_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Connections and Authentication / Connection Settings", "How long sent bytes may stay unacknowledged; read when a session starts.";
    TempBuffers "temp_buffers" Kind::Int(100, 1_073_741_823, Unit::Pages), "1024", User, [Explain Inert], "Resource Usage / Memory", NO_SHARED_MEMORY;
    TempFileLimit "temp_file_limit" Kind::Int(-1, MAX_INT, Unit::KB), "-1", Superuser, [], "Resource Usage / Disk", "Temporary files that a session may have; -1 is no limit.";
    TempTablespaces "temp_tablespaces" Kind::Only(&Kind::Text, &["", "pg_default"]), "", User, [], "Client Connection Defaults / Statement Behavior", "Tablespaces of temporary objects.";
    TimeZone "TimeZone" Kind::Text, "GMT", User, [Report], "Client Connection Defaults / Locale and Formatting", "Zone in which timestamps are shown and read.";
    TimezoneAbbreviations "timezone_abbreviations" Kind::Only(&Kind::Text, &["Default"]), "Default", User, [], "Client Connection Defaults / Locale and Formatting", "Which abbreviations of time zones are known.";
    TraceNotify "trace_notify" Kind::Bool, "off", User, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    TraceRecoveryMessages "trace_recovery_messages" Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"]), "log", Sighup, [NotInSample Inert RemovedIn18], "Developer Options", NO_REPLICATION;
    TraceSort "trace_sort" Kind::Bool, "off", User, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    TrackActivities "track_activities" Kind::Only(&Kind::Bool, &["on"]), "on", Superuser, [], "Statistics / Cumulative Query and Index Statistics", "Shows statements in pg_stat_activity.";
    TrackActivityQuerySize "track_activity_query_size" Kind::Int(100, 1_048_576, Unit::B), "1024", Postmaster, [Inert], "Statistics / Cumulative Query and Index Statistics", NO_STATISTICS;
    TrackCommitTimestamp "track_commit_timestamp" Kind::Only(&Kind::Bool, &["off"]), "off", Postmaster, [], "Replication / Sending Servers", "Keeps the time of each commit.";
    TrackCounts "track_counts" Kind::Only(&Kind::Bool, &["on"]), "on", Superuser, [], "Statistics / Cumulative Query and Index Statistics", "Counts changed rows for autovacuum.";
    TrackFunctions "track_functions" Kind::Enum(&["none", "pl", "all"]), "none", Superuser, [], "Statistics / Cumulative Query and Index Statistics", "Which functions pg_stat_user_functions counts.";
    TrackIoTiming "track_io_timing" Kind::Bool, "off", Superuser, [Inert], "Statistics / Cumulative Query and Index Statistics", NO_STATISTICS;
    TrackWalIoTiming "track_wal_io_timing" Kind::Bool, "off", Superuser, [Inert], "Statistics / Cumulative Query and Index Statistics", NO_STATISTICS;
    TransactionDeferrable "transaction_deferrable" Kind::Bool, "off", User, [NoResetAll NotInSample], "Client Connection Defaults / Statement Behavior", "Whether the current transaction is deferrable.";
    TransactionIsolation "transaction_isolation" Kind::Enum(&["serializable", "repeatable read", "read committed", "read uncommitted"]), "read committed", User, [NoResetAll NotInSample], "Client Connection Defaults / Statement Behavior", "Isolation level of the current transaction.";
    TransactionReadOnly "transaction_read_only" Kind::Bool, "off", User, [NoResetAll NotInSample], "Client Connection Defaults / Statement Behavior", "Whether the current transaction may only read.";
    TransactionTimeout "transaction_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "0", User, [], "Client Connection Defaults / Statement Behavior", "Longest time of a transaction, after which its session ends; 0 is no limit.";
    TransformNullEquals "transform_null_equals" Kind::Only(&Kind::Bool, &["off"]), "off", User, [], "Version and Platform Compatibility / Other Platforms and Clients", "Reads expr = NULL as expr IS NULL.";
    UnixSocketDirectories "unix_socket_directories" Kind::Text, "/tmp", Postmaster, [SuperuserOnly List], "Connections and Authentication / Connection Settings", "Directories of the Unix-domain sockets.";
    UnixSocketGroup "unix_socket_group" Kind::Only(&Kind::Text, &[""]), "", Postmaster, [], "Connections and Authentication / Connection Settings", "Group of the socket files.";
    UnixSocketPermissions "unix_socket_permissions" Kind::Only(&Kind::Int(0, 511, Unit::Mode), &["511"]), "511", Postmaster, [], "Connections and Authentication / Connection Settings", "Mode of the socket files.";
    UpdateProcessTitle "update_process_title" Kind::Bool, "on", Superuser, [Inert], "Reporting and Logging / Process Title", NO_LOG;
    VacuumCostDelay "vacuum_cost_delay" Kind::Real(0.0, 100.0, Unit::Ms), "0", User, [Inert], "Resource Usage / Cost-Based Vacuum Delay", NO_FREEZING;
    VacuumCostLimit "vacuum_cost_limit" Kind::Int(1, 10000, Unit::None), "200", User, [Inert], "Resource Usage / Cost-Based Vacuum Delay", NO_FREEZING;
    VacuumCostPageDirty "vacuum_cost_page_dirty" Kind::Int(0, 10000, Unit::None), "20", User, [Inert], "Resource Usage / Cost-Based Vacuum Delay", NO_FREEZING;
    VacuumCostPageHit "vacuum_cost_page_hit" Kind::Int(0, 10000, Unit::None), "1", User, [Inert], "Resource Usage / Cost-Based Vacuum Delay", NO_FREEZING;
    VacuumCostPageMiss "vacuum_cost_page_miss" Kind::Int(0, 10000, Unit::None), "2", User, [Inert], "Resource Usage / Cost-Based Vacuum Delay", NO_FREEZING;
    VacuumDeferCleanupAge "vacuum_defer_cleanup_age" Kind::Int(0, 1_000_000, Unit::None), "0", Sighup, [Inert RemovedIn18], "Replication / Primary Server", NO_REPLICATION;
    VacuumFailsafeAge "vacuum_failsafe_age" Kind::Int(0, 2_100_000_000, Unit::None), "1600000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    VacuumFreezeMinAge "vacuum_freeze_min_age" Kind::Int(0, 1_000_000_000, Unit::None), "50000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    VacuumFreezeTableAge "vacuum_freeze_table_age" Kind::Int(0, 2_000_000_000, Unit::None), "150000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    VacuumMultixactFailsafeAge "vacuum_multixact_failsafe_age" Kind::Int(0, 2_100_000_000, Unit::None), "1600000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    VacuumMultixactFreezeMinAge "vacuum_multixact_freeze_min_age" Kind::Int(0, 1_000_000_000, Unit::None), "5000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    VacuumMultixactFreezeTableAge "vacuum_multixact_freeze_table_age" Kind::Int(0, 2_000_000_000, Unit::None), "150000000", User, [Inert], "Client Connection Defaults / Statement Behavior", NO_FREEZING;
    WalBlockSize "wal_block_size" Kind::Int(8192, 8192, Unit::None), "8192", Internal, [NotInSample Inert], "Preset Options", NO_WAL;
    WalBuffers "wal_buffers" Kind::Int(-1, 262_143, Unit::Pages), "-1", Postmaster, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalCompression "wal_compression" Kind::Enum(&["pglz", "lz4", "zstd", "on", "off"]), "off", Superuser, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalConsistencyChecking "wal_consistency_checking" Kind::Only(&Kind::Text, &["", "all"]), "", Postmaster, [NotInSample], "Developer Options", "Whether redo is applied to a copy of each changed page and compared with what was done.";
    WalDecodeBufferSize "wal_decode_buffer_size" Kind::Int(65536, 1_073_741_823, Unit::B), "524288", Postmaster, [Inert], "Write-Ahead Log / Recovery", NO_REPLICATION;
    WalInitZero "wal_init_zero" Kind::Bool, "on", Superuser, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalKeepSize "wal_keep_size" Kind::Int(0, MAX_INT, Unit::MB), "0", Sighup, [Inert], "Replication / Sending Servers", NO_REPLICATION;
    WalLevel "wal_level" Kind::Enum(&["minimal", "replica", "logical"]), "replica", Postmaster, [], "Write-Ahead Log / Settings", "Replication slots can be made and read when it is logical.";
    WalLogHints "wal_log_hints" Kind::Bool, "off", Postmaster, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalReceiverCreateTempSlot "wal_receiver_create_temp_slot" Kind::Bool, "off", Sighup, [Inert], "Replication / Standby Servers", NO_REPLICATION;
    WalReceiverStatusInterval "wal_receiver_status_interval" Kind::Int(0, 2_147_483, Unit::S), "10", Sighup, [], "Replication / Standby Servers", "How often an idle subscription reports to its publisher.";
    WalReceiverTimeout "wal_receiver_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "60000", Sighup, [], "Replication / Standby Servers", "How long a publisher may be silent; 0 is for ever.";
    WalRecycle "wal_recycle" Kind::Bool, "on", Superuser, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalRetrieveRetryInterval "wal_retrieve_retry_interval" Kind::Int(1, MAX_INT, Unit::Ms), "5000", Sighup, [], "Replication / Standby Servers", "How long a subscription rests after an error.";
    WalSegmentSize "wal_segment_size" Kind::Int(1_048_576, 1_073_741_824, Unit::B), "16777216", Internal, [NotInSample RuntimeComputed Inert], "Preset Options", NO_WAL;
    WalSenderTimeout "wal_sender_timeout" Kind::Int(0, MAX_INT, Unit::Ms), "60000", User, [], "Replication / Sending Servers", "How long a replication client may be silent; 0 is for ever.";
    WalSkipThreshold "wal_skip_threshold" Kind::Int(0, MAX_INT, Unit::KB), "2048", User, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalSyncMethod "wal_sync_method" Kind::Enum(&["fsync", "fdatasync", "open_sync", "open_datasync"]), "fdatasync", Sighup, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalWriterDelay "wal_writer_delay" Kind::Int(1, 10000, Unit::Ms), "200", Sighup, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WalWriterFlushAfter "wal_writer_flush_after" Kind::Int(0, MAX_INT, Unit::Pages), "128", Sighup, [Inert], "Write-Ahead Log / Settings", NO_WAL;
    WorkMem "work_mem" Kind::Int(64, MAX_INT, Unit::KB), "4096", User, [Explain], "Resource Usage / Memory", "Memory of one sort or hash before it spills.";
    Xmlbinary "xmlbinary" Kind::Enum(&["base64", "hex"]), "base64", User, [], "Client Connection Defaults / Statement Behavior", "How bytea is written in XML.";
    XmlOption "xmloption" Kind::Enum(&["content", "document"]), "content", User, [], "Client Connection Defaults / Statement Behavior", "Whether a text that becomes xml must be a document.";
    ZeroDamagedPages "zero_damaged_pages" Kind::Bool, "off", Superuser, [NotInSample Inert], "Developer Options", NO_DEBUGGING;
    AllowAlterSystem "allow_alter_system" Kind::Bool, "on", Sighup, [AddedIn18], "Version and Platform Compatibility / Other Platforms and Clients", "Whether ALTER SYSTEM may be used.";
    AutovacuumVacuumMaxThreshold "autovacuum_vacuum_max_threshold" Kind::Int(-1, MAX_INT, Unit::None), "100000000", Sighup, [AddedIn18], "Vacuuming / Automatic Vacuuming", "Dead rows above which a table of any size is vacuumed; -1 is no such limit.";
    AutovacuumWorkerSlots "autovacuum_worker_slots" Kind::Int(1, 262_143, Unit::None), "16", Postmaster, [AddedIn18], "Vacuuming / Automatic Vacuuming", "The most that autovacuum_max_workers counts for.";
    CommitTimestampBuffers "commit_timestamp_buffers" Kind::Int(0, 131_072, Unit::Pages), "0", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    CreateroleSelfGrant "createrole_self_grant" Kind::Text, "", User, [List AddedIn18], "Client Connection Defaults / Statement Behavior", "Options, of set and inherit, with which a role becomes a member of the roles that it creates.";
    DebugIoDirect "debug_io_direct" Kind::Text, "", Postmaster, [NotInSample Inert AddedIn18], "Developer Options", NO_DEBUGGING;
    DebugLogicalReplicationStreaming "debug_logical_replication_streaming" Kind::Enum(&["buffered", "immediate"]), "buffered", User, [NotInSample Inert AddedIn18], "Developer Options", NO_DEBUGGING;
    EnableDistinctReordering "enable_distinct_reordering" Kind::Bool, "on", User, [Explain Inert AddedIn18], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EnableGroupByReordering "enable_group_by_reordering" Kind::Bool, "on", User, [Explain Inert AddedIn18], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EnablePresortedAggregate "enable_presorted_aggregate" Kind::Bool, "on", User, [Explain Inert AddedIn18], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EnableSelfJoinElimination "enable_self_join_elimination" Kind::Bool, "on", User, [Explain Inert AddedIn18], "Query Tuning / Planner Method Configuration", NO_PLAN;
    EventTriggers "event_triggers" Kind::Bool, "on", Superuser, [AddedIn18], "Client Connection Defaults / Statement Behavior", "Whether event triggers fire.";
    ExtensionControlPath "extension_control_path" Kind::Text, "$system", Superuser, [SuperuserOnly AddedIn18], "Client Connection Defaults / Other Defaults", "Directories whose subdirectory extension has control files; $system is redoubt.extension_path.";
    FileCopyMethod "file_copy_method" Kind::Enum(&["copy", "clone"]), "copy", User, [Inert AddedIn18], "Resource Usage / Disk", NO_WAL;
    FileExtendMethod "file_extend_method" Kind::Enum(&["posix_fallocate", "write_zeros"]), "posix_fallocate", Sighup, [Inert AddedIn18], "Resource Usage / Disk", NO_WAL;
    GssAcceptDelegation "gss_accept_delegation" Kind::Bool, "off", Sighup, [Inert AddedIn18], "Connections and Authentication / Authentication", NO_FEATURE;
    HugePagesStatus "huge_pages_status" Kind::Enum(&["off", "on", "unknown"]), "off", Internal, [NotInSample Inert AddedIn18], "Preset Options", NO_SHARED_MEMORY;
    IcuValidationLevel "icu_validation_level" Kind::Enum(&["disabled", "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"]), "warning", User, [AddedIn18], "Client Connection Defaults / Locale and Formatting", "Severity of the report about an unknown ICU locale.";
    IdleReplicationSlotTimeout "idle_replication_slot_timeout" Kind::Only(&Kind::Int(0, MAX_INT, Unit::S), &["0"]), "0", Sighup, [AddedIn18], "Replication / Sending Servers", "Idle time after which a replication slot is invalidated.";
    IoCombineLimit "io_combine_limit" Kind::Int(1, 128, Unit::Pages), "16", User, [Inert AddedIn18], "Resource Usage / I/O", NO_WAL;
    IoMaxCombineLimit "io_max_combine_limit" Kind::Int(1, 128, Unit::Pages), "16", Postmaster, [Inert AddedIn18], "Resource Usage / I/O", NO_WAL;
    IoMaxConcurrency "io_max_concurrency" Kind::Int(-1, 1024, Unit::None), "-1", Postmaster, [Inert AddedIn18], "Resource Usage / I/O", NO_WAL;
    BackendIoMethod "io_method" Kind::Enum(&["sync", "worker", "io_uring"]), "worker", Postmaster, [Inert AddedIn18], "Resource Usage / I/O", NO_WAL;
    IoWorkers "io_workers" Kind::Int(1, 32, Unit::None), "3", Sighup, [Inert AddedIn18], "Resource Usage / I/O", NO_WAL;
    LogLockFailures "log_lock_failures" Kind::Bool, "off", Superuser, [Inert AddedIn18], "Reporting and Logging / What to Log", NO_LOG;
    MaxActiveReplicationOrigins "max_active_replication_origins" Kind::Int(0, 262_143, Unit::None), "10", Postmaster, [Inert AddedIn18], "Replication / Subscribers", NO_SHARED_MEMORY;
    MaxNotifyQueuePages "max_notify_queue_pages" Kind::Int(64, MAX_INT, Unit::None), "1048576", Postmaster, [AddedIn18], "Resource Usage / Disk", "Pages of notifications that may wait for listeners, up to 256 MB.";
    MaxParallelApplyWorkersPerSubscription "max_parallel_apply_workers_per_subscription" Kind::Int(0, 1024, Unit::None), "2", Sighup, [Inert AddedIn18], "Replication / Subscribers", NO_WORKERS;
    Md5PasswordWarnings "md5_password_warnings" Kind::Bool, "on", User, [AddedIn18], "Connections and Authentication / Authentication", "Warns when a password is stored as an MD5 hash.";
    MultixactMemberBuffers "multixact_member_buffers" Kind::Int(16, 131_072, Unit::Pages), "32", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    MultixactOffsetBuffers "multixact_offset_buffers" Kind::Int(16, 131_072, Unit::Pages), "16", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    NotifyBuffers "notify_buffers" Kind::Int(16, 131_072, Unit::Pages), "16", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    NumOsSemaphores "num_os_semaphores" Kind::Int(0, MAX_INT, Unit::None), "0", Internal, [NotInSample RuntimeComputed Inert AddedIn18], "Preset Options", NO_SHARED_MEMORY;
    OauthValidatorLibraries "oauth_validator_libraries" Kind::Only(&Kind::Text, &[""]), "", Sighup, [AddedIn18], "Connections and Authentication / Authentication", "Libraries that check OAuth tokens; none can be loaded.";
    OutputPluginLibraries "output_plugin_libraries" Kind::Only(&Kind::Text, &["pgoutput, test_decoding"]), "pgoutput, test_decoding", Superuser, [AddedIn18], "Replication / Sending Servers", "Output plugins that slots may use.";
    PgcryptoBuiltinCryptoEnabled "pgcrypto.builtin_crypto_enabled" Kind::Only(&Kind::Text, &["on"]), "on", Superuser, [AddedIn18], "Customized Options", "Whether crypt and gen_salt may be used.";
    ReservedConnections "reserved_connections" Kind::Int(0, 262_143, Unit::None), "0", Postmaster, [AddedIn18], "Connections and Authentication / Connection Settings", "Sessions kept free for members of pg_use_reserved_connections.";
    ScramIterations "scram_iterations" Kind::Int(1, MAX_INT, Unit::None), "4096", User, [Report AddedIn18], "Connections and Authentication / Authentication", "Iterations of new SCRAM verifiers.";
    SendAbortForCrash "send_abort_for_crash" Kind::Bool, "off", Sighup, [NotInSample Inert AddedIn18], "Developer Options", NO_DEBUGGING;
    SendAbortForKill "send_abort_for_kill" Kind::Bool, "off", Sighup, [NotInSample Inert AddedIn18], "Developer Options", NO_DEBUGGING;
    SerializableBuffers "serializable_buffers" Kind::Int(16, 131_072, Unit::Pages), "32", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    SslTls13Ciphers "ssl_tls13_ciphers" Kind::Only(&Kind::Text, &[""]), "", Sighup, [AddedIn18 SuperuserOnly], "Connections and Authentication / SSL", "Cipher suites of TLS 1.3; those of rustls are used.";
    SubtransactionBuffers "subtransaction_buffers" Kind::Int(0, 131_072, Unit::Pages), "0", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    SummarizeWal "summarize_wal" Kind::Only(&Kind::Bool, &["off"]), "off", Sighup, [AddedIn18], "Write-Ahead Log / Summarization", "Summaries of the log for incremental base backups.";
    SyncReplicationSlots "sync_replication_slots" Kind::Bool, "off", Sighup, [Inert AddedIn18], "Replication / Standby Servers", NO_REPLICATION;
    SynchronizedStandbySlots "synchronized_standby_slots" Kind::Text, "", Sighup, [Inert AddedIn18], "Replication / Primary Server", NO_REPLICATION;
    TraceConnectionNegotiation "trace_connection_negotiation" Kind::Bool, "off", Postmaster, [NotInSample Inert AddedIn18], "Developer Options", NO_DEBUGGING;
    TrackCostDelayTiming "track_cost_delay_timing" Kind::Bool, "off", Superuser, [Inert AddedIn18], "Statistics / Cumulative Query and Index Statistics", NO_STATISTICS;
    TransactionBuffers "transaction_buffers" Kind::Int(0, 131_072, Unit::Pages), "0", Postmaster, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    VacuumBufferUsageLimit "vacuum_buffer_usage_limit" Kind::Int(0, 16_777_216, Unit::KB), "2048", User, [Inert AddedIn18], "Resource Usage / Memory", NO_SHARED_MEMORY;
    VacuumMaxEagerFreezeFailureRate "vacuum_max_eager_freeze_failure_rate" Kind::Real(0.0, 1.0, Unit::None), "0.03", User, [Inert AddedIn18], "Vacuuming / Freezing", NO_FREEZING;
    VacuumTruncate "vacuum_truncate" Kind::Bool, "on", User, [AddedIn18], "Vacuuming / Default Behavior", "Whether vacuum gives up empty pages at a table's end, unless the table or the command says.";
    WalSummaryKeepTime "wal_summary_keep_time" Kind::Int(0, 35_791_394, Unit::Min), "14400", Sighup, [Inert AddedIn18], "Write-Ahead Log / Summarization", NO_WAL;
    DefaultWithOids "default_with_oids" Kind::Bool, "off", User, [NoShowAll NotInSample], "Ungrouped", "Old dumps turn it off; it cannot be on.";
    Seed "seed" Kind::Real(-1.0, 1.0, Unit::None), "0", User, [NoResetAll NoShowAll NotInSample], "Ungrouped", "Seeds random(), as setseed() does.";
    SslRenegotiationLimit "ssl_renegotiation_limit" Kind::Int(0, 0, Unit::None), "0", User, [NoShowAll NotInSample], "Ungrouped", "Old drivers set it to 0.";
}

impl Parameter {
    /// Its definition.
    pub fn definition(self) -> &'static Definition {
        self.definition_in(redoubt_version::PostgresVersion::current())
    }

    /// Whether it has a flag.
    pub fn is(self, flag: Flag) -> bool {
        self.definition().flags.contains(&flag)
    }

    /// Those that SHOW ALL and `pg_settings` list, in their order.
    pub fn listed() -> Vec<Parameter> {
        let mut listed: Vec<Parameter> = ALL
            .iter()
            .copied()
            .filter(|parameter| parameter.exists() && !parameter.is(Flag::NoShowAll))
            .collect();
        listed.sort_by_cached_key(|parameter| parameter.definition().name.to_lowercase());
        listed
    }

    /// Looks a parameter up by name, whatever the case; `TIME ZONE`-like spellings are the
    /// statement layer's business.
    pub fn by_name(name: &str) -> Option<Parameter> {
        Parameter::named_in(redoubt_version::PostgresVersion::current(), name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_what_is_restricted_or_without_effect() {
        let page = include_str!("../../../../docs/settings.md");
        let (_, lists) = page.split_once("## Restricted").expect("a heading");
        let (restricted, inert) = lists.split_once("## Without effect").expect("a heading");
        for Definition { name, kind, flags, .. } in DEFINITIONS {
            let quoted = format!("`{name}`");
            assert_eq!(restricted.contains(&quoted), matches!(kind, Kind::Only(..)), "{name}");
            assert_eq!(inert.contains(&quoted), flags.contains(&Flag::Inert), "{name}");
        }
    }
}
