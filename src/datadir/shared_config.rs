//! The cluster-wide configuration (`docs/cluster.md`).
//!
//! Servers always load the files in their own directory. In a multi-machine cluster these are working copies of one
//! record in the metadata store: a start or a reload publishes local edits, and other members' changes are written into
//! the files. On a single machine all instances use the same files, and the record only notifies them of reloads.

mod declared;
mod files;
mod record;
mod tls;

pub(crate) use declared::{ConfigFileContents, has_declarative_config};

use crate::datadir::config::{self, AUTO_FILE};
use crate::datadir::joining::Machine;
use crate::datadir::options::ServerOptions;
use crate::datadir::{directory, encryption, settings};
use crate::error::{Context, Error, Result};
use files::{HBA_FILE, MAIN_FILE, SharedFile};
use record::{
    BEFORE_SHARING_TIMESTAMP, ChangeAuthor, ConfigRecord, DEFAULT_VALUE_TIMESTAMP, LocalConfigState,
    SyncAction,
};
use redoubt_client::{MetadataError, MetadataStore, SegmentPlacement};
use redoubt_crypto::MasterKeys;
use redoubt_io::DirectoryLock;
use redoubt_session::AlterSystemChange;
use redoubt_session::settings::Parameter;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// The archive settings. A failover must not change them, so they are shared across the cluster even when given on one
/// instance's command line.
pub(crate) const ARCHIVE_SETTINGS: [Parameter; 11] = [
    Parameter::ArchiveMode,
    Parameter::ArchiveLocation,
    Parameter::ArchiveBuffers,
    Parameter::ArchiveDrillInterval,
    Parameter::ArchiveHeadLag,
    Parameter::ArchiveInterval,
    Parameter::ArchiveRetention,
    Parameter::ArchiveScrubRate,
    Parameter::ArchiveSize,
    Parameter::ArchiveThrottleRate,
    Parameter::ArchiveTimeout,
];

const CONFIG_STORE_KEY: &str = "configuration";
const LOCAL_CONFIG_COPY_FILE: &str = "configuration.json";
/// The maximum size of the shared configuration record in the metadata store. It is well below etcd's limit for one
/// request.
const MAX_RECORD_BYTES: usize = 512 << 10;
/// The prefix of the keys that record configuration reloads, followed by the ID of the member that reloaded. With one
/// key per member, a later reload cannot hide one that was made while the metadata store was unreachable.
const RELOAD_KEY_PREFIX: &str = "reload/";
/// The key in the shared configuration whose value is the ID of the cluster's master key, or [`ENCRYPTION_OFF`] if it
/// is not encrypted.
const MASTER_KEY_ID_CONFIG_KEY: &str = "encryption";
/// The prefix of the shared configuration's keys for settings given on a command line. The name of one of
/// [`ARCHIVE_SETTINGS`] follows it.
const COMMAND_LINE_PREFIX: &str = "command line/";
const ENCRYPTION_OFF: &str = "off";
/// The initial `pg_hba.conf` of a data directory that is joining a cluster. It rejects all clients.
const REJECT_ALL_RULES: &str = "\
# The cluster's access rules replace these. If it has none, write them here and reload.
local all all reject
host all all all reject
";

/// How much a synchronisation of the local configuration files with the cluster's configuration does. Each level
/// includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConfigSyncLevel {
    /// Writes other members' configuration changes to the local files.
    Receive,
    /// Receives other members' changes, and publishes edits of the local files. If there are any edits, all instances
    /// reload.
    PublishEdits,
    /// Applies other members' configuration changes to the local files, and publishes local edits to the cluster. Also
    /// makes all instances reload, even if there are no edits.
    Reload,
}

/// A value that increases with each reload in the cluster.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReloadGeneration(u128);

/// A configuration item whose value in a directory differs from the cluster's.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Difference {
    what: String,
    here: Option<String>,
    cluster: Option<String>,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [here, cluster] = [&self.here, &self.cluster]
            .map(|value| value.as_ref().map_or("not set".into(), |value| format!("\"{value}\"")));
        write!(f, "{} differs: {here} here, {cluster} in the cluster", self.what)
    }
}

/// Synchronises one directory's files with the cluster-wide configuration.
pub(crate) struct SharedConfig {
    server_options: ServerOptions,
    /// This directory's membership details and the cluster's metadata store, in a multi-machine cluster.
    member: Option<(Machine, Arc<dyn MetadataStore>)>,
}

/// Fails if a new member's encryption settings differ from the cluster's. The first member to join determines the
/// cluster's encryption, and also stores its `initial_rules` of access.
pub(crate) fn check_new_member_encryption(
    store: &dyn MetadataStore,
    initial_rules: Option<&str>,
) -> Result<()> {
    let own = master_key_id_for_new_dir()?;
    let is_new = !SegmentPlacement::volume_exists(store)?;
    let record = update_record(store, |record| {
        if is_new && record.0.is_empty() {
            record.set_unless_newer(MASTER_KEY_ID_CONFIG_KEY, &own, DEFAULT_VALUE_TIMESTAMP);
        }
        let is_first = is_new && record.0.len() == 1 && record.value(MASTER_KEY_ID_CONFIG_KEY) == Some(&own);
        if let Some(rules) = initial_rules.filter(|_| is_first) {
            record.set_unless_newer(HBA_FILE, rules, DEFAULT_VALUE_TIMESTAMP);
        }
    })?;
    match record.value(MASTER_KEY_ID_CONFIG_KEY) {
        Some(key) if key == own => Ok(()),
        Some(ENCRYPTION_OFF) => Err(Error::UnexpectedMasterKey),
        Some(key) => Err(Error::WrongMasterKey(key.into())),
        None => Err(MetadataError::Failed(
            "it will not have the configuration until an existing member starts".into(),
        )
        .into()),
    }
}

/// Makes a joining directory reject all clients until it has received the cluster's access rules.
pub(crate) fn write_reject_all_hba_file(dir: &Path) -> Result<()> {
    Ok(directory::write_durably(&dir.join(HBA_FILE), REJECT_ALL_RULES)?)
}

/// Publishes everything in an instance's files, edited or not, as the cluster's configuration, and makes all instances
/// reload.
pub(crate) fn publish_config_files(dir: &Path) -> Result<()> {
    let shared = SharedConfig::for_directory(dir)?;
    if shared.member.as_ref().is_none_or(|(machine, _)| machine.is_node) {
        return Err("only an instance of a cluster on several machines has files to publish".into());
    }
    settings::load_rules(dir, &settings::load_settings(&shared.server_options, true)?, None, true)?;
    publish_without_validation(dir)
}

/// Like [`publish_config_files`], but without validation. Used for restored configuration files, which may name
/// certificates that have not been copied into the directory yet.
pub(crate) fn publish_without_validation(dir: &Path) -> Result<()> {
    let files = SharedFile::read_all(dir)?;
    SharedConfig::for_directory(dir)?.apply_change(|record, author| {
        for file in &files {
            let values = file.values();
            keys_for_file(file, &values, record)
                .iter()
                .for_each(|key| record.set(key, values.get(key).map(String::as_str), author));
        }
        record_reload(record, author);
    })
}

/// Returns the archive settings that some instance of the cluster has on its command line.
pub(crate) fn archive_arguments(dir: &Path) -> Result<Vec<(String, String)>> {
    let entries = read_local_config_copy(dir)?.unwrap_or_default().record.0.into_iter();
    Ok(entries
        .filter_map(|(key, entry)| Some((key.strip_prefix(COMMAND_LINE_PREFIX)?.into(), entry.value?)))
        .collect())
}

impl SharedConfig {
    /// Opens the shared configuration for an instance. The metadata store is not contacted yet.
    pub(crate) fn open(start: &ServerOptions) -> Result<Self> {
        let connect = |machine: Machine| machine.open_store().map(|store| (machine, Arc::new(store) as _));
        Ok(Self {
            server_options: start.clone(),
            member: Machine::read(&start.directory)?.map(connect).transpose()?,
        })
    }

    /// Opens the shared configuration for a storage node or a command.
    pub(crate) fn for_directory(dir: &Path) -> Result<Self> {
        Self::open(&ServerOptions { directory: dir.into(), ..ServerOptions::default() })
    }

    pub(crate) fn is_multi_machine(&self) -> bool {
        self.member.is_some()
    }

    /// Synchronises the local configuration files with the cluster's configuration in the metadata store. If the store
    /// is unreachable, edits take effect locally and are kept in the local replica to be published later.
    pub(crate) fn synchronise(&self, scope: ConfigSyncLevel) -> Result<ReloadGeneration> {
        if !self.is_multi_machine() && scope < ConfigSyncLevel::Reload {
            return self.poll();
        }
        let stored = self.merge_into_store(|_| ());
        let record = self.reconcile(stored.as_ref().ok(), scope)?;
        if let Err(error) = stored
            .and_then(|stored| if stored == record { Ok(stored) } else { self.merge_into_store(|_| ()) })
        {
            tracing::warn!(%error, "using this directory's configuration; changes will be shared when the metadata store accepts writes");
        }
        Ok(reload_version(&record))
    }

    /// Receives other members' configuration changes, and publishes any local changes that the metadata store lacks. If
    /// there are none of either, this costs one read of the store.
    pub(crate) fn poll(&self) -> Result<ReloadGeneration> {
        let known = read_local_config_copy(&self.server_options.directory)?.unwrap_or_default().record;
        match &self.member {
            Some((_, store)) if read_record(&**store)?.1 != known => Ok(reload_version(
                &self.reconcile(Some(&self.merge_into_store(|_| ())?), ConfigSyncLevel::Receive)?,
            )),
            _ => Ok(reload_version(&known)),
        }
    }

    /// Applies an ALTER SYSTEM change. A cluster-wide setting is written to the metadata store before this returns.
    pub(crate) fn alter_system(&self, change: &AlterSystemChange<'_>) -> Result<()> {
        let shared_key = |name: &str| files::setting_key(AUTO_FILE, name).filter(|_| self.is_multi_machine());
        match *change {
            AlterSystemChange::Set(name, value) if let Some(key) = shared_key(name) => {
                config::text_with_setting("", name, Some(value))?;
                self.apply_change(|record, author| record.set(&key, Some(value), author))
            }
            AlterSystemChange::Reset(name) if let Some(key) = shared_key(name) => {
                self.apply_change(|record, author| record.set(&key, None, author))
            }
            _ => {
                if self.is_multi_machine() && matches!(change, AlterSystemChange::ResetAll) {
                    self.apply_change(|record, author| {
                        let keys =
                            Vec::from_iter(record.0.keys().filter(|key| key.starts_with(AUTO_FILE)).cloned());
                        keys.iter().for_each(|key| record.set(key, None, author));
                    })?;
                }
                let _lock = self.lock()?;
                Ok(config::alter_system(&self.server_options.directory, change)?)
            }
        }
    }

    /// Returns how this directory's configuration differs from the cluster's current configuration in the metadata
    /// store. Changes nothing.
    pub(crate) fn differences_from_store(&self) -> Result<Vec<Difference>> {
        let Some((_, store)) = &self.member else { return Ok(Vec::new()) };
        self.compute_differences(Some(read_record(&**store)?.1))
    }

    /// Returns how this directory's configuration differs from the cluster's configuration as it was last received.
    pub(crate) fn differences_from_replica(&self) -> Result<Vec<Difference>> {
        self.compute_differences(None)
    }

    fn compute_differences(&self, stored: Option<ConfigRecord>) -> Result<Vec<Difference>> {
        let Some((machine, _)) = &self.member else { return Ok(Vec::new()) };
        let LocalConfigState { record, arguments, .. } =
            read_local_config_copy(&self.server_options.directory)?.unwrap_or_default();
        let (record, mut found) = (stored.unwrap_or(record), Vec::new());
        let mut compare =
            |what: &str, here: Option<&String>, cluster: Option<&str>, shown: fn(&str) -> String| {
                if here.map(|value| shown(value)) != cluster.map(shown) {
                    found.push(Difference {
                        what: what.replace('/', ": "),
                        here: here.map(|value| shown(&files::without_passwords(value))),
                        cluster: cluster.map(|value| shown(&files::without_passwords(value))),
                    });
                }
            };
        compare(
            MASTER_KEY_ID_CONFIG_KEY,
            Some(&self.local_encryption_value()?),
            record.value(MASTER_KEY_ID_CONFIG_KEY),
            str::to_owned,
        );
        for file in SharedFile::read_all(&self.server_options.directory)?.iter().filter(|_| !machine.is_node)
        {
            let values = file.values();
            for key in keys_for_file(file, &values, &record) {
                compare(
                    &key,
                    values.get(&key),
                    record.value(&key),
                    if file.is_settings_file() { str::to_owned } else { files::normalise_rules },
                );
            }
        }
        for (name, value) in &arguments {
            let keys = [
                format!("{AUTO_FILE}/{name}"),
                format!("{MAIN_FILE}/{name}"),
                format!("{COMMAND_LINE_PREFIX}{name}"),
            ];
            compare(
                &keys[2],
                Some(value),
                keys.iter()
                    .find_map(|key| record.value(key))
                    .or((value == ENCRYPTION_OFF).then_some(ENCRYPTION_OFF)),
                str::to_owned,
            );
        }
        Ok(found)
    }

    /// Applies a change to the cluster's configuration in the metadata store, and then to the local files.
    fn apply_change(&self, change: impl Fn(&mut ConfigRecord, ChangeAuthor)) -> Result<()> {
        let stored = self
            .merge_into_store(|record| change(record, self.change_author()))
            .context("could not change the cluster's configuration")?;
        self.reconcile(Some(&stored), ConfigSyncLevel::Receive).map(drop)
    }

    /// Merges this directory's copy of the configuration into the metadata store, and applies `change` to the result.
    /// No lock is held meanwhile, because the store may hang.
    fn merge_into_store(&self, change: impl Fn(&mut ConfigRecord)) -> Result<ConfigRecord> {
        let known = read_local_config_copy(&self.server_options.directory)?.unwrap_or_default().record;
        let Some((_, store)) = &self.member else { return Ok(known) };
        update_record(&**store, |record| {
            record.merge(&known);
            change(record);
        })
    }

    /// Reconciles the local configuration files with the cluster's configuration. The files are saved first, and then
    /// the directory's copy of the cluster's configuration. After a crash between the two, the same changes are
    /// received again, and the files already match them.
    fn reconcile(&self, stored: Option<&ConfigRecord>, scope: ConfigSyncLevel) -> Result<ConfigRecord> {
        let (dir, _lock) = (&self.server_options.directory, self.lock()?);
        let before = read_local_config_copy(dir)?;
        let mut replica = before.clone().unwrap_or_default();
        stored.into_iter().for_each(|stored| replica.record.merge(stored));
        let received = replica.record.clone();
        if let Some((machine, _)) = &self.member {
            let files = SharedFile::read_all(dir)?;
            let settings_load = if machine.is_node {
                Ok(())
            } else {
                settings::load_settings(&self.server_options, true)
                    .and_then(|loaded| settings::load_tls(dir, &loaded))
                    .map(drop)
            };
            if before.is_none() {
                initialize_config_replica(&mut replica, &files, |file| {
                    !machine.is_node && file.is_valid(settings_load.is_ok())
                });
            }
            self.record_encryption_status(&mut replica)?;
            // A joining instance takes all settings, and does not start without the certificates that its cluster's
            // settings name.
            let has_served =
                !machine.is_node && replica.seen.get(HBA_FILE).is_none_or(|rules| rules != REJECT_ALL_RULES);
            let keeps_tls = has_served
                && settings_load.is_ok()
                && !tls::would_certificates_load(&self.server_options, &replica);
            for file in files {
                let edited_us = file.is_valid(settings_load.is_ok()).then_some(file.modified_us);
                self.reconcile_file(&mut replica, file, edited_us, scope, keeps_tls)?;
            }
            if scope >= ConfigSyncLevel::PublishEdits && settings_load.is_ok() {
                self.record_archive_arguments(&mut replica);
            }
        }
        // The values that an older directory contributes are new to the other members, just like an edit.
        let publishes = scope == ConfigSyncLevel::PublishEdits || before.is_none();
        if scope == ConfigSyncLevel::Reload || (publishes && replica.record != received) {
            record_reload(&mut replica.record, self.change_author());
        }
        if before.as_ref() != Some(&replica) {
            encode(&replica.record)?;
            directory::write_durably(
                &dir.join(LOCAL_CONFIG_COPY_FILE),
                &serde_json::to_string_pretty(&replica)?,
            )?;
        }
        Ok(replica.record)
    }

    fn reconcile_file(
        &self,
        replica: &mut LocalConfigState,
        mut file: SharedFile,
        edited_us: Option<u64>,
        scope: ConfigSyncLevel,
        keeps_tls: bool,
    ) -> Result<()> {
        let (values, mut is_changed) = (file.values(), false);
        for key in keys_for_file(&file, &values, &replica.record) {
            let local = values.get(&key).map(String::as_str);
            match replica.sync_action(&key, local, edited_us) {
                SyncAction::InSync => {}
                SyncAction::PublishLocalEdit if scope >= ConfigSyncLevel::PublishEdits => {
                    replica.record.set(&key, local, self.change_author());
                    tracing::info!("{key} is changed for the whole cluster");
                }
                SyncAction::PublishLocalEdit | SyncAction::LeaveDifferent => continue,
                SyncAction::Write { .. } if keeps_tls && tls::is_tls_key(&key) => continue,
                SyncAction::Write { overwrites_local } => {
                    if overwrites_local && local != Some(REJECT_ALL_RULES) {
                        let copy = file.back_up()?;
                        tracing::warn!(
                            "{key} was replaced by the cluster's newer version; the old file is \"{}\"",
                            copy.display()
                        );
                    }
                    file.set(&key, replica.record.value(&key))?;
                    is_changed = true;
                }
            }
            replica.mark_in_sync(&key);
        }
        if is_changed { file.save() } else { Ok(()) }
    }

    /// Records in the shared configuration whether this member is encrypted, and with which master key. The cluster
    /// counts as encrypted if any member is. The cluster's master key is the one that any member most recently rotated
    /// to.
    fn record_encryption_status(&self, replica: &mut LocalConfigState) -> Result<()> {
        let own = self.local_encryption_value()?;
        replica.record.set_unless_newer(
            MASTER_KEY_ID_CONFIG_KEY,
            &own,
            if own == ENCRYPTION_OFF { DEFAULT_VALUE_TIMESTAMP } else { BEFORE_SHARING_TIMESTAMP },
        );
        if replica
            .seen
            .insert(MASTER_KEY_ID_CONFIG_KEY.into(), own.clone())
            .is_some_and(|before| before != own && own != ENCRYPTION_OFF)
        {
            replica.record.set(MASTER_KEY_ID_CONFIG_KEY, Some(&own), self.change_author());
        }
        Ok(())
    }

    /// Records the archive settings given on this instance's command line. The first instance to give a setting shares
    /// it with the cluster, and only that instance can change or withdraw it.
    fn record_archive_arguments(&self, replica: &mut LocalConfigState) {
        let (names, author) =
            (ARCHIVE_SETTINGS.map(|parameter| parameter.definition().name), self.change_author());
        let given = self.server_options.settings.iter().flat_map(|argument| config::parse_argument(argument));
        replica.arguments = given.map(|given| (given.name.to_ascii_lowercase(), given.value)).collect();
        replica.arguments.retain(|name, _| names.contains(&name.as_str()));
        for name in names {
            let key = format!("{COMMAND_LINE_PREFIX}{name}");
            let own =
                replica.arguments.get(name).map(String::as_str).filter(|value| *value != ENCRYPTION_OFF);
            let is_free =
                replica.record.0.get(&key).is_none_or(|entry| entry.value.is_none() || entry.by == author.id);
            if is_free && own != replica.record.value(&key) {
                replica.record.set(&key, own, author);
            }
        }
    }

    fn local_encryption_value(&self) -> Result<String> {
        let dir = &self.server_options.directory;
        Ok(if encryption::is_encrypted(dir) {
            encryption::master_key_of(dir)?.to_string()
        } else {
            ENCRYPTION_OFF.into()
        })
    }

    fn change_author(&self) -> ChangeAuthor {
        author_at_current_time(self.member.as_ref().map_or(0, |(machine, _)| machine.id))
    }

    /// Locks the configuration files against other threads and processes.
    fn lock(&self) -> Result<DirectoryLock> {
        Ok(DirectoryLock::acquire_named_blocking(&self.server_options.directory, "configuration.lock")?)
    }
}

/// Initialises a directory's local replica of the cluster's configuration. A directory created before the configuration
/// was shared keeps the values in its files. The cluster adopts those values for settings that it has not set yet, or
/// has set only to a default.
fn initialize_config_replica(
    replica: &mut LocalConfigState,
    files: &[SharedFile],
    offers: impl Fn(&SharedFile) -> bool,
) {
    replica.seen = files.iter().flat_map(SharedFile::values).collect();
    replica.keeps_own = replica.seen.get(HBA_FILE).is_none_or(|rules| rules != REJECT_ALL_RULES);
    if !replica.keeps_own {
        return replica.seen.retain(|key, _| key == HBA_FILE);
    }
    for (key, value) in files.iter().filter(|file| offers(file)).flat_map(SharedFile::values) {
        let is_default = key == HBA_FILE && files::are_default_rules(&value);
        replica.record.set_unless_newer(
            &key,
            &value,
            if is_default { DEFAULT_VALUE_TIMESTAMP } else { BEFORE_SHARING_TIMESTAMP },
        );
    }
}

fn author_at_current_time(id: u16) -> ChangeAuthor {
    ChangeAuthor { id, now_us: UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64 }
}

/// Returns the value of [`MASTER_KEY_ID_CONFIG_KEY`] for a directory that this process would create.
fn master_key_id_for_new_dir() -> Result<String> {
    Ok(if redoubt_crypto::is_encryption_enabled() {
        MasterKeys::get()?.current_key_id().to_string()
    } else {
        ENCRYPTION_OFF.into()
    })
}

fn keys_for_file(
    file: &SharedFile,
    values: &BTreeMap<String, String>,
    record: &ConfigRecord,
) -> BTreeSet<String> {
    values.keys().chain(record.0.keys().filter(|key| file.stores_key(key))).cloned().collect()
}

fn reload_version(record: &ConfigRecord) -> ReloadGeneration {
    ReloadGeneration(
        record
            .0
            .iter()
            .filter(|(key, _)| key.starts_with(RELOAD_KEY_PREFIX))
            .map(|(_, entry)| u128::from(entry.stamp))
            .sum(),
    )
}

fn record_reload(record: &mut ConfigRecord, author: ChangeAuthor) {
    record.set(&format!("{RELOAD_KEY_PREFIX}{}", author.id), None, author);
}

fn read_local_config_copy(dir: &Path) -> Result<Option<LocalConfigState>> {
    let path = dir.join(LOCAL_CONFIG_COPY_FILE);
    let read = || -> Result<LocalConfigState> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
    path.exists().then(read).transpose().context(path.display())
}

fn read_record(store: &dyn MetadataStore) -> Result<(Option<u64>, ConfigRecord)> {
    let Some(stored) = store.read(CONFIG_STORE_KEY)? else { return Ok((None, ConfigRecord::default())) };
    Ok((Some(stored.revision), serde_json::from_slice(&stored.value).context("the cluster's configuration")?))
}

fn encode(record: &ConfigRecord) -> Result<Vec<u8>> {
    let bytes = Some(serde_json::to_vec(record)?).filter(|bytes| bytes.len() <= MAX_RECORD_BYTES);
    Ok(bytes.ok_or(format!("the cluster's configuration is limited to {} kB", MAX_RECORD_BYTES >> 10))?)
}

fn update_record(store: &dyn MetadataStore, change: impl Fn(&mut ConfigRecord)) -> Result<ConfigRecord> {
    loop {
        let (revision, before) = read_record(store)?;
        let mut record = before.clone();
        change(&mut record);
        if record == before {
            return Ok(record);
        }
        match store.compare_and_set(CONFIG_STORE_KEY, revision, &encode(&record)?) {
            Err(MetadataError::Conflict) => {}
            written => return Ok(written.map(|_| record)?),
        }
    }
}
