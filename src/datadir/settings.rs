//! Loads a server's settings, and derives the storage options from them.

use crate::datadir::config::{self, Assignment};
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::options::ServerOptions;
use crate::datadir::topology::{DataDirectory, Topology};
use crate::datadir::{cgroup, credentials, encryption, permissions, shared_config};
use crate::error::{Context, Result};
use redoubt_archive::Location;
use redoubt_embedded::EmbeddedOptions;
use redoubt_io::{BackendChoice, IoMethod};
use redoubt_node::{MAX_SHARDS, ShardOptions};
use redoubt_protocol::VolumeGeometry;
use redoubt_session::branch_access::BranchMode;
use redoubt_session::settings::{Parameter, SettingSource, Settings};
use redoubt_session::{ConfigurationFiles, FileSetting, InvalidLine};
use redoubt_wire::{AuthRules, HbaRules, IdentMaps, Tls};
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

/// The buffer pool's size per capacity unit. It is half of the memory that a capacity unit stands for; the rest is for
/// sessions.
const POOL_BYTES_PER_CAPACITY_UNIT: f64 = (1 << 30) as f64;

/// The size of the log files of a branch. Even an unchanged branch has several, so they are small.
const BRANCH_LOG_CHUNK_BYTES: usize = 1 << 20;
/// How much log a branch keeps before it builds pages. Each start begins a new file, so a branch that is often started
/// reaches this size with hardly any changes.
const BRANCH_LAZY_LOG_BYTES: u64 = 6 << 20;

/// Loads the settings (defaults, then the configuration files, then the command line) and the client authentication
/// rules.
pub(crate) fn load(start: &ServerOptions, found: &DirectoryState) -> Result<(Settings, AuthRules)> {
    if *found == DirectoryState::HasCluster && start.segment_pages.is_some() {
        let directory = start.directory.display();
        return Err(format!(
            "directory \"{directory}\" holds a volume already; --segment-pages applies only to a new one"
        )
        .into());
    }
    if *found == DirectoryState::HasCluster {
        super::copies::check_matches_configured(
            &DataDirectory::for_start(&start.directory, start.mode)?,
            start.copies,
        )?;
        encryption::cipher_of(&start.directory)?;
        permissions::restrict_permissions(&start.directory);
    }
    load_settings_and_auth_rules(start, *found == DirectoryState::HasCluster)
}

/// Like [`load`], for a server that is already running.
pub(crate) fn reload(start: &ServerOptions) -> Result<(Settings, AuthRules)> {
    load_settings_and_auth_rules(start, true)
}

/// Returns the value that a setting would have, in its base unit and without the unit's name. No master key is needed.
pub(crate) fn setting_value(start: &ServerOptions, name: &str) -> Result<String> {
    let mode = Topology::for_start(&start.directory, start.mode)?.mode();
    let (settings, _) = load_settings_and_auth_rules(
        start,
        directory::detect_state(&start.directory, mode)? == DirectoryState::HasCluster,
    )?;
    match Parameter::by_name(name) {
        Some(parameter) => Ok(settings.pg_settings_values(parameter).0),
        None => Ok(settings.show(name)?),
    }
}

/// Loads the settings and rules. `made` is whether the directory has been created, and so has configuration files.
fn load_settings_and_auth_rules(start: &ServerOptions, made: bool) -> Result<(Settings, AuthRules)> {
    let settings = load_settings(start, made)?;
    let mut rules = load_rules(&start.directory, &settings, load_tls(&start.directory, &settings)?, made)?;
    if !made {
        let text = super::access_rules::initial_rules(start.requires_tcp_password_at_init);
        rules.hba = HbaRules::parse(text, &start.directory).expect("the default rules are valid");
    }
    Ok((settings, rules))
}

pub(crate) fn load_settings(start: &ServerOptions, made: bool) -> Result<Settings> {
    let mut settings = Settings::default();
    let share_kib = max_memory_bytes(start) as u64 / 1024;
    apply_setting(
        &mut settings,
        "shared_buffers",
        &default_shared_buffers(share_kib),
        SettingSource::Default,
        "",
    )?;
    // The remainder is for memory allocated between two measurements, and for storage nodes that run as separate
    // processes.
    let limit_kib =
        (share_kib * if start.mode == ProcessMode::Processes { 65 } else { 80 } / 100).min(i32::MAX as u64);
    apply_setting(&mut settings, "redoubt.memory_limit", &limit_kib.to_string(), SettingSource::Default, "")?;
    if made {
        load_file(&mut settings, &start.directory)?;
    } else if directory::starts_with_archiving(start) {
        apply_setting(&mut settings, "archive_mode", "on", SettingSource::ConfigurationFile, "")?;
    }
    load_arguments(&mut settings, &start.settings)?;
    if let Some((_, max)) = capacity_bounds(&settings)? {
        apply_setting(
            &mut settings,
            "shared_buffers",
            &pool_pages_for_capacity(max).to_string(),
            SettingSource::CommandLine,
            "",
        )?;
    }
    if let Some(port) = start.port {
        apply_setting(&mut settings, "port", &port.to_string(), SettingSource::CommandLine, "")?;
    }
    if !start.listen.is_empty() {
        let addresses: Vec<String> = start.listen.iter().map(IpAddr::to_string).collect();
        apply_setting(
            &mut settings,
            "listen_addresses",
            &addresses.join(","),
            SettingSource::CommandLine,
            "",
        )?;
    }
    settings.set_internal(Parameter::DataDirectory, &start.directory.display().to_string());
    for (fact, name) in [(Parameter::ConfigFile, "postgresql.conf"), (Parameter::HbaFile, "pg_hba.conf")] {
        settings.set_internal(fact, &start.directory.join(name).display().to_string());
    }
    settings.set_internal(Parameter::DebugAssertions, if cfg!(debug_assertions) { "on" } else { "off" });
    archive_location(&settings, &start.directory)?;
    Ok(settings)
}

/// Returns the default `shared_buffers`: a quarter of this instance's share of the machine's memory, and no less than
/// PostgreSQL's default.
///
/// PostgreSQL needs less, because it can usually read a missing page from the kernel's cache. Here a missing page must
/// be read from the storage nodes.
fn default_shared_buffers(share_kib: u64) -> String {
    const MIN_MIB: u64 = 128;
    format!("{}MB", (share_kib / 4 / 1024).max(MIN_MIB))
}

/// Returns the most memory that an instance can use: its share of the machine, or less under `ulimit -d` or `-v`.
pub(crate) fn max_memory_bytes(start: &ServerOptions) -> usize {
    let share = available_memory_bytes() / u64::from(start.readers + 1);
    crate::program::memory_ulimits().into_iter().flatten().fold(share, u64::min) as usize
}

/// Estimates how much the kernel could cache now, alongside a buffer pool of `buffer_bytes`.
pub(crate) fn page_cache_bytes(buffer_bytes: u64) -> u64 {
    let Ok(mut system) = System::new() else { return u64::MAX };
    system.refresh_memory();
    system.available_memory().min(available_memory_bytes().saturating_sub(buffer_bytes))
}

/// Returns the machine's memory, or the limit of the container's or this process's cgroup if that is lower. Returns 0
/// if the system does not report it.
pub(crate) fn available_memory_bytes() -> u64 {
    let (Ok(mut system), Ok(pid)) = (System::new(), sysinfo::get_current_pid()) else { return 0 };
    system.refresh_memory();
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[pid]),
        false,
        ProcessRefreshKind::nothing().without_tasks(),
    );
    let cgroups = [system.cgroup_limits(), system.process(pid).and_then(sysinfo::Process::cgroup_limits)];
    cgroups
        .iter()
        .flatten()
        .map(|limits| limits.total_memory)
        .chain(cgroup::memory_high_bytes())
        .fold(system.total_memory(), u64::min)
}

/// Loads the TLS configuration for client connections, if `ssl` is on.
pub(crate) fn load_tls(directory: &Path, settings: &Settings) -> Result<Option<Tls>> {
    let place = |parameter| directory.join(settings.text(parameter));
    let optional = |parameter| (!settings.text(parameter).is_empty()).then(|| place(parameter));
    let [authorities, revoked] = [Parameter::SslCaFile, Parameter::SslCrlFile].map(optional);
    let tls = match settings.bool(Parameter::Ssl) {
        true => Some(Tls::load(
            &place(Parameter::SslCertFile),
            &place(Parameter::SslKeyFile),
            authorities.as_deref(),
            revoked.as_deref(),
            settings.bool(Parameter::MovableTls),
        )?),
        false => None,
    };
    Ok(tls)
}

/// Loads the client authentication rules. A directory that has not been `made` admits nobody.
pub(crate) fn load_rules(
    directory: &Path,
    settings: &Settings,
    tls: Option<Tls>,
    made: bool,
) -> Result<AuthRules> {
    let place = |parameter| directory.join(settings.text(parameter));
    let hba = match made {
        false => HbaRules::default(),
        true => {
            let path = directory.join("pg_hba.conf");
            HbaRules::parse(&read_file(&path)?, directory).context(path.display())?
        }
    };
    let path = place(Parameter::IdentFile);
    let ident = if path.is_file() { read_file(&path)? } else { String::new() };
    let ident = IdentMaps::parse(&ident, &path.with_file_name("")).context(path.display())?;
    let credentials = credentials::Credentials::new(directory);
    Ok(AuthRules { hba, tls, ident, token_secret: Some(Box::new(move || credentials.token_secret())) })
}

/// Loads a storage node's settings from its command line and the cluster's configuration file. That file is written at
/// the very start of the cluster's creation.
pub(crate) fn load_for_node(directory: &Path, arguments: &[String]) -> Result<Settings> {
    let mut settings = Settings::default();
    load_file(&mut settings, directory)?;
    load_arguments(&mut settings, arguments)?;
    Ok(settings)
}

/// Returns the paths of the configuration files, lowest precedence first.
fn config_files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let optional = [config::AUTO_FILE, config::LOCAL_FILE].map(|name| directory.join(name));
    std::iter::once(directory.join("postgresql.conf"))
        .chain(optional.into_iter().filter(|path| path.exists()))
}

/// Returns the assignments in the directory's own files, lowest precedence first. An unreadable file is skipped.
pub(super) fn assignments_in_files(directory: &Path) -> Vec<config::Assignment> {
    config_files(directory).filter_map(|path| config::parse(&read_file(&path).ok()?).ok()).flatten().collect()
}

fn load_file(settings: &mut Settings, directory: &Path) -> Result<()> {
    for (name, value) in shared_config::archive_arguments(directory)? {
        apply_setting(
            settings,
            &name,
            &value,
            SettingSource::ConfigurationFile,
            "another instance's command line: ",
        )?;
    }
    for path in config_files(directory) {
        let place = format!("{}: ", path.display());
        for assignment in config::parse(&read_file(&path)?).map_err(|error| format!("{place}{error}"))? {
            let parameter =
                Parameter::by_name(&assignment.name).filter(|_| path.ends_with(config::LOCAL_FILE));
            if parameter.is_some_and(|parameter| shared_config::ARCHIVE_SETTINGS.contains(&parameter)) {
                return Err(
                    format!("{place}parameter \"{}\" is set for the whole cluster", assignment.name).into()
                );
            }
            apply_setting(
                settings,
                &assignment.name,
                &assignment.value,
                SettingSource::ConfigurationFile,
                &place,
            )?;
        }
    }
    Ok(())
}

pub(crate) fn warn_about_unknown_settings(settings: &Settings) {
    for warning in
        settings.custom_names().filter_map(redoubt_commands::unknown_settings::unknown_setting_warning)
    {
        tracing::warn!("{}", warning.message());
    }
}

pub(crate) fn warn_about_reserved_connections(settings: &Settings) {
    if settings.has_too_many_reserved_connections() {
        let reserved: i64 = settings.reserved_connection_counts().iter().sum();
        tracing::warn!(
            "the reserved connections must be fewer than max_connections, so only {reserved} are reserved; \
             raise max_connections or lower superuser_reserved_connections"
        );
    }
}

/// Describes the current configuration files line by line. An unreadable file is treated as empty.
pub(crate) fn describe_configuration_files(directory: &Path, ident_file: &str) -> ConfigurationFiles {
    let text = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let (mut scratch, mut settings) = (Settings::default(), Vec::new());
    for path in config_files(directory) {
        for (line, assignment) in config::parse_lines(&text(&path)) {
            let setting = assignment.map(|Assignment { name, value }| {
                let taken = scratch.set_base_value(&name, &value, SettingSource::ConfigurationFile);
                FileSetting { line, name, value, error: taken.err().map(|error| error.message().to_string()) }
            });
            settings.push((path.display().to_string(), setting.map_err(|error| InvalidLine { line, error })));
        }
    }
    let ident_file = directory.join(ident_file);
    let mappings = IdentMaps::describe_lines(&text(&ident_file), &ident_file.with_file_name(""));
    ConfigurationFiles {
        settings,
        mappings,
        rules: HbaRules::describe(&text(&directory.join("pg_hba.conf")), directory),
    }
}

pub(super) fn load_arguments(settings: &mut Settings, arguments: &[String]) -> Result<()> {
    for argument in arguments {
        let assignment = config::parse_argument(argument)?;
        apply_setting(settings, &assignment.name, &assignment.value, SettingSource::CommandLine, "")?;
    }
    Ok(())
}

fn apply_setting(
    settings: &mut Settings,
    name: &str,
    value: &str,
    source: SettingSource,
    place: &str,
) -> Result<()> {
    settings.set_base_value(name, value, source).map_err(|error| format!("{place}{}", error.message()).into())
}

fn read_file(path: &Path) -> Result<String> {
    fs::read_to_string(path).context(format!("could not read \"{}\"", path.display()))
}

/// Chooses the I/O method for the storage nodes in this process. It only queries the kernel, and changes nothing.
pub(crate) fn choose_io_method(settings: &Settings) -> Result<BackendChoice> {
    let name = settings.text(Parameter::IoMethod);
    let method = IoMethod::from_name(name).expect("the setting takes no other names");
    method.choose().map_err(|reason| format!("redoubt.io_method is {name}, but {reason}").into())
}

/// Returns how many shards a storage node runs when `nodes_here` nodes share this machine.
pub(crate) fn shard_count(settings: &Settings, nodes_here: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    match settings.int(Parameter::Shards) {
        0 => (cores / nodes_here).clamp(1, MAX_SHARDS),
        shards => shards as usize,
    }
}

/// Returns the options for the storage nodes' log and scrubbing.
pub(crate) fn shard_options(settings: &Settings) -> Result<ShardOptions> {
    let bytes = |parameter| settings.int(parameter) as u64 * 1024;
    let mut defaults = ShardOptions::default();
    let (log_bytes, mut lazy_bytes) = (bytes(Parameter::LogSize), bytes(Parameter::LogLazySize));
    if BranchMode::current().is_some() {
        (defaults.chunk_bytes, lazy_bytes) = (BRANCH_LOG_CHUNK_BYTES, BRANCH_LAZY_LOG_BYTES);
    }
    // Above half of the log ring, page images would be built only when almost no log space is left.
    if lazy_bytes > log_bytes / 2 {
        return Err(format!(
            "redoubt.log_lazy_size is more than half of redoubt.log_size: {} MB of {} MB",
            lazy_bytes >> 20,
            log_bytes >> 20
        )
        .into());
    }
    let coalesce_threshold_chunks = (lazy_bytes / defaults.chunk_bytes as u64) as usize;
    // Shards tick once a second.
    let scrub_period_ticks = settings.int(Parameter::ScrubDays) as u64 * 86_400;
    Ok(ShardOptions { log_bytes, coalesce_threshold_chunks, scrub_period_ticks, ..defaults })
}

/// For a storage node on a dedicated machine, gives its shards' caches 1/32 of the machine's memory: half for pages,
/// and half for log blocks. The caches of the page indexes may take another 1/64.
pub(crate) fn size_node_caches(options: &mut ShardOptions, shards: usize) {
    /// The size of a block of log records in the cache, including its share of the index.
    const LOG_BLOCK_BYTES: usize = 32 << 10;
    let half_bytes = available_memory_bytes() as usize / 64 / shards.max(1);
    options.cached_pages = options.cached_pages.max(half_bytes / redoubt_page::PAGE_BYTES);
    options.cached_blocks = options.cached_blocks.max(half_bytes / LOG_BLOCK_BYTES);
    options.raise_index_cache_limit(half_bytes);
}

/// Returns the memory that each shard of a storage node process may use to prefetch records that are scattered across
/// its log. It is allocated only during coalescing.
pub(crate) fn node_prefetch_bytes(shards: usize) -> usize {
    (available_memory_bytes() as usize / 128 / shards.max(1)).min(128 << 20)
}

/// Returns the size of the cache in which an embedded cluster keeps log records until they are coalesced. The log
/// has three copies of each record, and this cache has one.
fn embedded_record_cache_bytes(settings: &Settings) -> usize {
    let bytes = |parameter| usize::try_from(settings.int(parameter) * 1024).ok().filter(|bytes| *bytes > 0);
    let buffer_bytes = settings.int(Parameter::SharedBuffers) as usize * redoubt_page::PAGE_BYTES;
    (bytes(Parameter::LogLazySize).unwrap_or(0) / 5 * 2)
        .min(buffer_bytes / 3)
        .min(bytes(Parameter::MemoryLimit).unwrap_or(usize::MAX) / 16)
}

/// Returns the memory for the caches of an embedded cluster's page indexes. They never shrink, so they follow the pool's
/// smallest size.
fn embedded_index_cache_bytes(settings: &Settings) -> Result<usize> {
    let buffer_pages = settings.int(Parameter::SharedBuffers) as usize;
    let pages = capacity_bounds(settings)?.map_or(buffer_pages, |(min, _)| pool_pages_for_capacity(min));
    let limit_bytes =
        usize::try_from(settings.int(Parameter::MemoryLimit) * 1024).ok().filter(|bytes| *bytes > 0);
    Ok((pages * redoubt_page::PAGE_BYTES).min(limit_bytes.unwrap_or(usize::MAX)) / 16)
}

/// Returns the options for creating and running an embedded cluster.
pub(crate) fn embedded_options(
    segment_pages: Option<u64>,
    settings: &Settings,
    device: &BackendChoice,
) -> Result<EmbeddedOptions> {
    let (mut shard, shards) =
        (shard_options(settings)?, shard_count(settings, redoubt_protocol::CopyCount::Six.count()));
    shard.tail_cache_bytes = shard.tail_cache_bytes.max(embedded_record_cache_bytes(settings) / shards);
    // If all blocks of a chunk fit in the cache, each is decompressed only once for the pages of a table and of its
    // indexes.
    shard.cached_blocks = shard.cached_blocks.max(shard.tail_cache_bytes / (256 << 10));
    // Each shard has three page stores.
    shard.raise_index_cache_limit(embedded_index_cache_bytes(settings)? / (3 * shards));
    Ok(EmbeddedOptions {
        segment_pages: segment_pages.unwrap_or(VolumeGeometry::DEFAULT_SEGMENT_PAGES),
        shard_options: shard,
        shard_count: shards,
        io_backend: device.backend,
        ..EmbeddedOptions::default()
    })
}

/// Returns the minimum and maximum capacity units, or `None` if the capacity is fixed.
pub(crate) fn capacity_bounds(settings: &Settings) -> Result<Option<(f64, f64)>> {
    match (settings.real(Parameter::MinCapacity), settings.real(Parameter::MaxCapacity)) {
        (_, 0.0) => Ok(None),
        (min, max) if min > max => Err("redoubt.min_capacity is more than redoubt.max_capacity".into()),
        bounds => Ok(Some(bounds)),
    }
}

pub(crate) fn pool_pages_for_capacity(units: f64) -> usize {
    (units * POOL_BYTES_PER_CAPACITY_UNIT) as usize / redoubt_page::PAGE_BYTES
}

/// Returns the configured archive location, or `None` if archiving is off.
pub(crate) fn archive_location(settings: &Settings, directory: &Path) -> Result<Option<Location>> {
    let parse = || Location::parse(settings.text(Parameter::ArchiveLocation), directory);
    let location = (settings.text(Parameter::ArchiveMode) != "off").then(parse).transpose();
    location.context("redoubt.archive_location")
}

/// Returns whether autoscaling may change the number of instances.
pub(crate) fn is_autoscaling_enabled(settings: &Settings) -> bool {
    settings.int(Parameter::PauseAfter) > 0 || settings.int(Parameter::MaxReaders) > 0
}

/// Fails if autoscaling is configured. Used by servers without a router, because autoscaling needs one.
pub(crate) fn check_autoscaling_disabled(settings: &Settings) -> Result<()> {
    match is_autoscaling_enabled(settings) {
        true => Err("redoubt.pause_after_s and redoubt.max_readers need redoubt start --processes".into()),
        false => Ok(()),
    }
}
